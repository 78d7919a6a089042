//! The state that the mount keeps about its [replay process](crate::replay). That child process repeats the changes of
//! other mounts as system calls, so that the kernel raises inotify events.
//!
//! For example, another mount has removed `a`. The replay process calls `unlink("a")`, which succeeds only if its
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

/// The lowest inode number of a placeholder. The inodes of the tree all have lower numbers.
const FIRST_PLACEHOLDER: u64 = 1 << 62;
/// The longest time for which a `stat` of a removed directory waits for the replay. The wait needs a limit, because the
/// waiting program may hold a lock in the kernel that the replay process needs.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// The value of [`ReplayState::pid`] while no replay process runs.
const NO_PROCESS: u32 = 0;

/// A name that the replay process is shown as it was before a change.
#[derive(Clone)]
pub struct ShownName {
    pub at: Location,
    /// `None`: the name is shown as missing.
    pub ino: Option<Ino>,
}

/// What a lookup of the replay process finds at a name.
pub enum Shown {
    /// The name is not among the shown names, so the process finds what any other process would find.
    Present,
    /// The name is shown as missing.
    Missing,
    /// The name is shown with this inode or placeholder.
    Inode(Ino),
}

#[derive(Default)]
pub struct ReplayState {
    /// The id of the replay process, or [`NO_PROCESS`].
    pid: AtomicU32,
    /// The names that are shown during the current system call of the process.
    names: Mutex<Vec<ShownName>>,
    /// How many inode numbers the placeholders have used up.
    used_numbers: AtomicU64,
    /// The inode for which the current system call has sent a `setattr` request. The kernel accepts the reply to a
    /// `setattr` even after a newer reply, which could bring an old size back. So the mount holds back replies with a
    /// larger size for this inode, and lets them go when the system call has returned.
    setattr_inode: Mutex<Option<Ino>>,
    /// The last log entry whose events were raised. `None`: the mount is not following the events.
    replayed: watch::Sender<Option<LogIndex>>,
}

impl ReplayState {
    /// Set the id of the replay process. Clear the id before the process is reaped, because another process may then
    /// get the same id.
    pub fn set_process(&self, pid: Option<u32>) {
        self.pid.store(pid.unwrap_or(NO_PROCESS), SeqCst);
    }

    /// Whether this thread is the replay process. The id of an unknown thread equals [`NO_PROCESS`], and must not
    /// match.
    pub fn is_replay(&self, tid: u32) -> bool {
        tid != UNKNOWN_THREAD && tid == self.pid.load(SeqCst)
    }

    /// Set the names that are shown during the next system call of the process.
    pub fn show(&self, names: Vec<ShownName>) {
        *self.names.lock() = names;
    }

    pub fn shown(&self, parent: Ino, name: &Name) -> Shown {
        let names = self.names.lock();
        match names.iter().find(|shown| shown.at.parent == parent && shown.at.name == *name) {
            Some(shown) => shown.ino.map_or(Shown::Missing, Shown::Inode),
            None => Shown::Present,
        }
    }

    pub fn note_setattr(&self, ino: Ino) {
        *self.setattr_inode.lock() = Some(ino);
    }

    pub fn take_setattr_inode(&self) -> Option<Ino> {
        self.setattr_inode.lock().take()
    }

    /// Record that all events up to the entry `through` are raised. `None`: the mount is not following the events.
    pub fn note_replayed(&self, through: Option<LogIndex>) {
        self.replayed.send_replace(through);
    }

    /// Wait until the events of this entry are raised, for [`CATCH_UP_TIME`] at most. Returns at once if the mount is
    /// not following the events.
    pub async fn replayed(&self, index: LogIndex) {
        let mut replayed = self.replayed.subscribe();
        let caught_up = replayed.wait_for(|last| last.is_none_or(|last| last >= index));
        let _ = tokio::time::timeout(CATCH_UP_TIME, caught_up).await;
    }

    /// The inode number of a new placeholder. The number also encodes the kind: each placeholder uses up two numbers,
    /// of which a file gets the even one, and a directory the odd one.
    pub fn placeholder(&self, is_directory: bool) -> Ino {
        let even = FIRST_PLACEHOLDER + self.used_numbers.fetch_add(2, SeqCst);
        Ino(even + u64::from(is_directory))
    }
}

/// The kind of a placeholder. `None`: the inode is no placeholder.
pub fn placeholder_kind(ino: Ino) -> Option<FileKind> {
    if ino.0 < FIRST_PLACEHOLDER {
        return None;
    }
    Some(if ino.0 % 2 == 1 { FileKind::Directory } else { FileKind::File })
}
