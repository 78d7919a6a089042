//! The modes of the files that the library creates.

use super::{MIB, connect, pattern};
use crate::common::Cluster;
use crate::common::machine::in_own_process;
use keelfs::client::{LockOptions, Transaction, WriteOptions};

#[test]
fn new_files_follow_the_umask_and_a_copy_follows_its_source() {
    // The umask belongs to the whole process.
    in_own_process(|| {
        let cluster = Cluster::start(1, []);
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        for mask in [0o077, 0o002] {
            rustix::process::umask(mask.into());
            runtime.block_on(check(&cluster, mask));
        }
    });
}

async fn check(cluster: &Cluster, mask: u32) {
    let client = connect(cluster, 1).await;
    let mode = async |path| client.metadata(path).await.expect("a file").mode();
    client.create_dir("/d").await.expect("a directory");
    assert_eq!(mode("/d").await, 0o777 & !mask);

    let transaction = Transaction::new().write("/d/committed", "x").write_with_mode("/d/chosen", "x", 0o666);
    client.commit(&transaction).await.expect("a commit");
    let lock = client.lock("/d/lock", LockOptions::new()).await.expect("a lock");
    lock.publish(&[("/d/published", "x")]).await.expect("a file");
    for path in ["/d/committed", "/d/lock", "/d/published"] {
        assert_eq!(mode(path).await, 0o666 & !mask, "{path}");
    }
    assert_eq!(mode("/d/chosen").await, 0o666);
    drop(lock);

    for content in [pattern(1), pattern(2 * MIB)] {
        client.create_dir("/files").await.expect("a directory");
        client.write("/files/plain", &content).await.expect("a write");
        client.write_from("/files/source", &content[..], WriteOptions::new().mode(0o740)).await.expect("a write");
        client.copy("/files/source", "/files/copy", WriteOptions::new()).await.expect("a copy");
        assert_eq!(mode("/files/plain").await, 0o666 & !mask);
        assert_eq!(mode("/files/source").await, 0o740);
        assert_eq!(mode("/files/copy").await, 0o740 & !mask);
        client.remove_all("/files").await.expect("a removal");
    }
    client.close().await;
    connect(cluster, 1).await.remove_all("/d").await.expect("a removal");
}
