//! Many small files that are created and deleted as fast as possible: they must leave nothing on disk or in memory.

use crate::common::cs733::Client;
use crate::common::{Cluster, Node, rounds, wait_for};
use rustix::fs::{stat, statvfs};
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const CLIENTS: usize = 192;
/// How many files each client keeps at the same time.
const LIVE: usize = 20;
/// How many inodes may wait until all sessions have reported that they do not have them open: those of a few seconds,
/// however long the test runs.
const WAITING_MAX: u64 = 40_000;
/// Includes everything in a node's log directory, also segments that are kept for reuse.
const DISK_BYTES_MAX: u64 = 1 << 30;

/// `KEELFS_CHURN_FILES` sets the number of files: `scripts/check --long` creates enough to exceed [`WAITING_MAX`]. The
/// mount's session has nothing open.
#[test]
fn deleted_files_leave_nothing() {
    let files = rounds("KEELFS_CHURN_FILES", 10_000);
    let cluster = Cluster::start(3, [1]);
    print_memory(&cluster, "before");
    let (made, begun) = (AtomicU64::new(0), Instant::now());
    let most = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|number| {
                let client = Client::connect(cluster.cs733(number as u64 % 3 + 1));
                let made = &made;
                scope.spawn(move || create_and_delete(client, number, files.div_ceil(CLIENTS), made))
            })
            .collect();
        let mut most = 0;
        while clients.iter().any(|client| !client.is_finished()) {
            most = most.max(inodes(cluster.at(1)));
            std::thread::sleep(Duration::from_millis(200));
        }
        most
    });
    let made = made.into_inner();
    println!("{made} files were created and deleted in {:.0?}, with at most {most} inodes at a time", begun.elapsed());
    print_memory(&cluster, "after");
    assert!(made >= files as u64);
    assert!(most <= (CLIENTS * LIVE) as u64 + WAITING_MAX, "{most} inodes exist at the same time");
    wait_for("the deletion of all inodes except the root", || (inodes(cluster.at(1)) == 1).then_some(()));
    assert_eq!(fs::read_dir(cluster.at(1)).expect("the root").count(), 0);
    cluster.expect_agreement();
    for node in 1..=3 {
        let used = disk_bytes(&cluster.directory().join(format!("node-{node}/log")));
        println!("node {node}: {} MiB of disk", used >> 20);
        assert!(used <= DISK_BYTES_MAX, "node {node} uses {used} bytes for an empty tree");
    }
}

fn create_and_delete(mut client: Client, number: usize, files: usize, made: &AtomicU64) {
    let content = "x".repeat(200);
    for file in 0..files + LIVE {
        if file < files {
            client.write(&format!("write c{number}-{file} 200\r\n{content}\r\n"));
            made.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(old) = file.checked_sub(LIVE) {
            assert_eq!(client.ask(&format!("delete c{number}-{old}\r\n")), "OK\r\n");
        }
    }
}

/// The number of inodes in use, as `df -i` shows it.
fn inodes(mount: &Path) -> u64 {
    let counts = statvfs(mount).expect("statvfs");
    counts.f_files - counts.f_ffree
}

fn disk_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).expect("a log directory").flatten();
    entries.filter_map(|entry| stat(entry.path()).ok()).map(|file| file.st_blocks as u64 * 512).sum()
}

fn print_memory(cluster: &Cluster, when: &str) {
    let resident = |node: &Node| {
        let status = fs::read_to_string(format!("/proc/{}/status", node.pid?)).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        line.trim().strip_suffix(" kB")?.parse::<u64>().ok()
    };
    let nodes = cluster.status();
    let mib: Vec<_> = nodes.iter().filter_map(resident).map(|kib| kib >> 10).collect();
    println!("resident {when}: {mib:?} MiB");
}
