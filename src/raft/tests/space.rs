//! Simulated disks with small segments are filled and emptied.

use super::*;
use keelfs_fs::{NewNode, Refusal};
use keelfs_log::disk::Disk;

const SEGMENT_BYTES: u64 = 1 << 20;
const MIB: u64 = 1 << 20;

fn used(disk: &SimulatedDisk) -> u64 {
    let names = disk.list().unwrap();
    names.iter().filter_map(|name| disk.open(name).ok()?.allocated().ok()).sum()
}

fn name(text: impl std::fmt::Display) -> Name {
    Name::new(text.to_string().as_bytes()).unwrap()
}

impl super::Cluster {
    fn disk(&self, id: NodeId) -> &SimulatedDisk {
        self.nodes[id as usize - 1].disk.as_ref().unwrap()
    }

    async fn unlink(&mut self, file: impl std::fmt::Display) -> Outcome {
        let command = Command::Unlink { parent: Ino::ROOT, name: name(file), expected: None };
        self.propose(command, Bytes::new()).await
    }

    /// Report, as a mount does, that no unlinked file is open. Only then are they deleted.
    async fn close_orphans(&mut self) {
        loop {
            let closed = self.leader().await.state().orphans_of(self.session, Ino(0), 1000);
            if closed.is_empty() {
                return;
            }
            self.propose(Command::KeepAlive { closed }, Bytes::new()).await.unwrap();
        }
    }

    async fn try_put(&mut self, file: impl std::fmt::Display, length: usize) -> Outcome {
        let command = Command::Put {
            parent: Ino::ROOT,
            name: name(file),
            expected: Expected::Anything,
            expiry: ExpiryChange::Keep,
            mode: 0o644,
            length: length as u32,
        };
        self.propose(command, body(7, length)).await
    }

    /// Wait until node 1's disk contains at most this. Some commands in between cause snapshots.
    async fn settles_at(&mut self, bytes: u64) {
        let deadline = Instant::now() + PATIENCE;
        while used(self.disk(1)) > bytes {
            let names = self.disk(1).list().unwrap();
            assert!(Instant::now() < deadline, "{} bytes are used, not {bytes}: {names:?}", used(self.disk(1)));
            self.try_put("poke", 300 << 10).await.unwrap();
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

/// Overwritten files, and many small files of which only a few remain, leave only a few segments behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_usage_is_bounded_by_the_contents_of_files() {
    let mut cluster = Cluster::start_on(vec![SimulatedDisk::new()], SEGMENT_BYTES).await;
    let file = cluster.put("overwritten", Bytes::new()).await.ino;
    for round in 0..10u8 {
        for part in 0..64 {
            let command = Command::Write { ino: file, offset: part << 16, length: 1 << 16 };
            cluster.propose(command, body(round, 1 << 16)).await.unwrap();
        }
        // 4 MiB of it, the same again in the log, the reserve, and segments in use.
        cluster.settles_at(14 * MIB).await;
    }
    cluster.unlink("overwritten").await.unwrap();
    cluster.close_orphans().await;
    let mut kept = 0;
    for wave in 0..8 {
        for number in 0..500 {
            cluster.try_put(format!("{wave}-{number}"), 1000).await.unwrap();
        }
        for number in (0..500).filter(|number| number % 50 > 0) {
            cluster.unlink(format!("{wave}-{number}")).await.unwrap();
        }
        cluster.close_orphans().await;
        kept += 10;
        cluster.settles_at(8 * MIB).await;
    }
    let leader = cluster.leader().await;
    let (root, mut found) = (leader.state(), 0);
    for wave in 0..8 {
        for number in (0..500).step_by(50) {
            let query = Query::Lookup { parent: Ino::ROOT, name: name(format!("{wave}-{number}")) };
            let Ok(Answer::Attributes(attributes)) = root.answer(&query) else { panic!("{wave}-{number} is missing") };
            assert_eq!(read(&leader, attributes.ino).await, body(7, 1000));
            found += 1;
        }
    }
    assert_eq!(found, kept);
}

/// Three small disks are filled and emptied. Then one of them is full.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_full_majority_refuses_new_data_and_a_full_minority_lags_behind() {
    let disks: Vec<_> = (0..3).map(|_| SimulatedDisk::new()).collect();
    disks.iter().for_each(|disk| disk.set_capacity(Some(16 * MIB)));
    let mut cluster = Cluster::start_on(disks, SEGMENT_BYTES).await;
    for round in 0..2 {
        let mut files = 0;
        let refused = loop {
            match cluster.try_put(files, 256 << 10).await {
                Ok(_) => files += 1,
                Err(refusal) => break refusal,
            }
            assert!(files < 64, "16 MiB do not fit");
        };
        assert_eq!(refused, Refusal::NoSpace);
        assert!(files >= 16, "round {round}: only {files} files of 256 KiB fit");
        // Smaller files may still fit.
        let mut small = 0;
        while cluster.try_put(format!("small-{small}"), 2000).await.is_ok() {
            small += 1;
            assert!(small < 1000, "it is not full");
        }
        let node = NewNode::Directory;
        let make = Command::Make { parent: Ino::ROOT, name: name("directory"), node, mode: 0o755, umask: 0 };
        assert_eq!(cluster.propose(make, Bytes::new()).await, Err(Refusal::NoSpace));
        for file in 0..files {
            cluster.unlink(file).await.unwrap();
        }
        for file in 0..small {
            cluster.unlink(format!("small-{file}")).await.unwrap();
        }
        cluster.close_orphans().await;
        // Space is reclaimed in the background. Until then, writes may be refused.
        for replica in cluster.running() {
            until("there is space again", || replica.status().free_bytes >= 8 * MIB).await;
        }
    }
    cluster.agree().await;

    // Other programs fill the leader's disk. It transfers leadership, and catches up later.
    let leader = cluster.leader().await.status().leader.unwrap();
    let mut capacity = used(cluster.disk(leader));
    cluster.disk(leader).set_capacity(Some(capacity));
    let full = cluster.replica(leader);
    until("the node reports a full disk", || full.status().storage_full).await;
    until("another leads", || full.status().leader.is_some_and(|now| now != leader)).await;
    for file in 0..24 {
        cluster.try_put(file, 256 << 10).await.unwrap();
        // Other programs also use the space of the unlinked files.
        capacity = used(cluster.disk(leader)).min(capacity);
        cluster.disk(leader).set_capacity(Some(capacity));
    }
    let ahead = cluster.leader().await.state().applied();
    assert!(full.state().applied() < ahead, "it accepted 6 MiB");
    drop(full);
    cluster.stop(leader).await;
    cluster.boot(leader).await;
    assert!(cluster.replica(leader).status().storage_full, "it starts with a full disk");
    cluster.disk(leader).set_capacity(Some(32 * MIB));
    cluster.agree().await;
}

/// Commands that neither need nor free space in the tree still need some in the log. A full disk does not stop them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_any_reserve_waits_for_space() {
    let mut cluster = Cluster::start_on(vec![SimulatedDisk::new()], SEGMENT_BYTES).await;
    cluster.put("file", body(1, 1000)).await;
    let leader = cluster.leader().await;
    // Other programs fill the disk, and also use the reclaimed space.
    let mut capacity = used(cluster.disk(1));
    cluster.disk(1).set_capacity(Some(capacity));
    // Wait until the node has measured its disk.
    until("the node notices it", || leader.status().storage_full).await;
    let mut refused = None;
    for _ in 0..200 {
        capacity = used(cluster.disk(1)).min(capacity);
        cluster.disk(1).set_capacity(Some(capacity));
        let command = Command::KeepAlive { closed: vec![Ino(u64::MAX); 20_000] };
        let request = cluster.request(command);
        if let Err(error) = leader.propose(request, Bytes::new()).await {
            refused = Some(error);
            break;
        }
    }
    assert_eq!(refused, Some(TryError::NotLeader { leader: None }));
    leader.check_running().unwrap();
    cluster.disk(1).set_capacity(None);
    cluster.unlink("file").await.unwrap();
}

impl super::Cluster {
    /// Three nodes, of which the last one has space for 10 MiB of files, but not for 20.
    async fn with_small_disk() -> Cluster {
        let disks: Vec<_> = (0..3).map(|_| SimulatedDisk::new()).collect();
        disks[2].set_capacity(Some(18 * MIB));
        Cluster::start_on(disks, SEGMENT_BYTES).await
    }

    /// Write 10 MiB.
    async fn write_files(&mut self, prefix: &str, seed: u8, length: usize) -> Vec<Ino> {
        let mut files = Vec::new();
        for number in 0..(10 << 20) / length {
            files.push(self.put(&format!("{prefix}{number}"), body(seed, length)).await.ino);
        }
        files
    }

    async fn small_disk_has(&self, files: &[Ino], content: Bytes) {
        self.agree().await;
        for file in files {
            assert!(read(&self.replica(3), *file).await == content);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_full_node_catches_up_after_files_were_deleted() {
    let mut cluster = Cluster::with_small_disk().await;
    let deleted = cluster.write_files("deleted", 1, 256 << 10).await;
    let kept = cluster.write_files("kept", 2, 256 << 10).await;
    let full = cluster.replica(3);
    until("the node reports a full disk", || full.status().storage_full).await;
    assert!(full.state().applied() < cluster.leader().await.state().applied());
    for number in 0..deleted.len() {
        cluster.unlink(format!("deleted{number}")).await.unwrap();
    }
    cluster.close_orphans().await;
    cluster.small_disk_has(&kept, body(2, 256 << 10)).await;
}

/// Large bodies are freed by holes, small ones by compaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_catches_up_without_space_for_the_old_and_the_new_contents() {
    for length in [256 << 10, 32 << 10] {
        let mut cluster = Cluster::with_small_disk().await;
        cluster.write_files("file", 1, length).await;
        cluster.agree().await;
        cluster.stop(3).await;
        let files = cluster.write_files("file", 2, length).await;
        cluster.boot(3).await;
        cluster.small_disk_has(&files, body(2, length)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_full_node_catches_up_with_a_leader_that_joined_in_its_absence() {
    let mut cluster = Cluster::with_small_disk().await;
    cluster.write_files("file", 1, 256 << 10).await;
    cluster.agree().await;
    cluster.stop(3).await;
    let files = cluster.write_files("file", 2, 256 << 10).await;

    cluster.nodes.push(Node::new(4, Some(SimulatedDisk::new()), false));
    let add = MemberChange::Add { address: cluster.addresses()[&4], name: "new".into(), becomes: TargetRole::Voter };
    cluster.leader().await.change_members(add).await.unwrap();
    cluster.boot(4).await;
    cluster.leader().await.raft.change_membership([1, 2, 3, 4], false).await.unwrap();
    while cluster.leader().await.id() != 4 {
        cluster.agree().await;
        cluster.leader().await.transfer_leader(4).await.unwrap();
    }

    cluster.boot(3).await;
    cluster.small_disk_has(&files, body(2, 256 << 10)).await;
}
