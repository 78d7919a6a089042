//! What the mount shows to its [replay process](crate::replay), which repeats the changes of other mounts as system
//! calls, so that the kernel raises inotify events.
//!
//! For example, another mount has removed `a`. The replay process calls `unlink("a")`, which succeeds only if its
//! lookup still finds `a`. So during that call, the mount shows this one process the name as it was before. The name
//! leads to the real inode, or to a *placeholder*: an inode that exists only in the kernel.

use super::UNKNOWN_THREAD;
use keelfs_fs::{Ino, Location, LogIndex, Name};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::watch;

/// The first number of a placeholder. Inodes of the tree never get numbers from this one on.
const PLACEHOLDERS: u64 = 1 << 62;
/// How long a reply waits for the replay, which may itself wait for a lock that the caller holds.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

/// A name as the replay process sees it.
#[derive(Clone)]
pub struct ShownName {
    pub at: Location,
    /// `None`: the name does not exist.
    pub ino: Option<Ino>,
}

#[derive(Default)]
pub struct ReplayState {
    /// The replay process; 0: there is none.
    pid: AtomicU32,
    /// The names that are shown instead of the present ones, during the current call.
    names: Mutex<Vec<ShownName>>,
    /// Twice the number of placeholders so far. The lowest bit of a placeholder says whether it is a directory.
    placeholders: AtomicU64,
    /// The inode whose attributes the process is setting.
    changed: Mutex<Option<Ino>>,
    /// The last entry whose events were raised. `None`: the mount raises none.
    replayed: watch::Sender<Option<LogIndex>>,
}

impl ReplayState {
    /// Set the id of the replay process. Clear it before the process is reaped, because another process may then get
    /// it.
    pub fn set_process(&self, pid: Option<u32>) {
        self.pid.store(pid.unwrap_or(0), SeqCst);
    }

    /// Whether this thread is the replay process. The id 0 never is: it stands for all that the mount cannot see.
    pub fn is_replay(&self, tid: u32) -> bool {
        tid != UNKNOWN_THREAD && tid == self.pid.load(SeqCst)
    }

    pub fn show(&self, names: Vec<ShownName>) {
        *self.names.lock() = names;
    }

    /// What the replay process sees at this name. `None`: the present. `Some(None)`: the name does not exist.
    pub fn shown(&self, parent: Ino, name: &Name) -> Option<Option<Ino>> {
        let names = self.names.lock();
        names.iter().find(|shown| shown.at.parent == parent && shown.at.name == *name).map(|shown| shown.ino)
    }

    pub fn note_changed(&self, ino: Ino) {
        *self.changed.lock() = Some(ino);
    }

    pub fn take_changed(&self) -> Option<Ino> {
        self.changed.lock().take()
    }

    pub fn note_replayed(&self, through: Option<LogIndex>) {
        self.replayed.send_replace(through);
    }

    /// Wait until the events of this entry are raised, for [`CATCH_UP_TIME`] at most.
    pub async fn replayed(&self, index: LogIndex) {
        let mut replayed = self.replayed.subscribe();
        let caught_up = replayed.wait_for(|last| last.is_none_or(|last| last >= index));
        let _ = tokio::time::timeout(CATCH_UP_TIME, caught_up).await;
    }

    /// A new inode that exists only in the kernel.
    pub fn placeholder(&self, is_directory: bool) -> Ino {
        Ino(PLACEHOLDERS + self.placeholders.fetch_add(2, SeqCst) + u64::from(is_directory))
    }
}

/// Whether a placeholder is a directory. `None`: it is an inode of the tree.
pub fn stands_for_directory(ino: Ino) -> Option<bool> {
    (ino.0 >= PLACEHOLDERS).then_some(ino.0 % 2 == 1)
}
