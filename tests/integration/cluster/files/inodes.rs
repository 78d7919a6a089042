//! Inodes that the kernel of a mount still uses after their names were removed, and the capabilities of writers.

use crate::common::kernel::{self, REMOVED_INODES, SHARED_MAPPINGS};
use crate::common::{Cluster, skip, system, wait_for};
use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};
use std::fs::{self, File, OpenOptions};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use system::Map;

/// An environment variable with the file for [`write_mapping_on_input`].
const STORES_IN: &str = "KEELFS_TEST_STORES_IN";

fn inodes_used(mount: &Path) -> u64 {
    let counts = rustix::fs::statvfs(mount).expect("statfs");
    counts.f_files - counts.f_ffree
}

/// A descriptor that does not open the file. It keeps the inode like a working directory or the source of a bind mount.
fn look_at(path: &Path) -> (OwnedFd, PathBuf) {
    let held = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).expect("a descriptor");
    let again = format!("/proc/self/fd/{}", held.as_raw_fd()).into();
    (held, again)
}

/// Names are removed on the same mount and on another one. Inodes in use stay; inodes that are only cached are deleted.
/// Holds [V3], [V4].
#[test]
fn inodes_in_use_stay_after_their_names_are_removed() {
    let cluster = Cluster::start(3, [1, 2]);
    let here = cluster.at(1);
    let before = inodes_used(here);
    let remove_through = |side: &Path| {
        fs::write(side.join("file"), "old").expect("a write");
        fs::create_dir(side.join("directory")).expect("a directory");
        fs::write(side.join("directory/moved"), "").expect("a write");
        fs::write(side.join("cached"), "").expect("a write");
        let (file, old) = look_at(&here.join("file"));
        let (directory, removed) = look_at(&here.join("directory"));
        let listed: Vec<_> =
            fs::read_dir(here).expect("a listing").map(|entry| entry.unwrap().metadata().unwrap()).collect();
        assert_eq!(listed.len(), 3);
        // These lookups keep the directory in the kernel's cache.
        assert!(here.join("directory/moved").exists() && !here.join("directory/missing").exists());

        fs::write(side.join("next"), "new").expect("a write");
        fs::rename(side.join("next"), side.join("file")).expect("a replacement");
        fs::rename(side.join("directory/moved"), side.join("moved")).expect("a rename");
        fs::remove_dir(side.join("directory")).expect("rmdir");
        fs::remove_file(side.join("cached")).expect("an unlink");
        // By then every mount has reported which of the three inodes it uses.
        wait_for("the deletion of the inode that is only cached", || (inodes_used(here) == before + 4).then_some(()));
        assert_eq!(fs::read_to_string(&old).expect("a read"), "old");
        assert_eq!(fs::read_to_string(here.join("file")).expect("a read"), "new");
        assert_eq!(fs::metadata(&removed).expect("its attributes").nlink(), 0);
        assert_eq!(fs::read_dir(&removed).expect("a listing").count(), 0);
        assert!(File::create(removed.join("in it")).is_err(), "a file was created in a removed directory");

        drop((file, directory));
        wait_for("the deletion of the inodes after their last use", || (inodes_used(here) == before + 2).then_some(()));
        fs::remove_file(side.join("file")).expect("an unlink");
        fs::remove_file(side.join("moved")).expect("an unlink");
        wait_for("the release of the space", || (inodes_used(here) == before).then_some(()));
    };
    remove_through(here);
    kernel::with(REMOVED_INODES, || remove_through(cluster.at(2)));
    cluster.expect_agreement();
}

/// Not a test, but a process for the test below. A separate process is needed, because one that waits for a page cannot
/// start others.
#[test]
#[ignore = "started by another test"]
fn write_mapping_on_input() {
    let Some(path) = std::env::var_os(STORES_IN) else { return };
    let file = OpenOptions::new().read(true).write(true).open(path).expect("an open");
    let map = Map::shared(&file, 4096);
    map.write(0, b"1");
    map.sync();
    std::io::stdin().read_line(&mut String::new()).expect("the end of the input");
    map.write(0, b"2");
    map.sync();
}

/// Two of three nodes are killed. A page that is written back waits longer than ordinary writes do.
/// Holds [D3].
#[test]
fn writes_through_a_mapping_wait_for_a_majority() {
    crate::common::needs_mounts();
    if let Some(reason) = SHARED_MAPPINGS.reason_to_skip() {
        return skip(&reason);
    }
    let cluster = Cluster::start(3, []);
    let (node, point, log) = (cluster.address(1), cluster.outside("impatient"), cluster.outside("mount.log"));
    fs::create_dir(&point).expect("a mount point");
    let [at, log] = [&point, &log].map(|path| path.to_str().expect("a path of text"));
    cluster
        .keelfs(&["mount", &node, at, "-o", "soft,timeout=5s,nosharecache", "--background", "--log", log])
        .expect_success();
    let (mapped, other) = (point.join("mapped"), File::create(point.join("other")).expect("a new file"));
    fs::write(&mapped, [0; 4096]).expect("a write");
    let mut storing = Command::new(std::env::current_exe().expect("this program"))
        .args(["--exact", "cluster::files::inodes::write_mapping_on_input", "--ignored"])
        .env(STORES_IN, &mapped)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("a process");
    wait_for("the first store", || (fs::read(&mapped).expect("a read")[0] == b'1').then_some(()));
    cluster.kill(&[2, 3]);
    drop(storing.stdin.take());
    // Each fails after the mount's timeout. The page is being written since before the second one.
    (0..2).for_each(|_| assert!(other.write_all_at(b"x", 0).is_err(), "a write without a majority"));
    let ended = storing.try_wait().expect("its status");
    cluster.restart(&[2, 3]);
    assert_eq!(ended, None, "the sync ended without a majority");
    assert!(storing.wait().expect("its end").success(), "the write through the mapping is lost");
    assert_eq!(fs::read(&mapped).expect("a read")[0], b'2');
    drop(other);
    cluster.keelfs(&["umount", at]).expect_success();
}

/// A process without the capability CAP_FSETID loses the setuid bit of files that it changes, even if it is root.
/// Holds [N4].
#[test]
fn changes_by_root_without_cap_fsetid_clear_the_setuid_bit() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can drop a capability");
    }
    let cluster = Cluster::start(1, [1]);
    let path = cluster.at(1).join("program");
    fs::write(&path, "content").expect("a write");
    let file = OpenOptions::new().write(true).open(&path).expect("an open");
    let changes: [(&str, &(dyn Fn() + Sync)); 3] = [
        ("a write", &|| file.write_all_at(b"x", 0).expect("a write")),
        ("a truncation", &|| file.set_len(5).expect("a truncation")),
        ("an allocation", &|| fallocate(&file, FallocateFlags::KEEP_SIZE, 0, 9).expect("an allocation")),
    ];
    for (what, change) in changes {
        for is_capable in [true, false] {
            fs::set_permissions(&path, PermissionsExt::from_mode(0o4755)).expect("chmod");
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let mut sets = capabilities(None).expect("this thread's capabilities");
                    sets.effective.set(CapabilitySet::FSETID, is_capable);
                    set_capabilities(None, sets).expect("fewer capabilities");
                    change();
                });
            });
            let left = fs::metadata(&path).expect("a stat").mode() & 0o7777;
            assert_eq!(left, if is_capable { 0o4755 } else { 0o755 }, "{what}, capable: {is_capable}");
        }
    }
}
