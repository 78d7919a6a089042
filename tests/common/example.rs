// The examples in `src/client` include this file. Each example gets a cluster of one node in its own process.

/// Run an example with a client of an empty tree.
fn run(example: impl AsyncFnOnce(keelfs_client::Client) -> keelfs_client::Result) {
    use keelfs_client::Client;
    use keelfs_node::{DataDirectory, InitOptions, Node, NodeOptions};

    mod ports {
        include!("ports.rs");
    }

    // SAFETY: an example is a process of its own, which has no other thread yet.
    unsafe { std::env::remove_var("KEELFS_TLS") };
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("node");
    let address = ports::free_address();
    let members = [(1, address.into())].into();
    let cluster = uuid::Uuid::new_v4();
    DataDirectory::init(InitOptions { data: data.clone(), cluster, node: 1, members, joins: false }).unwrap();
    let options = NodeOptions {
        data,
        listen: None,
        cs733_listen: None,
        mounts: Vec::new(),
        timing: Default::default(),
        keys: None,
        insecure_no_tls: false,
        scrub_bytes_per_second: 0,
        metrics: None,
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut node = runtime.block_on(Node::start(options)).unwrap();
    let client = runtime.block_on(Client::connect(&address.to_string())).unwrap();
    runtime.block_on(example(client.clone())).unwrap();
    runtime.block_on(client.close());
    runtime.block_on(node.stop());
}

/// Cargo hides the output of an example, so `scripts/test` names a file for the skipped ones.
fn skip(why: &str) {
    use std::io::Write;

    let Some(path) = std::env::var_os("KEELFS_SKIPPED") else { return };
    let mut file = std::fs::File::options().append(true).open(path).unwrap();
    writeln!(file, "SKIPPED: {why}").unwrap();
}
