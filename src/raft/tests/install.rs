//! A node dies while it installs a snapshot, at each of its changes to the disk.

use super::*;
use crate::base::blocking::durable;
use crate::storage::store::Store;
use keelfs_log::disk::simulated::{SimulatedDisk, Survival};
use keelfs_log::{Options, Threading};
use openraft::storage::RaftLogStorage;

type Taken = (StoredMeta, Vec<Bytes>);

/// The newest snapshot of the only node, and its state.
async fn take(cluster: &mut Cluster) -> (Taken, State) {
    let replica = cluster.replica(1);
    let before = replica.status().snapshot;
    let applied = replica.applied().borrow().0;
    replica.raft.trigger().snapshot().await.unwrap();
    until("a snapshot of all that is applied", || replica.status().snapshot > before.max(applied - 1)).await;
    drop(replica);
    cluster.stop(1).await;
    let log = Log::open(cluster.nodes[0].directory.path()).unwrap();
    let (meta, reader) = snapshot::open(&log).unwrap().unwrap();
    let items = reader.collect::<Result<Vec<_>, _>>().unwrap();
    let (_, state) = snapshot::load(&log).unwrap().unwrap();
    drop(log);
    cluster.boot(1).await;
    cluster.leader().await;
    ((meta, items), state)
}

/// Start node 2, which lags behind, on a disk that may lose power.
async fn boot(disk: &SimulatedDisk, seed: u64, members: &BTreeMap<NodeId, SocketAddr>) -> Option<Replica> {
    let options = Options { segment_bytes: 1 << 20, cache_bytes: 0, seed, threading: Threading::Own };
    let log = Log::open_on(Arc::new(disk.clone()), options).ok()?;
    let incarnation = 1000 + seed;
    let start =
        Start { incarnation, run: incarnation, log_end: log.state().last.map_or(0, |id| id.index), ..Start::default() };
    let own = Identity { cluster: cluster_id(), node: Some(2), start, keys: None };
    Replica::start_tuned(own, log, members.clone(), TIMING, TUNING).await.ok()
}

/// Send a snapshot as a leader would. `true`: it was installed.
async fn offer(to: &Replica, (meta, items): &Taken, transfer: u64) -> bool {
    let caller = Caller {
        address: ([127, 0, 0, 1], 1).into(),
        node: Some(1),
        start: Start::default(),
        purpose: Purpose::Snapshot,
        key: 0,
        limit: None,
    };
    let vote = Vote::new_committed(1000, 1).into();
    let mut body = BytesMut::new();
    assert!(items.iter().all(|item| messages::push_item(&mut body, item)));
    let begin = SnapshotBegin { transfer, vote, meta: meta.clone() };
    let question = |kind| messages::answer(kind, &transfer);
    let items = SnapshotItems { transfer, sequence: 0 };
    let mut next = vec![
        question(messages::SNAPSHOT_END),
        messages::message(messages::SNAPSHOT_ITEMS, &items, body.freeze()).unwrap(),
        messages::message(messages::SNAPSHOT_BEGIN, &begin, Bytes::new()).unwrap(),
    ];
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        let message = next.pop().unwrap_or_else(|| question(messages::SNAPSHOT_PROGRESS));
        match messages::header(&to.handle(&caller, message).await) {
            Ok(Progress::Working { .. }) => tokio::time::sleep(Duration::from_millis(2)).await,
            Ok(Progress::Installed { .. }) => return true,
            // The node is dead.
            Ok(Progress::Failed { .. }) | Err(_) => return false,
        }
    }
    panic!("the install neither ends nor fails");
}

/// Check that the disk contains one of the two states, with all bodies. Returns which one.
async fn look(disk: &SimulatedDisk, states: [&State; 2]) -> usize {
    let options = Options { segment_bytes: 1 << 20, cache_bytes: 0, seed: 9999, threading: Threading::Own };
    let log = Log::open_on(Arc::new(disk.clone()), options).unwrap();
    let (_, state) = snapshot::load(&log).unwrap().expect("the old one at least");
    for index in state.live_bodies(LogIndex(0)) {
        let length = log.body_length(index.0).unwrap_or_else(|| panic!("the body of {index:?} is not there"));
        log.read_body(index.0, 0, length).unwrap();
    }
    let which = states.iter().position(|known| known.hash() == state.hash());
    assert!(log.state().last_purged.map_or(0, |purged| purged.index) <= state.applied().0, "a log with a gap");
    which.expect("a mixture")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_at_any_step_of_an_install_leaves_the_old_or_the_new_state() {
    let mut cluster = Cluster::start(1).await;
    cluster.put("kept", body(1, 20_000)).await;
    cluster.put("replaced", body(2, 20_000)).await;
    let (first, old) = take(&mut cluster).await;
    // Fetched before the second snapshot, because the sender may drop bodies that are dead by then.
    let (base, members) = (SimulatedDisk::new(), cluster.addresses());
    let laggard = boot(&base, 1, &members).await.unwrap();
    assert!(offer(&laggard, &first, 1).await);
    laggard.shutdown().await;
    drop(laggard);
    cluster.put("replaced", body(3, 20_000)).await;
    cluster.put("new", body(4, 70_000)).await;
    let (second, new) = take(&mut cluster).await;
    assert_ne!(old.hash(), new.hash());
    assert_eq!(look(&base.copy(), [&old, &new]).await, 0);

    let mut seen = [0, 0];
    for operations in 0.. {
        let disk = base.copy();
        disk.halt_after(operations);
        if let Some(laggard) = boot(&disk, 2 + operations, &members).await {
            let installed = offer(&laggard, &second, 2).await;
            assert!(installed || disk.is_off(), "the node lives, and has not installed it");
            laggard.shutdown().await;
        }
        let finished = !disk.is_off();
        for survival in [Survival::Nothing, Survival::Everything, Survival::Random(operations)] {
            seen[look(&disk.crash(survival), [&old, &new]).await] += 1;
        }
        if finished {
            break;
        }
        assert!(operations < 500, "the install never ends");
    }
    println!("old {} times, new {} times", seen[0], seen[1]);
    assert!(seen[0] > 10 && seen[1] > 1, "{seen:?}");
}

/// After a power failure, the log contains all applied entries, but may not know that all of them are committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_install_keeps_the_bodies_of_all_applied_entries() {
    let mut cluster = Cluster::start(1).await;
    cluster.put("kept", body(1, 20_000)).await;
    cluster.put("replaced", body(2, 20_000)).await;
    let (first, old) = take(&mut cluster).await;
    let entries = cluster.replica(1).parts.log.entries(0, first.0.last.index + 1, 1 << 20, true).unwrap();
    cluster.put("replaced", body(3, 20_000)).await;
    let (second, new) = take(&mut cluster).await;

    let disk = SimulatedDisk::new();
    let options = Options { segment_bytes: 1 << 20, cache_bytes: 0, seed: 1, threading: Threading::Own };
    let log = Log::open_on(Arc::new(disk.clone()), options).unwrap();
    Store::new(parts_alone(&log)).save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    durable(|done| log.append(entries, done)).await.unwrap();
    snapshot::write(&log, &first.0, &old).unwrap();
    drop(log);

    let laggard = boot(&disk, 2, &cluster.addresses()).await.unwrap();
    assert_eq!(laggard.parts.log.committed(), None);
    assert!(offer(&laggard, &second, 1).await);
    laggard.shutdown().await;
    drop(laggard);
    assert_eq!(look(&disk.copy(), [&old, &new]).await, 1);
}

/// The bytes in the files of a disk.
fn used(disk: &SimulatedDisk) -> u64 {
    disk.list().unwrap().iter().filter_map(|name| disk.open(name).ok()?.allocated().ok()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_a_snapshot_and_the_node_continues() {
    let mut cluster = Cluster::start(1).await;
    let (taken, _) = take(&mut cluster).await;
    let bytes: usize = taken.1.iter().map(|item| item.len() + 8).sum();
    assert!(bytes < 3000, "{bytes}");
    let disk = SimulatedDisk::new();
    disk.set_capacity(Some(3 << 20));
    let laggard = boot(&disk, 1, &cluster.addresses()).await.unwrap();
    let has_slack = |name: &String| name == "slack";
    let has_reserve = || disk.list().unwrap().iter().filter(|name| name.ends_with(".free") || has_slack(name)).count();
    until("the reserve exists", || has_reserve() == 2).await;
    // This seems enough for such a small snapshot, but no file can be created.
    disk.set_capacity(Some(used(&disk) + 4095));
    assert!(!offer(&laggard, &taken, 1).await);
    laggard.check_running().unwrap();
    assert!(disk.list().unwrap().iter().all(|name| !name.ends_with(".tmp")));
    disk.set_capacity(None);
    assert!(offer(&laggard, &taken, 2).await);
    laggard.shutdown().await;
}

/// The leader treats the response as that of a follower, so openraft must have received a message of this leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unneeded_snapshot_counts_as_a_message_of_the_leader() {
    let mut cluster = Cluster::start(3).await;
    cluster.put("file", body(1, 100)).await;
    cluster.agree().await;
    let follower = cluster.replica(2);
    let current = follower.raft.with_state_machine(|machine| Box::pin(std::future::ready(machine.current()))).await;
    let (meta, _) = current.unwrap().unwrap();
    assert!(offer(&follower, &(meta, Vec::new()), 1).await);
    until("it follows the sender", || follower.status().term == 1000).await;
}
