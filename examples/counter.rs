//! Adds one to the number in a file, and prints the result. Any number of machines may do so at once: with
//! compare-and-swap, no increment is lost.
//!
//! ```sh
//! KEELFS_NODES=127.0.0.1:7701 cargo run --example counter -- /visits
//! ```

use anyhow::{Context, Result};
use keelfs_client::{Client, ErrorKind};

#[tokio::main]
pub async fn main() -> Result<()> {
    let path = std::env::args().nth(1).context("usage: counter PATH")?;
    let client = Client::from_env().await?;
    let count = increment(&client, &path).await;
    client.close().await;
    println!("{}", count?);
    Ok(())
}

async fn increment(client: &Client, path: &str) -> Result<u64> {
    loop {
        let (count, version) = read_count(client, path).await?;
        let next = count.checked_add(1).context("the counter is at its maximum")?;
        match client.compare_and_swap(path, version, format!("{next}\n")).await {
            Ok(_) => return Ok(next),
            // Another client was faster.
            Err(error) if matches!(error.kind(), ErrorKind::VersionMismatch { .. }) => continue,
            // After `ErrorKind::Unknown`, the file may have been written, so another round could count twice.
            Err(error) => return Err(error.into()),
        }
    }
}

/// The number and the version of the file. Version 0 stands for a file that does not exist.
async fn read_count(client: &Client, path: &str) -> Result<(u64, u64)> {
    let contents = match client.read(path).await {
        Ok(contents) => contents,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok((0, 0)),
        Err(error) => return Err(error.into()),
    };
    let text = String::from_utf8_lossy(&contents.bytes);
    let count = text.trim().parse().with_context(|| format!("{path} contains no number"))?;
    Ok((count, contents.version))
}
