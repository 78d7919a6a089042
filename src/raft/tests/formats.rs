//! A cluster is upgraded one node at a time. New rules apply when all nodes know them.

use super::*;
use keelfs_fs::{FORMAT, XattrMode};

#[tokio::test(flavor = "multi_thread")]
async fn the_format_rises_when_all_nodes_read_it() {
    let mut cluster = Cluster::start_upgraded(3).await;
    let before = cluster.replica(1).state().format();
    assert_eq!(before, keelfs_fs::FORMAT_FLOOR);
    cluster.nodes[2].is_old.store(true, Relaxed);
    cluster.leader().await.raise_format().await.unwrap();
    assert_eq!(cluster.leader().await.state().format(), before, "node 3 cannot read more");

    cluster.stop(3).await;
    cluster.leader().await.raise_format().await.unwrap();
    assert_eq!(cluster.leader().await.state().format(), before, "node 3 does not respond");

    cluster.nodes[2].is_old.store(false, Relaxed);
    cluster.boot(3).await;
    while cluster.replica(3).state().format() < FORMAT {
        // The leader may have changed, or the connection to node 3 may not be back yet.
        let _ = cluster.leader().await.raise_format().await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.agree().await;
    cluster.stop(3).await;
    cluster.boot(3).await;
    cluster.agree().await;
    assert_eq!(cluster.replica(3).state().format(), FORMAT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_format_stays_through_restarts_and_rises_after_its_release() {
    let mut cluster = Cluster::start_upgraded(3).await;
    let before = cluster.replica(1).state().format();
    let name = Bytes::from(keelfs_fs::syntax::FORMAT_HOLD_ATTRIBUTE);
    let hold = Command::SetXattr { ino: Ino::ROOT, name: name.clone(), value: Bytes::new(), mode: XattrMode::Any };
    cluster.propose(hold, Bytes::new()).await.unwrap();
    cluster.leader().await.raise_format().await.unwrap();
    assert_eq!(cluster.leader().await.state().format(), before);

    // A restarted leader may not have applied the hold yet.
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    for node in 1..=3 {
        cluster.boot(node).await;
    }
    while cluster.leader().await.raise_format().await.is_err() {}
    cluster.agree().await;
    assert_eq!(cluster.leader().await.state().format(), before);

    cluster.propose(Command::RemoveXattr { ino: Ino::ROOT, name }, Bytes::new()).await.unwrap();
    while cluster.leader().await.state().format() < FORMAT {
        // The connection to a member may not be back yet.
        let _ = cluster.leader().await.raise_format().await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn the_hold_is_named_like_the_records_of_nightly_backups() {
    assert!(keelfs_fs::syntax::FORMAT_HOLD_ATTRIBUTE.starts_with(keelfs_fs::syntax::NIGHTLY_RECORD_PREFIX));
}
