//! Damage on one node's disk is found, repaired from the others, and never served. It never stops more than that node.

use super::*;
use crate::repair::scrub_progress::{ScrubProgress, load_damage, save_damage};
use keelfs_base::codec;
use keelfs_fs::{Importer, Item};
use keelfs_log::StorageError;
use keelfs_log::disk::damage;

impl Cluster {
    fn rot(&self, id: NodeId, bytes: &[u8]) {
        damage::damage_bytes(self.log_of(id), bytes);
    }

    fn log_of(&self, id: NodeId) -> &Path {
        self.nodes[id as usize - 1].directory.path()
    }

    /// Read this body from the node's own log.
    async fn own_body(&self, id: NodeId, version: LogIndex, expected: &Bytes) -> Result<(), StorageError> {
        let read = self.replica(id).read_body(version, 0, expected.len() as u32).await?;
        assert_eq!(read, expected, "wrong bytes were served");
        Ok(())
    }

    /// Check that the node starts from its own log, without the others.
    async fn replays_alone(&mut self, id: NodeId) {
        for other in (1..=3).filter(|other| *other != id) {
            self.stop(other).await;
        }
        let applied = self.replica(id).status().applied;
        self.restart(id).await;
        assert!(self.replica(id).wait_applied(LogIndex(applied), Instant::now() + PATIENCE).await);
    }

    /// One pass of the scrub, at full speed.
    async fn scrub(&self, id: NodeId, repair: bool) -> ScrubStatus {
        let replica = self.replica(id);
        let number = replica.scrub(repair).unwrap();
        until("a scrub is done", || replica.status().scrub.demand_done >= number).await;
        replica.status().scrub
    }

    async fn restart(&mut self, id: NodeId) {
        self.stop(id).await;
        self.boot(id).await;
    }

    /// Make this node lead, and keep it so. A new leader reads old entries to find where the logs match, and would
    /// repair their damage before the test looks.
    async fn lead_without_elections(&self, id: NodeId) {
        loop {
            self.lead(id).await;
            self.set_election_timeouts(false).await;
            if self.replica(id).confirmed_index().await.is_ok() {
                return self.agree().await;
            }
            // An election had already begun.
            self.set_election_timeouts(true).await;
        }
    }

    /// Make this node lead.
    async fn lead(&self, id: NodeId) {
        let deadline = Instant::now() + PATIENCE;
        while self.replica(id).status().role != "leader" {
            assert!(Instant::now() < deadline, "node {id} does not become the leader");
            let _ = self.leader().await.transfer_leader(id).await;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }
}

/// Bytes that do not repeat.
fn noise(seed: u64, length: usize) -> Bytes {
    let mut x = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        x as u8
    };
    (0..length).map(|_| next()).collect()
}

fn is_damaged(result: &Result<(), StorageError>) -> bool {
    matches!(result, Err(StorageError::Damaged { .. }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_body_is_repaired_durably() {
    let mut cluster = Cluster::start(3).await;
    let content = noise(1, 200_000);
    let version = cluster.put("file", content.clone()).await.version;
    cluster.agree().await;
    for id in 1..=3 {
        // Empty the cache.
        cluster.restart(id).await;
    }
    cluster.lead_without_elections(1).await;
    // Node 3's copy is damaged too, at another place. It must not be used.
    cluster.rot(2, &content[100_000..100_040]);
    cluster.rot(3, &content[150_000..150_040]);
    let damage = cluster.own_body(2, version, &content).await.unwrap_err();
    assert!(matches!(damage, StorageError::Damaged { .. }), "{damage}");
    assert_eq!(cluster.replica(2).read_body(version, 0, 90_000).await.unwrap(), content[..90_000], "only that block");

    cluster.replica(2).repair_body(version, &damage);
    let deadline = Instant::now() + PATIENCE;
    while is_damaged(&cluster.own_body(2, version, &content).await) {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(is_damaged(&cluster.own_body(3, version, &content).await));
    // From its own disk, without the others.
    cluster.stop(1).await;
    cluster.stop(3).await;
    cluster.restart(2).await;
    cluster.own_body(2, version, &content).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_that_a_leader_finds_while_replicating_is_repaired() {
    let mut cluster = Cluster::start(3).await;
    cluster.agree().await;
    cluster.stop(3).await;
    for round in 0..5 {
        cluster.put(&format!("missed-{round}"), noise(round, 3000)).await;
    }
    cluster.restart(1).await;
    cluster.agree().await;
    cluster.lead_without_elections(1).await;
    let term = cluster.replica(1).status().term;
    // One in a command, one in a body. Both are first read when node 3 needs them.
    cluster.rot(1, b"missed-1");
    cluster.rot(1, &noise(3, 3000)[1000..]);
    cluster.boot(3).await;
    cluster.agree().await;
    cluster.replica(1).check_running().expect("it goes on");
    assert_eq!(cluster.replica(1).status().term, term, "the damage has cost an election");
    cluster.replays_alone(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_in_the_log_is_repaired_at_the_start() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..5 {
        cluster.put(&format!("file-{round}"), noise(round, 3000)).await;
    }
    cluster.agree().await;
    for header in [false, true] {
        cluster.stop(2).await;
        match header {
            false => cluster.rot(2, b"file-2"),                          // met by the replay
            true => damage::damage_header(cluster.log_of(2), b"file-2"), // met by the opening
        }
        cluster.boot(2).await;
        cluster.agree().await;
    }
    cluster.replays_alone(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_entries_that_a_snapshot_covers_are_purged() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..30 {
        cluster.put(&format!("file-{round}"), noise(round, 20_000)).await;
    }
    let follower = cluster.replica(2);
    until("there is a snapshot", || follower.status().snapshot > 0).await;
    drop(follower);
    // No other node can repair it.
    for id in [1, 3, 2] {
        cluster.stop(id).await;
    }
    let log = Log::open(cluster.log_of(2)).unwrap();
    // The node may have written another snapshot while it stopped.
    let snapshot = log.newest_snapshot().unwrap().unwrap().last.index;
    let covered = snapshot - 1;
    assert!(log.entry_id(covered).is_some(), "the log keeps some entries before the snapshot");
    let command = log.entries(covered, covered + 1, 1, false).unwrap().remove(0).command;
    drop(log);
    cluster.rot(2, &command);
    // A new snapshot would purge the damaged entry too.
    cluster.tuning = Tuning { snapshot_after_bytes: 1 << 30, ..TUNING };
    cluster.boot(2).await;
    let back = cluster.replica(2);
    until("what the snapshot covers is purged", || back.status().purged == snapshot).await;
    drop(back);
    for id in [1, 3] {
        cluster.boot(id).await;
    }
    cluster.put("last", noise(99, 10)).await;
    cluster.agree().await;
}

/// Rename a file in the newest snapshot, with correct checksums and a correct hash.
fn forge(directory: &Path, name: &[u8], other: &[u8]) {
    let log = Log::open(directory).unwrap();
    let reader = log.open_snapshot().unwrap().unwrap();
    let (last, meta) = (reader.last, reader.meta.clone());
    let mut items: Vec<Vec<u8>> = reader.map(|item| item.unwrap().to_vec()).collect();
    let named = |item: &Vec<u8>| item.windows(name.len()).position(|window| window == name);
    let (item, at) = items.iter_mut().find_map(|item| Some((named(item)?, item))).map(|(at, item)| (item, at)).unwrap();
    item[at..at + name.len()].copy_from_slice(other);
    let import = |items: &[Vec<u8>]| {
        let mut importer = Importer::new();
        items.iter().for_each(|item| importer.add(codec::decode::<Item>("item", item).unwrap()).unwrap());
        importer.finish()
    };
    // The header ends with the hash.
    let said = import(&items).err().unwrap().to_string();
    let hash = said.split("the hash is ").nth(1).and_then(|rest| rest.get(..32)).unwrap();
    let hash = u128::from_str_radix(hash, 16).unwrap().to_le_bytes();
    let end = items[0].len();
    items[0][end - 16..].copy_from_slice(&hash);
    import(&items).unwrap();
    log.write_snapshot(last, meta, &mut items.into_iter().map(|item| Ok(item.into()))).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_replica_fences_itself_and_the_others_continue() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..30 {
        cluster.put(&format!("file-{round}"), noise(round, 20_000)).await;
    }
    let follower = cluster.replica(2);
    until("there is a snapshot", || follower.status().snapshot > 0).await;
    drop(follower);
    cluster.stop(2).await;
    forge(cluster.log_of(2), b"file-3", b"eilf-3");
    cluster.boot(2).await;
    let wrong = cluster.replica(2);
    let Ok(ReplicaFailure::Diverged(why)) = tokio::time::timeout(PATIENCE, wrong.failed()).await else {
        panic!("node 2 continues");
    };
    assert!(why.contains("node 2") && why.contains("a majority (node 1 "), "{why}");
    assert!(matches!(wrong.read_index().await, Err(TryError::Stopped { .. })));
    assert!(matches!(wrong.check_running(), Err(TryError::Stopped { .. })));
    until("it has left raft", || wrong.status().role == "shutdown").await;
    cluster.nodes[1].running = None;
    cluster.put("last", noise(99, 10)).await;
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_finds_and_repairs_damage_in_unread_data() {
    let mut cluster = Cluster::start(3).await;
    let kept = noise(1, 100_000);
    cluster.put("kept", kept.clone()).await;
    for round in 2..30 {
        cluster.put("overwritten", noise(round, 20_000)).await;
    }
    let last = noise(99, 5000);
    cluster.put("last", last.clone()).await;
    let follower = cluster.replica(2);
    until("the first file's entry is purged", || follower.status().purged > 10).await;
    drop(follower);
    cluster.agree().await;
    cluster.restart(2).await;
    cluster.lead_without_elections(1).await;
    let clean = cluster.scrub(2, false).await;
    assert_eq!((clean.damaged, &clean.findings[..]), (0, &[][..]));
    assert!(clean.bytes > 105_000, "{clean:?}");

    cluster.rot(2, &kept[50_000..50_100]);
    cluster.rot(2, &last[..100]);
    damage::damage_snapshot(cluster.log_of(2));
    // A scrub without repair changes nothing.
    for repair in [false, false, true] {
        let found = cluster.scrub(2, repair).await;
        assert_eq!((found.damaged, found.mended), (3, if repair { 3 } else { 0 }), "{found:?}");
        assert_eq!(found.findings[0].files, ["/kept"], "{found:?}");
        assert_eq!(found.findings[1].files, ["/last"], "{found:?}");
        assert!(found.findings[2].what.contains("snapshot-"), "{found:?}");
    }
    assert_eq!(cluster.scrub(2, false).await.damaged, 0);
    cluster.replays_alone(2).await;
    assert_eq!(cluster.scrub(2, false).await.damaged, 0, "from the disk, after a restart");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_that_has_failed_is_not_clean() {
    let disk = SimulatedDisk::new();
    let mut cluster = Cluster::start_on(vec![disk.clone()], 1 << 20).await;
    cluster.put("file", noise(0, 3000)).await;
    disk.panic_in_next_read();
    let failed = cluster.scrub(1, true).await;
    assert_eq!((failed.damaged, failed.mended), (1, 0), "{failed:?}");
    assert!(failed.findings[0].what.contains("a planned panic"), "{failed:?}");
    let log = cluster.replica(1).parts.log.clone();
    assert_eq!(ScrubProgress::load(&log).await.ended_seconds, None, "no pass was complete");

    assert_eq!(cluster.scrub(1, true).await.damaged, 0);
    assert!(ScrubProgress::load(&log).await.ended_seconds.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unrepaired_damage_is_reported_after_a_restart_until_its_file_is_replaced() {
    let mut cluster = Cluster::start(1).await;
    cluster.put("lost", noise(0, 3000)).await;
    cluster.put("intact", noise(1, 3000)).await;
    cluster.rot(1, &noise(0, 3000)[1000..]);
    assert_eq!(cluster.scrub(1, true).await.damaged, 1);

    // The node was stopped during a pass, which had gone beyond the damage.
    let replica = cluster.replica(1);
    let next = Some(replica.holds().0);
    ScrubProgress { next, ..ScrubProgress::default() }.save(&replica.parts.log).await;
    drop(replica);
    cluster.tuning.scrub_bytes_per_second = 1 << 30;
    cluster.restart(1).await;
    let replica = cluster.replica(1);
    until("the end of the pass", || replica.status().scrub.passes == 1).await;
    until("the damage is known after the pass", || replica.status().scrub.damaged == 1).await;
    drop(replica);

    cluster.restart(1).await;
    let replica = cluster.replica(1);
    until("the damage is known again", || replica.status().scrub.damaged == 1).await;
    assert_eq!(replica.status().scrub.findings[0].files, ["/lost"]);
    drop(replica);

    // An unreadable list is not an empty one.
    std::fs::write(cluster.log_of(1).join("damage"), "nonsense").unwrap();
    cluster.tuning.scrub_bytes_per_second = 0;
    cluster.restart(1).await;
    let replica = cluster.replica(1);
    until("the damage is found again", || replica.status().scrub.damaged == 1).await;
    cluster.put("lost", noise(2, 3000)).await;
    assert_eq!(replica.status().scrub.damaged, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_keeps_the_saved_damage_that_the_start_has_not_verified_yet() {
    let mut cluster = Cluster::start(1).await;
    let intact = cluster.put("intact", noise(0, 3000)).await.version;
    let damaged = cluster.put("damaged", noise(1, 3000)).await.version;
    // The node verifies a saved body only when it has applied the body's entry.
    let unapplied = LogIndex(damaged.0 + 1000);
    save_damage(&cluster.replica(1).parts.log, vec![intact, unapplied]).await;
    cluster.restart(1).await;
    cluster.agree().await;
    cluster.rot(1, &noise(1, 3000)[1000..]);

    // The node verifies the intact body in the background. The first pass after that saves the list without this body.
    let log = cluster.replica(1).parts.log.clone();
    let deadline = Instant::now() + PATIENCE;
    while load_damage(&log).await.unwrap().contains(&intact) {
        assert!(Instant::now() < deadline, "an intact body stays in the list");
        assert_eq!(cluster.scrub(1, true).await.damaged, 1);
    }
    assert_eq!(load_damage(&log).await.unwrap(), [damaged, unapplied]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_repairs_all_missing_bodies_and_lists_the_first() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..120 {
        cluster.put(&format!("file-{round}"), noise(round, 5000)).await;
    }
    cluster.agree().await;
    let follower = cluster.replica(2);
    // Otherwise the last snapshot may be of an entry in the middle.
    follower.raft.trigger().snapshot().await.unwrap();
    until("most entries are purged", || follower.status().purged > 80).await;
    follower.parts.log.reclaim(&|_| false).unwrap();
    let found = cluster.scrub(2, true).await;
    assert!(found.damaged > 64 && found.mended == found.damaged, "{found:?}");
    assert_eq!(found.findings.len(), 32);
    assert_eq!(cluster.scrub(2, false).await.damaged, 0);
}

/// Three nodes. Node 2 cannot start without its snapshot, because the log before it is purged. Also returns the content
/// of a file, and the log entry that wrote it.
async fn with_snapshot() -> (Cluster, Bytes, LogIndex) {
    let mut cluster = Cluster::start(3).await;
    let kept = noise(1, 100_000);
    let written = cluster.put("kept", kept.clone()).await.version;
    for round in 2..30 {
        cluster.put(&format!("file-{}", round % 5), noise(round, 20_000)).await;
    }
    let follower = cluster.replica(2);
    until("there is a snapshot, and the log before it is purged", || follower.status().purged > written.0).await;
    drop(follower);
    (cluster, kept, written)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_snapshot_is_replaced_and_never_installed() {
    let (mut cluster, kept, written) = with_snapshot().await;

    // Found at the start: the state comes from a peer.
    cluster.stop(2).await;
    damage::damage_snapshot(cluster.log_of(2));
    cluster.boot(2).await;
    cluster.agree().await;
    cluster.own_body(2, written, &kept).await.unwrap();
    cluster.replays_alone(2).await;
    cluster.own_body(2, written, &kept).await.unwrap();

    // Found when an empty follower needs it: the leader replaces it.
    cluster.boot(1).await;
    cluster.lead(2).await;
    damage::damage_snapshot(cluster.log_of(2));
    for file in std::fs::read_dir(cluster.nodes[2].directory.path()).unwrap() {
        std::fs::remove_file(file.unwrap().path()).unwrap();
    }
    cluster.boot(3).await;
    cluster.agree().await;
    cluster.own_body(3, written, &kept).await.unwrap();
    // On a slow machine another node may lead by now.
    cluster.replica(2).check_running().expect("it goes on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_its_snapshot_gets_the_state_from_the_others() {
    let (mut cluster, kept, written) = with_snapshot().await;
    let remove = |cluster: &Cluster| {
        let names = std::fs::read_dir(cluster.log_of(2)).unwrap().map(|entry| entry.unwrap().path());
        names
            .filter(|path| path.to_string_lossy().contains("snapshot-"))
            // A running node renames and deletes them too.
            .for_each(|path| assert!(std::fs::remove_file(&path).is_ok() || !path.exists()));
    };
    cluster.stop(2).await;
    remove(&cluster);
    cluster.boot(2).await;
    cluster.agree().await;
    cluster.own_body(2, written, &kept).await.unwrap();
    // While the node runs: the scrub finds it, and replaces it.
    remove(&cluster);
    let mut found = cluster.scrub(2, true).await;
    // The node may just have written its next snapshot.
    if found.damaged == 0 {
        remove(&cluster);
        found = cluster.scrub(2, true).await;
    }
    assert_eq!((found.damaged, found.mended), (1, 1), "{found:?}");
    cluster.replays_alone(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_entry_that_no_other_log_has_is_purged() {
    let mut cluster = Cluster::start(3).await;
    for round in 0..8 {
        cluster.put("overwritten", noise(round, 9000)).await;
    }
    let last = cluster.put("kept", noise(99, 9000)).await.version;
    cluster.agree().await;
    for id in [1, 3] {
        let other = cluster.replica(id);
        other.raft.trigger().snapshot().await.unwrap();
        until("there is a snapshot", || other.status().snapshot >= last.0).await;
        other.raft.trigger().purge_log(last.0).await.unwrap();
        until("the others have purged it", || other.status().purged >= last.0).await;
    }
    // A dead body, a command, and a body to which a file refers.
    cluster.rot(2, &noise(3, 9000)[..100]);
    damage::damage_header(cluster.log_of(2), &noise(5, 9000)[..100]);
    cluster.rot(2, &noise(99, 9000)[..100]);
    let found = cluster.scrub(2, true).await;
    assert_eq!((found.damaged, found.mended), (3, 3), "{found:?}");
    assert_eq!(cluster.scrub(2, false).await.damaged, 0);
    cluster.own_body(2, last, &noise(99, 9000)).await.unwrap();
    cluster.replays_alone(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewrite_copies_no_damage() {
    let mut cluster = Cluster::start(3).await;
    let contents = [noise(1, 50_000), noise(2, 50_000)];
    let lost = cluster.put("lost", contents[0].clone()).await;
    let repairable = cluster.put("repairable", contents[1].clone()).await;
    cluster.agree().await;
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.agree().await;
    let leader = cluster.leader().await;
    (1..=3).for_each(|id| cluster.rot(id, &contents[0][30_000..30_040]));
    cluster.rot(leader.id(), &contents[1][30_000..30_040]);
    tokio::select! {
        () = leader.defragment_files(Rewriting::Always) => unreachable!(),
        () = until("a rewrite", || !leader.state().refers_to(repairable.version)) => {}
    }
    assert!(read(&leader, repairable.ino).await == contents[1]);
    assert!(leader.state().refers_to(lost.version));
}
