//! Lowers the kernel's size of a file, and learns whether that has worked.
//!
//! Only a reply can lower the size in the kernel's copy, and the kernel may [discard](super::inode) that reply:
//!
//! 1. Another mount truncates a file from 200 to 100 bytes.
//! 2. A program here calls `lseek(SEEK_END)`. The kernel requests the attributes, and the mount replies with 100.
//! 3. Another thread first processes an older reply with 200, so the kernel discards the reply with 100.
//! 4. `lseek` takes the size from the copy, and returns 200.
//!
//! So in step 2 the mount holds the program's reply back, and one of its own threads, the *refresher*, first corrects
//! the copy. In such a *refresh*, one `statx` forces the kernel to ask the mount, and a second one returns the copy. If
//! that still has 200, the refresher tries again. Once the copy has 100, the kernel discards the replies to all earlier
//! requests.
//!
//! The refresher opens the file through a descriptor of the program, in `/proc`. Resolving the file's path would take
//! the locks of directories, and a thread that waits for a reply may hold those.

use keelfs_base::proc;
use keelfs_fs::Ino;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, Statx, StatxFlags};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// Each reply that another thread processes meanwhile can make one try fail.
const TRIES: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
struct FileId {
    device: (u32, u32),
    ino: u64,
}

/// The descriptors that a waiting caller has of one file.
pub struct FileDescriptors {
    id: FileId,
    /// Their paths in `/proc`. The thread's system call uses one of them, but the mount does not know which. Other
    /// threads of the program may close the rest meanwhile.
    descriptors: Vec<PathBuf>,
}

struct RefreshRequest {
    file: FileDescriptors,
    done: Sender<bool>,
}

enum Try {
    Accepted,
    Discarded,
    StatxFailed,
}

/// The handle of the refresher's thread, which ends when this is dropped.
pub struct Refresher {
    device: (u32, u32),
    /// The mount recognizes the refresher's requests by this id.
    pub tid: u32,
    requests: Sender<RefreshRequest>,
}

impl Refresher {
    /// `device`: the major and minor device number of the mount.
    pub fn start(device: (u32, u32)) -> std::io::Result<Refresher> {
        let (requests, received_requests) = channel();
        let (started, start_result) = channel();
        std::thread::Builder::new().name("refresher".into()).spawn(move || run(&started, &received_requests))?;
        let tid = start_result.recv().map_err(std::io::Error::other)??;
        Ok(Refresher { device, tid, requests })
    }

    /// `None`: the thread has no descriptor of the file, or the mount may not list them. Takes time in proportion to
    /// all descriptors of the thread, but sends no request to the mount.
    pub fn find(&self, tid: u32, ino: Ino) -> Option<FileDescriptors> {
        let id = FileId { device: self.device, ino: ino.0 };
        let descriptors: Vec<_> = proc::descriptors(tid).filter(|path| id_of(CWD, path) == Some(id)).collect();
        (!descriptors.is_empty()).then_some(FileDescriptors { id, descriptors })
    }

    /// Blocks for `time` at most. Returns whether the kernel has accepted a reply to the refresher.
    pub fn refresh(&self, file: FileDescriptors, time: Duration) -> bool {
        let (done, result) = channel();
        let sent = self.requests.send(RefreshRequest { file, done });
        if sent.is_err() {
            return false;
        }
        result.recv_timeout(time) == Ok(true)
    }
}

/// The refresher's thread. It has none of the process's descriptors, so it must not log or wake a task, both of which
/// write to a descriptor.
fn run(started: &Sender<std::io::Result<u32>>, requests: &Receiver<RefreshRequest>) {
    // The mount may be killed while this thread waits in `statx` for the mount's reply. Only the close of the FUSE
    // device then ends that wait, but the device stays open while any thread has its descriptor. So this thread takes
    // an empty table of descriptors.
    // SAFETY: this closes descriptors only in a new table of this thread, and the thread uses none of them.
    let result = unsafe { libc::syscall(libc::SYS_close_range, 0, u32::MAX, libc::CLOSE_RANGE_UNSHARE) };
    let tid = rustix::thread::gettid().as_raw_pid() as u32;
    let _ = started.send(if result == 0 { Ok(tid) } else { Err(std::io::Error::last_os_error()) });

    for RefreshRequest { file, done } in requests {
        let is_accepted = match open_any(&file) {
            Some(opened) => ask_until_accepted(&opened),
            None => false,
        };
        let _ = done.send(is_accepted);
    }
}

fn open_any(file: &FileDescriptors) -> Option<OwnedFd> {
    // With `O_PATH`, the kernel sends the mount no `open` request.
    let open = |path| rustix::fs::open(path, OFlags::PATH, Mode::empty()).ok();
    // Another thread may have closed a descriptor and reused its number.
    file.descriptors.iter().filter_map(open).find(|opened| id_of(opened, Path::new("")) == Some(file.id))
}

fn ask_until_accepted(file: &OwnedFd) -> bool {
    for _ in 0..TRIES {
        match ask_and_compare(file) {
            Try::Accepted => return true,
            Try::Discarded => continue,
            Try::StatxFailed => return false,
        }
    }
    false
}

fn ask_and_compare(file: &OwnedFd) -> Try {
    // After a refresh, the mount assumes that the copy agrees with the reply in all decisive attributes.
    let decisive = |stat: Statx| (stat.stx_size, stat.stx_mode, stat.stx_uid, stat.stx_gid, stat.stx_nlink);
    let Some(replied) = statx(file, Path::new(""), AtFlags::STATX_FORCE_SYNC) else { return Try::StatxFailed };
    let Some(copy) = statx(file, Path::new(""), AtFlags::STATX_DONT_SYNC) else { return Try::StatxFailed };
    if decisive(replied) == decisive(copy) { Try::Accepted } else { Try::Discarded }
}

/// The devices on which the thread `tid` has a file with this inode number open.
pub fn devices_of_descriptors(tid: u32, ino: Ino) -> impl Iterator<Item = (u32, u32)> {
    let files = proc::descriptors(tid).filter_map(|path| id_of(CWD, &path));
    files.filter(move |file| file.ino == ino.0).map(|file| file.device)
}

/// Identify the file at `path`, or `from` itself if the path is empty. This sends no request to the mount.
fn id_of(from: impl AsFd, path: &Path) -> Option<FileId> {
    let stat = statx(from, path, AtFlags::STATX_DONT_SYNC)?;
    Some(FileId { device: (stat.stx_dev_major, stat.stx_dev_minor), ino: stat.stx_ino })
}

fn statx(from: impl AsFd, path: &Path, flags: AtFlags) -> Option<Statx> {
    rustix::fs::statx(from, path, flags | AtFlags::EMPTY_PATH | AtFlags::NO_AUTOMOUNT, StatxFlags::BASIC_STATS).ok()
}
