//! Full disks: nodes have small file systems of their own (FAULTS 17 to 19).
//!
//! The tests need root, `mkfs.ext4` and loop devices. If these are missing they print that and are skipped; no other
//! tests are.

use crate::common::{Cluster, Node, wait_for};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Space for the current segment, the reserve, and about 150 MiB.
const DISK_MIB: u64 = 400;
const MIB: usize = 1 << 20;

/// A file system in an image.
struct Disk {
    at: PathBuf,
}

impl Disk {
    /// Make an ext4 file system of this size and mount it at `at`.
    fn new(image: &Path, at: PathBuf, mebibytes: u64) -> Disk {
        File::create(image).and_then(|file| file.set_len(mebibytes << 20)).expect("an image");
        fs::create_dir(&at).expect("a mount point");
        tool(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(image));
        tool(Command::new("mount").args(["-o", "loop"]).arg(image).arg(&at));
        Disk { at }
    }

    fn free(&self) -> u64 {
        let disk = statvfs(&self.at).expect("statvfs");
        disk.f_bfree * disk.f_frsize
    }

    /// Allocate all free space.
    fn fill(&self) {
        let file = File::create(self.at.join("ballast")).expect("a file");
        let mut from = 0;
        for step in [64 << 20, 1 << 20, 4 << 10] {
            while fallocate(&file, FallocateFlags::empty(), from, step).is_ok() {
                from += step;
            }
        }
        file.sync_all().expect("a sync");
        println!("{}: {} MiB taken, {} bytes free", self.at.display(), from >> 20, self.free());
    }

    fn spares(&self) -> usize {
        let names = fs::read_dir(self.at.join("node/log")).expect("a log").flatten().map(|entry| entry.file_name());
        names.filter(|name| name.as_encoded_bytes().ends_with(b".free")).count()
    }

    fn free_again(&self) {
        fs::remove_file(self.at.join("ballast")).expect("the ballast");
        // The blocks are free only after the journal was written.
        rustix::fs::sync();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A node that a failed test has left may still be using it.
        let done = Command::new("umount").arg(&self.at).status().is_ok_and(|status| status.success());
        if !done {
            let _ = Command::new("umount").arg("-l").arg(&self.at).status();
        }
    }
}

fn tool(command: &mut Command) {
    let done = command.output().unwrap_or_else(|e| panic!("{command:?}: {e}"));
    assert!(done.status.success(), "{command:?}: {}", String::from_utf8_lossy(&done.stderr));
}

/// A cluster in which some nodes have small disks. The fields are dropped in this order, so that the nodes end before
/// their disks are unmounted.
struct SmallDisks {
    cluster: Cluster,
    disks: BTreeMap<u64, Disk>,
}

impl SmallDisks {
    /// Start a cluster with all mounts, and these nodes on disks of this size. `None` if the machine does not support
    /// it.
    fn begin(nodes: u64, on_disks: impl IntoIterator<Item = u64>, mebibytes: u64) -> Option<SmallDisks> {
        crate::common::needs_mounts();
        if !rustix::process::geteuid().is_root() || Command::new("mkfs.ext4").arg("-V").output().is_err() {
            crate::common::skip("this test needs root and mkfs.ext4");
            return None;
        }
        let mut setup = SmallDisks { cluster: Cluster::start(nodes, 1..=nodes), disks: BTreeMap::new() };
        setup.command("stop");
        for node in on_disks {
            let name = |what: &str| setup.cluster.outside(&format!("{what}-{node}"));
            let disk = Disk::new(&name("image"), name("disk"), mebibytes);
            setup.move_data(node, &disk);
            setup.disks.insert(node, disk);
        }
        setup.command("start");
        setup.cluster.wait_until_healthy();
        for disk in setup.disks.values() {
            wait_for("a reserve of two segments", || (disk.spares() == 2).then_some(()));
        }
        Some(setup)
    }

    /// Move a node's data to its disk.
    fn move_data(&self, node: u64, disk: &Disk) {
        let (data, there) = (self.cluster.directory().join(format!("node-{node}")), disk.at.join("node"));
        tool(Command::new("cp").arg("-a").arg(&data).arg(&there));
        fs::remove_dir_all(&data).expect("the old place");
        std::os::unix::fs::symlink(&there, &data).expect("a link to the new place");
    }

    fn command(&self, subcommand: &str) {
        self.cluster.command([subcommand.into()]).expect_success();
    }

    fn disk(&self, node: u64) -> &Disk {
        &self.disks[&node]
    }

    fn is_behind(&self, id: u64, other: u64) -> bool {
        self.node(id).applied < self.node(other).applied
    }

    fn node(&self, id: u64) -> Node {
        self.cluster.status().into_iter().find(|node| node.id == id).expect("the node")
    }

    /// Fill a node's disk, then write through the mount at `there` until the node reports a full disk.
    fn fill(&self, id: u64, there: &Path) {
        self.disk(id).fill();
        for number in 0.. {
            fs::write(there.join(format!("until-{id}-is-full")), content(number))
                .expect("a write that the other nodes accept");
            if self.node(id).row["storage_full"] == true {
                return;
            }
            assert!(number < 200, "node {id} took 200 MiB");
        }
    }

    fn wait_until_full(&self, id: u64, full: bool) {
        wait_for(&format!("node {id} to report storage_full = {full}"), || {
            (self.node(id).row["storage_full"] == full).then_some(())
        });
    }

    fn log_of(&self, node: u64) -> String {
        fs::read_to_string(self.cluster.directory().join(format!("node-{node}.log"))).expect("the node's log")
    }
}

impl Drop for SmallDisks {
    fn drop(&mut self) {
        // `destroy` runs later, after the disks are unmounted, so stop the nodes first.
        let _ = self.cluster.command(["stop".into()]);
        for node in std::mem::take(&mut self.disks).into_keys() {
            // `destroy` does not follow links.
            let _ = fs::remove_file(self.cluster.directory().join(format!("node-{node}")));
        }
    }
}

fn content(seed: u64) -> Vec<u8> {
    // A byte depends only on the last 13 bits of its offset.
    const PERIOD: usize = 1 << 13;
    let period: Vec<u8> = (0..PERIOD as u64).map(|at| (at.wrapping_mul(seed * 2 + 7) >> 5) as u8).collect();
    period.repeat(MIB / PERIOD)
}

/// Write files of 1 MiB until one fails with ENOSPC. Returns how many succeeded.
fn write_until_full(directory: &Path, most: u64) -> u64 {
    for number in 0..most {
        match fs::write(directory.join(format!("file-{number}")), content(number)) {
            Ok(()) => {}
            Err(e) if e.kind() == ErrorKind::StorageFull => return number,
            Err(e) => panic!("file {number}: {e}"),
        }
    }
    panic!("{most} MiB were written without an error");
}

/// FAULTS 17 and 18: the disk of the leader is filled, then that of another node. The other three of five keep working.
/// The two nodes report their full disks, can be restarted, and catch up when there is space.
#[test]
fn full_disks_of_a_minority_cost_nothing_but_those_nodes() {
    let Some(setup) = SmallDisks::begin(5, [1, 2, 3, 4, 5], 640) else { return };
    let cluster = &setup.cluster;
    let first = cluster.wait_for_leader(None);
    let here = cluster.at(first).to_owned();
    fs::write(here.join("kept"), "before").expect("a write");
    fs::write(here.join("removed"), content(1)).expect("a write");
    setup.fill(first, &here);

    // Through the mount beside the full node, reads, deletes and writes succeed, because another node leads by then.
    assert_eq!(fs::read_to_string(here.join("kept")).expect("a read"), "before");
    fs::remove_file(here.join("removed")).expect("an unlink");
    File::options().write(true).open(here.join("kept")).and_then(|file| file.set_len(3)).expect("a truncation");
    let leader = wait_for("another node to lead", || cluster.leader().filter(|leader| *leader != first));
    fs::write(here.join("kept"), "after").expect("a write through the mount beside the full disk");
    assert!(setup.log_of(first).contains("storage full"));

    let second = (1..=5).find(|id| ![first, leader].contains(id)).expect("a follower");
    let third = (1..=5).find(|id| ![first, second].contains(id)).expect("a node with space");
    let full = [first, second];
    let pids = full.map(|id| setup.node(id).pid);
    setup.fill(second, cluster.at(third));
    for number in 0..240 {
        fs::write(cluster.at(third).join(format!("file-{number}")), content(number)).expect("a write with three disks");
    }
    full.iter().for_each(|id| assert!(setup.is_behind(*id, third), "node {id} stored 240 MiB on a full disk"));
    assert_eq!(full.map(|id| setup.node(id).pid), pids, "a node restarted");
    assert_eq!(fs::read_to_string(here.join("kept")).expect("a read"), "after");

    // One of them is restarted with its full disk and continues as before.
    cluster.kill(&[second]);
    cluster.restart(&[second]);
    setup.wait_until_full(second, true);
    assert!(setup.is_behind(second, third));

    full.iter().for_each(|id| setup.disk(*id).free_again());
    full.iter().for_each(|id| setup.wait_until_full(*id, false));
    cluster.expect_agreement();
    assert_eq!(setup.node(first).pid, pids[0], "a node restarted");
    assert_eq!(fs::read(here.join("file-239")).expect("a read"), content(239));
}

/// FAULTS 19: all three disks are filled. Writes fail, `df` shows no space, deletes succeed, and then there is space
/// again. The nodes can be restarted with full disks.
#[test]
fn a_full_cluster_refuses_what_grows_and_can_be_emptied() {
    let Some(setup) = SmallDisks::begin(3, [1, 2, 3], DISK_MIB) else { return };
    let cluster = &setup.cluster;
    let directory = cluster.at(1).join("files");
    fs::create_dir(&directory).expect("a directory");
    let available = |node| {
        let disk = statvfs(cluster.at(node)).expect("statvfs");
        disk.f_bavail * disk.f_frsize
    };
    let promised = available(1) >> 20;
    let pids = |setup: &SmallDisks| setup.cluster.status().into_iter().map(|node| node.pid).collect::<Vec<_>>();
    let before = pids(&setup);
    let written = write_until_full(&directory, 2 * DISK_MIB);
    println!("df promised {promised} MiB, {written} MiB were written");
    // Segments have headers and unused ends, and writes in progress count twice.
    assert!(written >= promised * 8 / 10, "df promised {promised} MiB, {written} were written");
    assert!(available(2) < 8 << 20, "{} bytes", available(2));
    // There is not enough space for 1 MiB, but possibly for smaller files.
    let small = |number: &u64| fs::write(directory.join(format!("small-{number}")), [7; 2000]);
    let error = (0..10_000).find_map(|number| small(&number).err()).expect("an error");
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    (1..=3).for_each(|id| setup.wait_until_full(id, true));
    // A refused write was itself in flight. Only with less than 1 MiB is every command refused, however small.
    wait_for("less than 1 MiB on all disks", || {
        fs::rename(directory.join("file-1"), directory.join("moved")).expect("a rename");
        fs::rename(directory.join("moved"), directory.join("file-1")).expect("a rename");
        (1..=3).all(|id| setup.node(id).row["free_bytes"].as_u64().expect("a number") < 1 << 20).then_some(())
    });

    let refused =
        |result: std::io::Result<()>| assert_eq!(result.expect_err("it grows").kind(), ErrorKind::StorageFull);
    refused(fs::create_dir(directory.join("another")));
    let mut half = File::options().append(true).open(directory.join("file-0")).expect("an open");
    refused(half.write_all(b"more"));
    fs::rename(directory.join("file-1"), directory.join("renamed")).expect("a rename");
    let dir = format!("--dir={}", cluster.directory().display());
    let write = cluster.keelfs(&["txn", &dir, "--rm=/files/file-2", "--write=/files/new=/etc/passwd"]);
    assert!(write.stderr.contains("no space left"), "{}", write.stderr);
    cluster.keelfs(&["txn", &dir, "--mv=/files/file-2=/files/two", "--mv=/files/two=/files/file-2"]).expect_success();
    cluster.keelfs(&["lock", &dir, "/files/file-2", "--", "true"]).expect_success();
    // Last, because the truncation frees some space.
    refused(fs::write(directory.join("file-0"), content(3)));

    // All nodes are restarted with full disks.
    setup.disks.values().for_each(Disk::fill);
    cluster.kill(&[1, 2, 3]);
    cluster.restart(&[1, 2, 3]);
    assert_eq!(fs::read(directory.join("file-2")).expect("a read"), content(2));
    refused(fs::write(directory.join("another"), "x"));
    setup.disks.values().for_each(Disk::free_again);

    fs::remove_file(directory.join("renamed")).expect("an unlink");
    for number in 2..written {
        fs::remove_file(directory.join(format!("file-{number}"))).expect("an unlink");
    }
    wait_for("space after deletes", || fs::write(directory.join("another"), content(9)).ok());
    // The current segment cannot be reclaimed.
    wait_for("the release of most of the space", || (available(1) >> 20 >= promised / 2).then_some(()));
    let again = write_until_full(&directory, 2 * DISK_MIB);
    assert!(again >= written / 2, "{again} MiB after {written}");
    fs::remove_dir_all(&directory).expect("rm -r on a full disk");
    wait_for("the release of the space on all nodes", || (available(3) >> 20 >= promised / 2).then_some(()));
    assert_eq!(pids(&setup).len(), before.len());
    cluster.expect_agreement();
}

#[test]
fn a_disk_that_fills_up_below_write_behind_loses_nothing() {
    let Some(setup) = SmallDisks::begin(1, [1], 2000) else { return };
    crate::cluster::write_behind::run(&setup.cluster, include_str!("full/write-behind.sh"));
}

#[test]
fn a_hung_leader_stays_if_its_successor_would_need_a_full_node() {
    let Some(setup) = SmallDisks::begin(3, [3], DISK_MIB) else { return };
    setup.fill(3, setup.cluster.at(1));
    let script = concat!(include_str!("slow/prelude.sh"), include_str!("full/hung-leader.sh"));
    crate::cluster::shell::script(&setup.cluster, script);
}

#[test]
fn a_recovery_names_the_files_without_data() {
    let Some(setup) = SmallDisks::begin(1, [1], DISK_MIB) else { return };
    crate::cluster::shell::script(&setup.cluster, include_str!("full/recovery.sh"));
}

/// Holds [S4].
#[test]
fn full_disks_cost_no_snapshot() {
    let Some(setup) = SmallDisks::begin(1, [1], DISK_MIB) else { return };
    crate::cluster::shell::script(&setup.cluster, include_str!("full/snapshots.sh"));
}

#[test]
fn a_full_cluster_continues_its_chain_of_nightly_backups() {
    let Some(setup) = SmallDisks::begin(1, [1], DISK_MIB) else { return };
    crate::cluster::shell::script(&setup.cluster, include_str!("full/nightly.sh"));
}

#[test]
fn a_disk_that_is_full_of_dead_data_frees_itself() {
    const KEPT: usize = 16 << 10;
    let Some(setup) = SmallDisks::begin(1, [1], DISK_MIB) else { return };
    let mount = setup.cluster.at(1);
    let files = write_until_full(mount, DISK_MIB);
    let path = |number| mount.join(format!("file-{number}"));
    for number in 0..files {
        File::options()
            .write(true)
            .open(path(number))
            .and_then(|file| file.set_len(KEPT as u64))
            .expect("a truncation");
    }
    wait_for("free space", || (setup.node(1).row["free_bytes"].as_u64() > Some(50 << 20)).then_some(()));
    for number in 0..files {
        assert!(fs::read(path(number)).expect("a file") == content(number)[..KEPT], "file {number}");
    }
}
