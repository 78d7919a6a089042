//! Lowers the kernel's size of a file, and learns whether that has worked.
//!
//! Only a reply can lower a size. The kernel may discard it, and does not say so. But `statx` can both force a request
//! and read the kernel's copy without one. So a thread of the mount asks its own mount until the copy equals the reply.
//! That also discards all earlier replies, however late their threads are.
//!
//! It reaches the file through a descriptor of the caller, in `/proc`. A path would need the locks of directories,
//! which a waiting caller may hold.

use keelfs_base::proc;
use keelfs_fs::Ino;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, Statx, StatxFlags};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// How often the thread asks. Each reply that was on its way before can make it fail once.
const TRIES: usize = 8;

/// The descriptors that a thread has of one file.
pub struct FileDescriptors {
    /// The major and minor device number, and the inode.
    id: (u32, u32, u64),
    /// All of them, because other threads may close any but the one that the caller is using.
    descriptors: Vec<PathBuf>,
}

/// The file, and who waits for the result.
type Order = (FileDescriptors, Sender<bool>);

/// Its thread ends when it is dropped.
pub struct Refresher {
    /// The major and minor device number of the mount.
    device: (u32, u32),
    pub tid: u32,
    orders: Sender<Order>,
}

impl Refresher {
    pub fn start(device: (u32, u32)) -> std::io::Result<Refresher> {
        let ((orders, ordered), (started, start)) = (channel(), channel());
        std::thread::Builder::new().name("refresher".into()).spawn(move || run(&started, &ordered))?;
        let tid = start.recv().map_err(std::io::Error::other)??;
        Ok(Refresher { device, tid, orders })
    }

    /// `None`: the thread has no descriptor of the file, or this process may not list them. Takes time in proportion to
    /// all its descriptors, but sends no request.
    pub fn find(&self, tid: u32, ino: Ino) -> Option<FileDescriptors> {
        let id = (self.device.0, self.device.1, ino.0);
        let descriptors: Vec<_> = proc::descriptors(tid).filter(|path| id_of(CWD, path) == Some(id)).collect();
        (!descriptors.is_empty()).then_some(FileDescriptors { id, descriptors })
    }

    /// Have the thread ask for the attributes of this file. Blocks for this time at most. `true`: the kernel has taken
    /// the reply.
    pub fn refresh(&self, file: FileDescriptors, time: Duration) -> bool {
        let (done, result) = channel();
        self.orders.send((file, done)).is_ok() && result.recv_timeout(time) == Ok(true)
    }
}

/// The thread lacks the descriptors of the process, so it must not log or wake a task.
fn run(started: &Sender<std::io::Result<u32>>, orders: &Receiver<Order>) {
    // With the FUSE device, it would wait for its reply for ever after the process is killed.
    // SAFETY: this closes descriptors only in a new table of this thread, and the thread uses none of them.
    let result = unsafe { libc::syscall(libc::SYS_close_range, 0, u32::MAX, libc::CLOSE_RANGE_UNSHARE) };
    let tid = rustix::thread::gettid().as_raw_pid() as u32;
    let _ = started.send(if result == 0 { Ok(tid) } else { Err(std::io::Error::last_os_error()) });
    for (FileDescriptors { id, descriptors }, done) in orders {
        let mut opened = descriptors.iter().filter_map(|path| rustix::fs::open(path, OFlags::PATH, Mode::empty()).ok());
        let file = opened.find(|file| id_of(file, Path::new("")) == Some(id));
        let is_taken =
            file.is_some_and(|file| (0..TRIES).map_while(|_| is_reply_taken(&file)).any(|is_taken| is_taken));
        let _ = done.send(is_taken);
    }
}

/// `None`: the mount has refused the request.
fn is_reply_taken(file: &OwnedFd) -> Option<bool> {
    let used = |it: Statx| (it.stx_size, it.stx_mode, it.stx_uid, it.stx_gid, it.stx_nlink);
    let look = |flags| statx(file, Path::new(""), flags).map(used);
    Some(look(AtFlags::STATX_FORCE_SYNC)? == look(AtFlags::STATX_DONT_SYNC)?)
}

fn id_of(from: impl AsFd, path: &Path) -> Option<(u32, u32, u64)> {
    statx(from, path, AtFlags::STATX_DONT_SYNC).map(|it| (it.stx_dev_major, it.stx_dev_minor, it.stx_ino))
}

fn statx(from: impl AsFd, path: &Path, flags: AtFlags) -> Option<Statx> {
    rustix::fs::statx(from, path, flags | AtFlags::EMPTY_PATH | AtFlags::NO_AUTOMOUNT, StatxFlags::BASIC_STATS).ok()
}
