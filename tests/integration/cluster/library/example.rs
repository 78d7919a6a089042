use keelfs_client::Client;

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let client = Client::from_env().await?; // KEELFS_NODES, and KEELFS_TLS if the cluster uses TLS
    let version = client.write("/greeting", "hello").await?;
    client.compare_and_swap("/greeting", version, "goodbye").await?;
    assert_eq!(client.read("/greeting").await?.bytes, b"goodbye");
    Ok(())
}
