//! The kernel caches attributes and busy names, and still never shows what was there before a completed change.

use super::{Mounted, open};
use crate::common::PATIENCE;
use keelfs_fuse::Mount;
use rustix::fs::XattrFlags;
use rustix::mount::{MountFlags, UnmountFlags};
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Holds [V1].
pub fn all(mounted: &Mounted) {
    cached_attributes_need_no_requests(&mounted.mounts[1]);
    a_busy_directory_needs_no_lookups_until_it_moves(mounted);
    attributes_change_with_names(mounted);
    an_expired_name_is_gone(mounted);
    names_in_use_change_too(mounted);
    a_name_changes_while_it_is_looked_up(mounted);
    other_names_stay_as_they_are(mounted);
}

/// A new directory, on both mounts.
fn directory(mounted: &Mounted, name: &str) -> (PathBuf, PathBuf) {
    fs::create_dir(mounted.a.join(name)).expect("a directory");
    mounted.both(name)
}

fn inode(path: impl AsRef<Path>) -> Option<u64> {
    fs::metadata(path).ok().map(|found| found.ino())
}

fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !is_done() {
        assert!(Instant::now() < end, "never happened: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn a_busy_directory_needs_no_lookups_until_it_moves(mounted: &Mounted) {
    let activity = mounted.mounts[1].activity();
    let lookups = || activity.requests().find(|(name, _)| *name == "lookup").map(|(_, lookups)| lookups.count);
    for round in 0..5 {
        // A new parent, because the mount caches no names in a directory in which a change has just waited.
        directory(mounted, &format!("busy-{round}"));
        let (here, there) = directory(mounted, &format!("busy-{round}/inner"));
        wait_until("a path without a lookup", || {
            (0..10).any(|_| {
                let before = lookups();
                inode(&there).is_some() && lookups() == before
            })
        });
        fs::rename(&here, here.with_extension("moved")).expect("a rename");
        assert_eq!(inode(there), None);
    }
}

/// These commands contain only a name, and change the inode behind it.
fn attributes_change_with_names(mounted: &Mounted) {
    let (here, there) = mounted.both("named");
    fs::write(&here, "old").expect("a file");
    let file = File::open(there).expect("an open file");
    let seen = || file.metadata().map(|found| (found.size(), found.nlink())).expect("its attributes");
    assert_eq!(seen(), (3, 1));
    let words = ["write", "/named", "--node", &mounted.address.to_string()];
    assert!(Command::new(env!("CARGO_BIN_EXE_keelfs")).args(words).output().expect("keelfs").status.success());
    assert_eq!(seen(), (0, 1));
    fs::remove_file(here).expect("an unlink");
    assert_eq!(seen(), (0, 0));

    let links = || fs::metadata(&mounted.b).expect("the root").nlink();
    let before = links();
    directory(mounted, "below-the-root");
    assert_eq!(links(), before + 1);
}

fn an_expired_name_is_gone(mounted: &Mounted) {
    let (here, there) = directory(mounted, "expiring");
    rustix::fs::fsetxattr(open(&here.join("file")), "user.keelfs.ttl", b"1s", XattrFlags::empty()).expect("an expiry");
    wait_until("the expiry", || {
        inode(there.join("file"));
        fs::read_dir(&here).expect("a listing").count() == 0
    });
    assert_eq!(inode(there.join("file")), None);
}

/// The kernel keeps the name of an open file, and of the directories above it.
fn names_in_use_change_too(mounted: &Mounted) {
    let (here, there) = directory(mounted, "in-use");
    fs::create_dir_all(here.join("from/used")).expect("a directory");
    fs::create_dir(here.join("to")).expect("a directory");
    fs::write(here.join("from/used/file"), "").expect("a file");
    let _open = File::open(there.join("from/used/file")).expect("an open file");
    fs::remove_file(here.join("from/used/file")).expect("an unlink");
    assert_eq!(inode(there.join("from/used/file")), None);
    // The kernel moves its name without a lookup of the new one.
    fs::rename(there.join("from/used"), there.join("to/used")).expect("a rename");
    fs::rename(here.join("to/used"), here.join("to/other")).expect("a rename");
    assert_eq!(inode(there.join("to/used")), None);
}

/// Replies with the old inode are in flight during each change.
fn a_name_changes_while_it_is_looked_up(mounted: &Mounted) {
    let ((here, there), is_done) = (directory(mounted, "racing"), AtomicBool::new(false));
    let is_stale = |_: &u32| {
        let new = open(&here.join("next")).metadata().expect("its attributes").ino();
        fs::rename(here.join("next"), here.join("file")).expect("a rename");
        inode(there.join("file")) != Some(new)
    };
    let stale = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                fs::read_dir(&there).expect("a listing").count();
                inode(there.join("file"));
            }
        });
        let stale = scope.spawn(|| (0..100).find(is_stale)).join();
        is_done.store(true, Ordering::Relaxed);
        stale.expect("all rounds")
    });
    assert_eq!(stale, None, "the first round with the old file");
}

/// An open file keeps its path, and a file system that is mounted below stays mounted. Holds [V12].
fn other_names_stay_as_they_are(mounted: &Mounted) {
    let (here, there) = directory(mounted, "others");
    let (inner, is_root) = (there.join("inner"), rustix::process::geteuid().is_root());
    fs::create_dir(&inner).expect("a directory");
    if is_root {
        rustix::mount::mount("tmpfs", &inner, "tmpfs", MountFlags::empty(), None).expect("a mount");
    }
    let file = open(&inner.join("file"));
    fs::write(here.join("passing"), "").expect("a file");
    assert!(there.join("passing").exists());
    fs::remove_file(here.join("passing")).expect("an unlink");
    assert!(inner.join("file").exists());
    assert_eq!(fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok(), Some(inner.join("file")));
    if is_root {
        rustix::mount::unmount(&inner, UnmountFlags::DETACH).expect("an unmount");
    }
}

/// Otherwise the other tests would show nothing.
pub fn cached_attributes_need_no_requests(mount: &Mount) {
    let requests = || mount.activity().requests().map(|(_, requests)| requests.count).sum::<u64>();
    wait_until("a stat without a request", || {
        let before = requests();
        inode(mount.path()).is_some() && requests() == before
    });
}
