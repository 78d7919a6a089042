//! The state that the mount keeps about its [replay process](crate::replay).
//!
//! Suppose that another mount has removed `a`. The replay process calls `unlink("a")`, which succeeds only if its
//! lookup still finds `a`. So during that call, the mount *shows* this one process the name as it was before. The name
//! leads to the real inode, or to a *placeholder*: an inode that exists only in the kernel.
//!
//! The state also says how far the replay has come, because one kind of request must wait for it:
//!
//! 1. Another mount removes `d/a`, and then the directory `d`, which a program here watches.
//! 2. Before these removals are replayed, a program calls `stat` on `d`. The reply shows that `d` has no links.
//! 3. The kernel ends the watches of an inode without links, so the watcher would never learn that `a` was removed.
//!
//! So that reply waits until the events up to the removal of `d` are raised.

use super::UNKNOWN_THREAD;
use keelfs_fs::{FileKind, Ino, Location, LogIndex, Name};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::watch;

/// The inodes of the tree all have lower numbers.
const FIRST_PLACEHOLDER: u64 = 1 << 62;
/// The wait for the replay needs a limit, because the waiting program may hold a lock in the kernel that the replay
/// process needs.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
const NO_PROCESS: u32 = 0;

#[derive(Clone)]
pub struct ShownName {
    pub at: Location,
    pub shown: Shown,
}

#[derive(Clone, Copy)]
pub enum Shown {
    Missing,
    /// An inode of the tree, or a placeholder.
    Inode(Ino),
}

#[derive(Clone, Copy, Default)]
pub enum ReplayProgress {
    #[default]
    NotFollowing,
    /// The events of this log entry and of all earlier ones are raised.
    Through(LogIndex),
}

#[derive(Default)]
pub struct ReplayState {
    pid: AtomicU32,
    /// The names that are shown during the current system call of the process.
    names: Mutex<Vec<ShownName>>,
    used_numbers: AtomicU64,
    /// The inode for which the current system call has sent a `setattr`. The kernel accepts the reply to a `setattr`
    /// even after a newer reply, which could bring an old size back. So the mount holds back replies with a larger size
    /// until the system call has returned.
    setattr_inode: Mutex<Option<Ino>>,
    progress: watch::Sender<ReplayProgress>,
}

impl ReplayState {
    pub fn register_process(&self, pid: u32) {
        self.pid.store(pid, SeqCst);
    }

    /// Call this before the process is reaped, because another process may then get the same id.
    pub fn unregister_process(&self) {
        self.pid.store(NO_PROCESS, SeqCst);
    }

    /// The id of an unknown thread equals [`NO_PROCESS`], and must not match.
    pub fn is_replay(&self, tid: u32) -> bool {
        tid != UNKNOWN_THREAD && tid == self.pid.load(SeqCst)
    }

    pub fn show(&self, names: Vec<ShownName>) {
        *self.names.lock() = names;
    }

    pub fn shown(&self, parent: Ino, name: &Name) -> Option<Shown> {
        let names = self.names.lock();
        let found = names.iter().find(|candidate| candidate.at.parent == parent && candidate.at.name == *name)?;
        Some(found.shown)
    }

    pub fn set_setattr_inode(&self, ino: Ino) {
        *self.setattr_inode.lock() = Some(ino);
    }

    pub fn take_setattr_inode(&self) -> Option<Ino> {
        self.setattr_inode.lock().take()
    }

    pub fn publish_progress(&self, progress: ReplayProgress) {
        self.progress.send_replace(progress);
    }

    /// Wait until the events of this entry are raised.
    pub async fn replayed(&self, index: LogIndex) {
        let mut progress = self.progress.subscribe();
        let caught_up = progress.wait_for(|progress| match *progress {
            ReplayProgress::NotFollowing => true,
            ReplayProgress::Through(last) => last >= index,
        });
        let _ = tokio::time::timeout(CATCH_UP_TIME, caught_up).await;
    }

    /// The number of a placeholder encodes its kind: odd for a directory, even for a regular file.
    pub fn new_placeholder(&self, kind: FileKind) -> Ino {
        let even = FIRST_PLACEHOLDER + self.used_numbers.fetch_add(2, SeqCst);
        Ino(if kind == FileKind::Directory { even + 1 } else { even })
    }
}

pub fn placeholder_kind(ino: Ino) -> Option<FileKind> {
    if ino.0 < FIRST_PLACEHOLDER {
        return None;
    }
    Some(if ino.0 % 2 == 1 { FileKind::Directory } else { FileKind::File })
}
