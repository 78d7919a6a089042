//! The log keeps the data of a state that a backup reads, and only as long as it does.

use super::*;

/// Where the content of a file is stored.
fn places(state: &keelfs_fs::State, ino: Ino) -> Vec<LogIndex> {
    let content = state.answer(&Query::Content { ino, offset: 0, length: u64::MAX >> 1 });
    let Ok(Answer::Content(Content { pieces, .. })) = content else { panic!("{content:?}") };
    let place = |piece: &Piece| match piece {
        Piece::Body { index, .. } => Some(*index),
        Piece::Hole { .. } => None,
    };
    pieces.iter().filter_map(place).collect()
}

/// Replace the file until the log has reclaimed the space of this entry.
async fn replace_until_reclaimed(cluster: &mut Cluster, index: LogIndex) {
    let deadline = Instant::now() + PATIENCE;
    while cluster.replica(1).parts.log.has_body(index.0) {
        assert!(Instant::now() < deadline, "the space of entry {index:?} was not reclaimed");
        cluster.put("file", body(3, 100_000)).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_data_is_kept_for_a_backup_and_reclaimed_afterwards() {
    let mut cluster = Cluster::start(1).await;
    let replica = cluster.replica(1);
    let file = cluster.put("file", body(1, 100_000)).await.ino;
    let view = replica.views().keep().unwrap();
    let kept = places(&replica.views().get(view).unwrap(), file)[0];
    cluster.put("file", body(2, 100_000)).await;
    let unneeded = places(&replica.state(), file)[0];
    replace_until_reclaimed(&mut cluster, unneeded).await;
    assert_eq!(replica.read_body(kept, 0, 100_000).await.unwrap(), body(1, 100_000), "the backup needs it");
    replica.views().end(view);
    assert!(replica.views().get(view).is_none());
    replace_until_reclaimed(&mut cluster, kept).await;
}
