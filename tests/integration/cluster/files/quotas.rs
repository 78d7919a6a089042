//! Quotas on real mounts.

use crate::common::kernel::{self, SHARED_MAPPINGS};
use crate::common::process::{Finished, run};
use crate::common::xattr::{self, errno};
use crate::common::{Cluster, PATIENCE, lacks, wait_for};
use rustix::io::Errno;
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

const MIB: u64 = 1 << 20;

/// [N12]
#[test]
fn a_quota_holds_on_all_mounts() {
    if lacks("root") {
        return;
    }
    let cluster = Cluster::start(3, [1, 2]);
    let (here, there) = (cluster.at(1).join("team"), cluster.at(2).join("team"));
    fs::create_dir(&here).expect("a directory");
    // A new cluster begins with the oldest format, and raises it once all nodes respond.
    wait_for("nodes that know quotas", || match xattr::set(&here, "quota", "4M files=5") {
        Err(Errno::OPNOTSUPP) => None,
        set => {
            set.expect("a quota");
            Some(())
        }
    });
    assert_eq!(xattr::get(&there, "quota"), Ok("4194304 files=5".into()));

    // Full through one mount, and so through the other.
    fs::write(here.join("a"), vec![1; 3 << 20]).expect("space for 3 MiB");
    let refused = fs::write(there.join("b"), vec![1; 2 << 20]).map_err(errno);
    assert_eq!(refused, Err(Errno::DQUOT));
    fs::write(there.join("b"), vec![2; 1 << 20]).expect("the last MiB");
    let space = rustix::fs::statvfs(there.as_path()).expect("the space");
    assert_eq!((space.f_blocks * space.f_frsize, space.f_bavail, space.f_files, space.f_ffree), (4 * MIB, 0, 5, 3));
    let whole = rustix::fs::statvfs(cluster.at(2)).expect("the space");
    assert!(whole.f_bavail > 0 && whole.f_blocks > space.f_blocks, "outside, the disks limit");

    // What does not fit stays where it is.
    fs::write(cluster.at(2).join("c"), "x").expect("a write outside");
    let moved = command("mv", &[&cluster.at(2).join("c"), &there]);
    assert!(!moved.succeeded() && moved.stderr.contains("quota exceeded"), "{}", moved.stderr);
    assert_eq!(fs::read_to_string(cluster.at(1).join("c")).expect("the file"), "x");

    // In a full directory, overwriting and deleting work, and free space.
    fs::OpenOptions::new()
        .write(true)
        .open(there.join("b"))
        .and_then(|mut b| b.write_all(b"new"))
        .expect("no more data");
    fs::remove_file(there.join("a")).expect("a removal");
    command("mv", &[&cluster.at(2).join("c"), &there]).expect_success();

    let listed = cluster.keelfs(&["quota", "/team", "--json", "--node", &cluster.address(3)]).expect_success();
    let listed: Value = serde_json::from_str(&listed.stdout).expect("JSON");
    let ino = listed[0]["ino"].clone();
    let expected = json!({
        "path": "/team", "ino": ino, "bytes": MIB + 1, "bytes_max": 4 * MIB, "files": 2, "files_max": 5,
    });
    assert_eq!(listed, json!([expected]));

    // Not even the owner of the directory may change its quota.
    std::os::unix::fs::chown(&here, Some(1000), Some(1000)).expect("another owner");
    let mut user = Command::new("setpriv");
    user.args([
        "--reuid=1000",
        "--regid=1000",
        "--clear-groups",
        "setfattr",
        "-n",
        "user.keelfs.quota",
        "-v",
        "1T",
        ".",
    ]);
    let refused = run(user.current_dir(&there), None, PATIENCE);
    assert!(refused.stderr.contains("not permitted"), "{}", refused.stderr);

    kernel::with(SHARED_MAPPINGS, || lost_stores_are_logged(&cluster, "team/mapped"));

    xattr::remove(&there, "quota").expect("a removal");
    fs::write(here.join("big"), vec![1; 5 << 20]).expect("no limit any more");
    cluster.expect_agreement();
}

/// A hole needs no space, but a store in it does. Holds [D5].
fn lost_stores_are_logged(cluster: &Cluster, name: &str) {
    let (file, length) = (fs::File::create_new(cluster.at(2).join(name)).expect("a file"), 8 * MIB as usize);
    file.set_len(length as u64).expect("a hole");
    let (access, number) = (libc::PROT_READ | libc::PROT_WRITE, file.metadata().expect("its number").ino());
    // SAFETY: the whole file is mapped, used within, and unmapped.
    unsafe {
        let start = libc::mmap(std::ptr::null_mut(), length, access, libc::MAP_SHARED, file.as_raw_fd(), 0);
        assert_ne!(start, libc::MAP_FAILED, "a shared mapping");
        start.cast::<u8>().write_bytes(1, length);
        assert_ne!(libc::msync(start, length, libc::MS_SYNC), 0);
        let allocated = file.metadata().expect("its attributes").blocks() as usize * 512;
        let shown = std::slice::from_raw_parts(start.cast::<u8>(), length).to_vec();
        let stored = fs::read(cluster.at(1).join(name)).expect("a read on the other mount");
        assert!(shown == stored, "the mapping differs from the file");
        // An early write-back can allocate a page that still has zeros, and the quota can refuse the next write-back.
        let ones = shown.iter().filter(|byte| **byte == 1).count();
        assert!(ones <= allocated, "the mapping shows lost stores: {ones} bytes, but {allocated} are allocated");
        libc::munmap(start, length);
    }
    let expected = format!("stores through a mapping of inode {number} are lost: Disk quota exceeded");
    wait_for("a warning", || {
        let files = fs::read_dir(cluster.directory()).expect("the logs").flatten();
        files.filter_map(|log| fs::read_to_string(log.path()).ok()).find(|log| log.contains(&expected))
    });
}

fn command(program: &str, paths: &[&std::path::Path]) -> Finished {
    run(Command::new(program).args(paths).env("LC_ALL", "C"), None, PATIENCE)
}
