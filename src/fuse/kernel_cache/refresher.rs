//! Lowers the kernel's size of a file, and learns whether that has worked.
//!
//! Only a reply can lower a size. The kernel may discard it, and does not say so. But `statx` can both force a request
//! and read the kernel's copy without one. So a thread of the mount asks its own mount until the copy equals the reply.
//! That also discards all earlier replies, however late their threads are.
//!
//! It reaches the file through a descriptor of the caller, in `/proc`. A path would need the locks of directories,
//! which a waiting caller may hold.

use crate::fs::Ino;
use rustix::fs::{AtFlags, CWD, Statx, StatxFlags};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// How often the thread asks. Each reply that was on its way before can make it fail once.
const TRIES: usize = 8;

/// The file, and who waits for the result.
type Order = (PathBuf, Sender<bool>);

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

    /// A descriptor that this thread has of the file. `None` also if this process may not look at the thread. Takes
    /// time in proportion to the descriptors, but asks no FUSE mount.
    pub fn find(&self, tid: u32, ino: Ino) -> Option<PathBuf> {
        let is_it = |file: Statx| (file.stx_dev_major, file.stx_dev_minor) == self.device && file.stx_ino == ino.0;
        let mut descriptors = std::fs::read_dir(format!("/proc/{tid}/fd")).ok()?.flatten().map(|entry| entry.path());
        descriptors.find(|path| statx(path, AtFlags::STATX_DONT_SYNC).is_some_and(is_it))
    }

    /// Have the thread ask for the attributes of this file. Blocks for this time at most. `true`: the kernel has taken
    /// the reply.
    pub fn refresh(&self, file: PathBuf, time: Duration) -> bool {
        let (done, result) = channel();
        self.orders.send((file, done)).is_ok() && result.recv_timeout(time) == Ok(true)
    }
}

/// The thread has no descriptors, so it must not log or wake a task.
fn run(started: &Sender<std::io::Result<u32>>, orders: &Receiver<Order>) {
    // With the FUSE device, it would wait for its reply for ever after the process is killed.
    // SAFETY: this closes descriptors only in a table of the thread's own, and the thread uses none.
    let result = unsafe { libc::syscall(libc::SYS_close_range, 0, u32::MAX, libc::CLOSE_RANGE_UNSHARE) };
    let tid = rustix::thread::gettid().as_raw_pid() as u32;
    let _ = started.send(if result == 0 { Ok(tid) } else { Err(std::io::Error::last_os_error()) });
    for (file, done) in orders {
        let _ = done.send((0..TRIES).map_while(|_| is_reply_taken(&file)).any(|is_taken| is_taken));
    }
}

/// `None`: the mount has refused the request.
fn is_reply_taken(file: &Path) -> Option<bool> {
    let look = |flags| statx(file, flags).map(|it| (it.stx_size, it.stx_mode, it.stx_uid, it.stx_gid, it.stx_nlink));
    Some(look(AtFlags::STATX_FORCE_SYNC)? == look(AtFlags::STATX_DONT_SYNC)?)
}

fn statx(file: &Path, flags: AtFlags) -> Option<Statx> {
    rustix::fs::statx(CWD, file, flags | AtFlags::NO_AUTOMOUNT, StatxFlags::BASIC_STATS).ok()
}
