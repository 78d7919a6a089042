//! Files and directories that are in use after their names were removed.

use crate::common::kernel::REMOVED_INODES;
use crate::common::{skip, wait_for};
use crate::fixture::{Fixture, assert_same, content, pattern};
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::{Command, Stdio};

/// Holds [V2].
pub fn an_unlinked_open_file_works_on_both_sides(fixture: &Fixture) {
    let expected = pattern(300_000, 1);
    let (one, other) = fixture.open_on_both("doomed", &expected);
    fs::remove_file(fixture.here.join("doomed")).expect("an unlink");
    assert!(!fixture.there.join("doomed").exists());
    for (side, file) in [("here", &one), ("there", &other)] {
        assert_eq!(file.metadata().expect("its attributes").nlink(), 0, "links, {side}");
        assert_same(&content(file), &expected, side);
    }
    other.write_all_at(b"changed", 100_000).expect("a write to an unlinked file");
    let mut seen = [0; 7];
    one.read_exact_at(&mut seen, 100_000).expect("a read from an unlinked file");
    assert_eq!(&seen, b"changed");
    one.set_len(10).expect("a truncation of an unlinked file");
    other.set_len(4096).expect("an extension of an unlinked file");
    let mut grown = expected[..10].to_vec();
    grown.resize(4096, 0);
    assert_same(&content(&one), &grown, "truncated and extended");
    drop(one);
    assert_same(&content(&other), &grown, "after the other side's close");
}

pub fn a_replaced_file_works_while_it_is_open(fixture: &Fixture) {
    let (here, there) = fixture.both("current");
    fs::write(&here, "old").expect("a write");
    let old = File::open(&there).expect("an open");
    fs::write(fixture.here.join("next"), "the new one").expect("a write");
    fs::rename(fixture.here.join("next"), &here).expect("a rename");
    assert_eq!(content(&old), b"old");
    assert_eq!(old.metadata().expect("its attributes").nlink(), 0);
    assert_eq!(fs::read(&there).expect("a read"), b"the new one");
}

/// There is no `.nfs…` or `.fuse_hidden…`: the directory is empty and can be removed.
pub fn an_unlinked_open_file_leaves_no_hidden_name(fixture: &Fixture) {
    let (here, there) = fixture.both("directory");
    fs::create_dir(&here).expect("a directory");
    let (one, other) = fixture.open_on_both("directory/.hidden", b"here");
    assert_eq!(names(&there), [".hidden"]);
    fs::remove_file(there.join(".hidden")).expect("an unlink");
    assert!(names(&here).is_empty(), "{:?}", names(&here));
    fs::remove_dir(&here).expect("the directory is empty");
    assert_eq!(content(&one), b"here");
    assert_eq!(content(&other), b"here");
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("a directory");
    entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()).collect()
}

pub fn nothing_can_be_created_in_a_removed_directory(fixture: &Fixture) {
    let (here, there) = fixture.both("directory");
    fs::create_dir(&here).expect("a directory");
    let open = File::open(&there).expect("an open directory");
    fs::remove_dir(&here).expect("rmdir");
    let create = OFlags::CREATE | OFlags::WRONLY;
    let made = rustix::fs::openat(&open, "file", create, Mode::from_raw_mode(0o644));
    assert_eq!(made.err(), Some(Errno::NOENT), "a file in it");
    let made = rustix::fs::mkdirat(&open, "below", Mode::from_raw_mode(0o755));
    assert_eq!(made.err(), Some(Errno::NOENT), "a directory in it");
    let seen = rustix::fs::statat(&open, "file", AtFlags::empty());
    assert_eq!(seen.err(), Some(Errno::NOENT), "a name in it");
    assert_eq!(open.metadata().expect("its attributes").nlink(), 0);
}

/// If the directory was removed on another mount, `getcwd` may still return the old path from the kernel's cache.
/// Holds [V4].
pub fn a_process_can_use_a_removed_working_directory(fixture: &Fixture) {
    let (here, there) = fixture.both("directory");
    fs::create_dir(&here).expect("a directory");
    let script = include_str!("removed-directory.sh");
    let mut shell = Command::new("sh");
    shell.env("SAME_MOUNT", if fixture.is_alone() { "yes" } else { "" });
    if let Some(reason) = fixture.lacks(REMOVED_INODES).filter(|_| !fixture.is_alone()) {
        skip(&reason);
        shell.env("MAY_BE_STALE", "yes");
    }
    shell.args(["-c", script]).current_dir(&there).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut shell = shell.spawn().expect("a shell");
    let mut ready = [0; 6];
    std::io::Read::read_exact(shell.stdout.as_mut().expect("its output"), &mut ready).expect("its first line");
    fs::remove_dir(&here).expect("rmdir");
    shell.stdin.as_mut().expect("its input").write_all(b"removed\n").expect("a line");
    let status = shell.wait().expect("its end");
    assert_eq!(status.code(), Some(0), "2: ls fails; 3: it lists names; 4: a file was created; 5: it has a path");
}

/// Holds [V3].
pub fn the_last_close_frees_the_inode(fixture: &Fixture) {
    let (one, other) = fixture.open_on_both("large", &[]);
    one.write_all_at(&pattern(1 << 20, 3), 0).expect("a write");
    let inode = one.metadata().expect("its attributes").ino();
    let before = inodes_used(&fixture.here);
    fs::remove_file(fixture.there.join("large")).expect("an unlink");
    drop(one);
    assert_eq!(other.metadata().expect("its attributes").ino(), inode);
    drop(other);
    // On a local file system other programs may create files, so one comparison may fail.
    wait_for("fewer inodes than before the last close", || (inodes_used(&fixture.here) < before).then_some(()));
}

fn inodes_used(path: &Path) -> u64 {
    let counts = rustix::fs::statvfs(path).expect("statfs");
    counts.f_files - counts.f_ffree
}
