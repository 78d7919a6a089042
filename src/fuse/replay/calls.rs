//! The code of the [replay process](super).
//!
//! The calls need a separate process, which does not have the FUSE device open. If the mount was killed during a call
//! of one of its own threads, it could never exit: the thread would wait until the device is closed, and the device
//! would stay open until the thread has ended.
//!
//! On any other file system, a call would make a real change. So the path of a call may not leave the mount, and before
//! each call, a *probe* checks that the mount is still there. The probe looks up [`PROBE`], which only the mount that
//! has started the process answers with [`PROBE_ERROR`].
//!
//! The process keeps nothing open between calls, because that would prevent an unmount.

use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, ResolveFlags, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, mkdirat, mknodat, open,
    openat2, renameat, unlinkat, utimensat,
};
use rustix::io::{Errno, Result};
use rustix::mount::{OpenTreeFlags, open_tree};
use serde::{Deserialize, Serialize};
use std::io::{BufRead, Write, stdin, stdout};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

pub const PROBE: &str = ".keelfs-replay";
/// No other lookup fails with this error.
pub const PROBE_ERROR: i32 = libc::EDOM;
/// The result of a call whose probe has failed. Either the mount is no longer at the mount point, or the kernel's
/// requests do not show it the id of this process.
pub const NOT_THE_MOUNT: i32 = libc::ENODEV;

const WITHIN_THE_MOUNT: ResolveFlags =
    ResolveFlags::BENEATH.union(ResolveFlags::NO_XDEV).union(ResolveFlags::NO_SYMLINKS);
/// The flags to find an inode without opening it, which raises no event.
const ONLY_PATH: OFlags = OFlags::PATH.union(OFlags::CLOEXEC).union(OFlags::NOFOLLOW);

/// The path of the directory is relative to the root of the mount, such as `./d`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct At {
    pub directory: Vec<u8>,
    pub name: Vec<u8>,
}

/// A call that the mount asks for. The bytes in the last four variants are a path, such as `./d/a`.
#[derive(Debug, Serialize, Deserialize)]
pub enum Syscall {
    Create {
        at: At,
        is_directory: bool,
    },
    Remove {
        at: At,
        is_directory: bool,
    },
    Rename {
        from: At,
        to: At,
    },
    /// Raises `IN_MODIFY`.
    Modify(Vec<u8>),
    /// Raises `IN_ATTRIB`.
    Touch(Vec<u8>),
    /// Raises `IN_OPEN` and `IN_CLOSE_WRITE`.
    Close(Vec<u8>),
    /// Only looks up the path. That raises no event, but puts the present inode of the name into the kernel's cache.
    Look(Vec<u8>),
}

impl At {
    pub fn path(&self) -> Vec<u8> {
        [&self.directory, &b"/"[..], &self.name].concat()
    }
}

/// The main loop of the replay process. It reads calls from standard input, one line of JSON each. For each call it
/// prints the error number, or 0 for a success.
pub fn replay_orders(mount_point: &Path) -> std::io::Result<()> {
    for line in stdin().lock().lines() {
        let call: Syscall = serde_json::from_str(&line?)?;
        let errno = match execute(mount_point, &call) {
            Ok(()) => 0,
            Err(error) => error.raw_os_error(),
        };
        writeln!(stdout(), "{errno}")?;
    }
    Ok(())
}

fn execute(mount_point: &Path, call: &Syscall) -> Result<()> {
    let root = open(mount_point, ONLY_PATH, Mode::empty()).or(Err(Errno::from_raw_os_error(NOT_THE_MOUNT)))?;
    match execute_in(&root, call) {
        // With the option `notify`, only the mount is read-only, and not the file system behind it.
        Err(Errno::ROFS) => {
            let writable = writable_copy(&root).or(Err(Errno::ROFS))?;
            execute_in(&writable, call)
        }
        result => result,
    }
}

fn open_within(root: &OwnedFd, path: &[u8], flags: OFlags) -> Result<OwnedFd> {
    openat2(root, path, flags, Mode::empty(), WITHIN_THE_MOUNT)
}

fn probe(root: &OwnedFd) -> Result<()> {
    match open_within(root, PROBE.as_bytes(), ONLY_PATH) {
        Err(error) if error.raw_os_error() == PROBE_ERROR => Ok(()),
        // Before the lookup, the kernel may ask for the attributes of the root, which need the cluster. So a timeout
        // does not show that this is another file system.
        Err(Errno::TIMEDOUT) => Err(Errno::TIMEDOUT),
        _ => Err(Errno::from_raw_os_error(NOT_THE_MOUNT)),
    }
}

fn execute_in(root: &OwnedFd, call: &Syscall) -> Result<()> {
    probe(root)?;

    let reach = |path: &[u8], flags| open_within(root, path, flags);
    let directory = |at: &At| reach(&at.directory, ONLY_PATH | OFlags::DIRECTORY);
    // The kernel raises `IN_MODIFY` if a call sets only the modification time, and `IN_ATTRIB` if it sets both times.
    let set_times = |path, access_time| {
        let last_access = Timespec { tv_sec: 0, tv_nsec: access_time };
        let last_modification = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        utimensat(reach(path, ONLY_PATH)?, "", &Timestamps { last_access, last_modification }, AtFlags::EMPTY_PATH)
    };
    match call {
        Syscall::Create { at, is_directory: true } => mkdirat(directory(at)?, &at.name[..], Mode::empty()),
        Syscall::Create { at, .. } => mknodat(directory(at)?, &at.name[..], FileType::RegularFile, Mode::empty(), 0),
        Syscall::Remove { at, is_directory: true } => unlinkat(directory(at)?, &at.name[..], AtFlags::REMOVEDIR),
        Syscall::Remove { at, .. } => unlinkat(directory(at)?, &at.name[..], AtFlags::empty()),
        Syscall::Rename { from, to } => renameat(directory(from)?, &from.name[..], directory(to)?, &to.name[..]),
        Syscall::Modify(path) => set_times(path, UTIME_OMIT),
        Syscall::Touch(path) => set_times(path, UTIME_NOW),
        Syscall::Close(path) => reach(path, OFlags::WRONLY | OFlags::CLOEXEC | OFlags::NONBLOCK).map(drop),
        Syscall::Look(path) => reach(path, ONLY_PATH).map(drop),
    }
}

/// Only this process has the copy.
fn writable_copy(root: &OwnedFd) -> Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
    let copy = open_tree(root, "", flags)?;
    // `struct mount_attr`: the flags to set, those to clear, the propagation, and a user namespace.
    let change: [u64; 4] = [0, libc::MOUNT_ATTR_RDONLY, 0, 0];
    // SAFETY: the pointers are valid, and the size is that of the structure.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            copy.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            &change,
            size_of_val(&change),
        )
    };
    if result == 0 { Ok(copy) } else { Err(Errno::ROFS) }
}
