//! The [replay process](super): it executes the system calls that the mount sends it, so that the kernel raises events.
//!
//! It is a separate process without the FUSE device, because a thread that waits for its own mount could never be
//! killed. The mount answers its calls without changing anything, but on any other file system they would be real. So
//! each call begins with a lookup that only its mount answers in a certain way, and no path may leave that mount.
//! Nothing stays open between calls, so that the mount can end.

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

/// The mount answers a lookup of this name by its replay process with this error, which no other lookup has.
pub const PROBE: &str = ".keelfs-replay";
pub const PROBE_ERROR: i32 = libc::EDOM;
/// The result of a call if the directory is not that mount, or the mount cannot see the id of this process.
pub const NOT_THE_MOUNT: i32 = libc::ENODEV;

const WITHIN_THE_MOUNT: ResolveFlags =
    ResolveFlags::BENEATH.union(ResolveFlags::NO_XDEV).union(ResolveFlags::NO_SYMLINKS);
const ONLY_PATH: OFlags = OFlags::PATH.union(OFlags::CLOEXEC).union(OFlags::NOFOLLOW);

/// A name in a directory. Paths begin at the root of the mount, with a dot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct At {
    pub directory: Vec<u8>,
    pub name: Vec<u8>,
}

/// A call that the mount asks for. The variants with one field have a path.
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
    /// Raises nothing, and gives the kernel the present inode of a name.
    Look(Vec<u8>),
}

impl At {
    pub fn path(&self) -> Vec<u8> {
        [&self.directory, &b"/"[..], &self.name].concat()
    }
}

/// Execute the calls on standard input, one line of JSON each, and print the error number of each, or 0.
pub fn replay_orders(mount_point: &Path) -> std::io::Result<()> {
    for line in stdin().lock().lines() {
        let result = execute(mount_point, &serde_json::from_str(&line?)?);
        writeln!(stdout(), "{}", result.err().map_or(0, Errno::raw_os_error))?;
    }
    Ok(())
}

fn execute(mount_point: &Path, call: &Syscall) -> Result<()> {
    let root = open(mount_point, ONLY_PATH, Mode::empty()).or(Err(Errno::from_raw_os_error(NOT_THE_MOUNT)))?;
    match execute_in(&root, call) {
        // A read-only mount with `notify` has a writable file system.
        Err(Errno::ROFS) => {
            let writable = writable_copy(&root).or(Err(Errno::ROFS))?;
            execute_in(&writable, call)
        }
        result => result,
    }
}

fn execute_in(root: &OwnedFd, call: &Syscall) -> Result<()> {
    let reach = |path: &[u8], flags| openat2(root, path, flags, Mode::empty(), WITHIN_THE_MOUNT);
    // Make sure that this is the mount, and that it recognizes this process.
    match reach(PROBE.as_bytes(), ONLY_PATH) {
        Err(error) if error.raw_os_error() == PROBE_ERROR => {}
        // Before the lookup, the kernel may need the attributes of the root from the cluster.
        Err(Errno::TIMEDOUT) => return Err(Errno::TIMEDOUT),
        _ => return Err(Errno::from_raw_os_error(NOT_THE_MOUNT)),
    }

    let directory = |at: &At| reach(&at.directory, ONLY_PATH | OFlags::DIRECTORY);
    let set_times = |path, access| {
        let last_access = Timespec { tv_sec: 0, tv_nsec: access };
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

/// A writable copy of a read-only mount. Only this process has the copy.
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
