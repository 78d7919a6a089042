//! Lowers the kernel's size of a file, and learns whether that has worked.
//!
//! The kernel keeps its own *copy* of a file's attributes, and only a reply of the mount can lower the size in the
//! copy. But the kernel silently [discards](super::inode) a reply if anything else has updated the copy since the
//! request began. So this could happen:
//!
//! 1. Another mount truncates a file from 200 to 100 bytes.
//! 2. A program here calls `lseek(SEEK_END)`. The kernel requests the attributes, and the mount replies with 100.
//! 3. Another thread first processes an older reply with 200, so the kernel discards the reply with 100.
//! 4. `lseek` takes the size from the copy, and returns 200.
//!
//! So in step 2 the mount holds the program's reply back, and one of its own threads, the *refresher*, first corrects
//! the copy. It calls `statx` on the file twice:
//!
//! * The first call forces the kernel to ask the mount, and returns 100.
//! * The second call returns the copy. If that still has 200, the refresher tries again.
//!
//! Once the copy has 100, the kernel discards the replies to all earlier requests, so none can bring the 200 back.
//!
//! The refresher opens the file through a descriptor of the program, in `/proc`. It does not use the file's path,
//! because resolving a path takes the locks of directories, and a thread that waits for a reply may hold those.

use keelfs_base::proc;
use keelfs_fs::Ino;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, Statx, StatxFlags};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// How often the refresher tries. Each reply that another thread processes meanwhile can make one try fail.
const TRIES: usize = 8;

/// Identifies a file on this machine.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileId {
    /// The major and minor device number.
    device: (u32, u32),
    ino: u64,
}

/// The descriptors that a thread of a program has of one file, while the thread waits for a reply about that file.
pub struct FileDescriptors {
    id: FileId,
    /// Their paths in `/proc`. The thread's system call uses one of them, but the mount does not know which. Other
    /// threads of the program may close the rest meanwhile.
    descriptors: Vec<PathBuf>,
}

struct RefreshRequest {
    file: FileDescriptors,
    /// Gets whether the kernel has accepted a reply to the refresher.
    done: Sender<bool>,
}

/// The outcome of one try to correct the kernel's copy.
enum Try {
    Accepted,
    Discarded,
    StatxFailed,
}

/// The handle of the refresher's thread, which ends when this is dropped.
pub struct Refresher {
    /// The major and minor device number of the mount.
    device: (u32, u32),
    /// The id of the refresher's thread, by which the mount recognizes its requests.
    pub tid: u32,
    requests: Sender<RefreshRequest>,
}

impl Refresher {
    /// Start the thread. `device`: the major and minor device number of the mount.
    pub fn start(device: (u32, u32)) -> std::io::Result<Refresher> {
        let (requests, received_requests) = channel();
        let (started, start_result) = channel();
        std::thread::Builder::new().name("refresher".into()).spawn(move || run(&started, &received_requests))?;
        let tid = start_result.recv().map_err(std::io::Error::other)??;
        Ok(Refresher { device, tid, requests })
    }

    /// Find the descriptors that the thread `tid` has of a file. `None`: it has none, or the mount may not list them.
    /// Takes time in proportion to all descriptors of the thread, but sends no request to the mount.
    pub fn find(&self, tid: u32, ino: Ino) -> Option<FileDescriptors> {
        let id = FileId { device: self.device, ino: ino.0 };
        let descriptors: Vec<_> = proc::descriptors(tid).filter(|path| id_of(CWD, path) == Some(id)).collect();
        (!descriptors.is_empty()).then_some(FileDescriptors { id, descriptors })
    }

    /// Have the refresher ask for the attributes of this file. Blocks for `time` at most. Returns whether the kernel
    /// has accepted a reply to the refresher.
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
    // device then ends that wait, but the device stays open while any thread has its descriptor. So this thread leaves
    // the table of descriptors that the other threads share, and takes an empty one.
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

/// Open the file through the first descriptor that still leads to it.
fn open_any(file: &FileDescriptors) -> Option<OwnedFd> {
    // With `O_PATH`, the kernel sends the mount no `open` request, and the result still serves for `statx`.
    let open = |path| rustix::fs::open(path, OFlags::PATH, Mode::empty()).ok();
    // Another thread may have closed a descriptor and reused its number, so check which file was opened.
    file.descriptors.iter().filter_map(open).find(|opened| id_of(opened, Path::new("")) == Some(file.id))
}

/// Returns whether the kernel has accepted a reply to the refresher within [`TRIES`].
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

/// Force a request, and compare the kernel's copy with the reply to it.
fn ask_and_compare(file: &OwnedFd) -> Try {
    // The kernel bases decisions not only on the size, but also on the permissions and the link count. After a refresh,
    // the mount assumes that the copy agrees with the reply in all of these.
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
