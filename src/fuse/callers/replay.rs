//! What the [replay process](crate::replay) is shown instead of the present, while it repeats one change.

use keelfs_fs::{Ino, Location, LogIndex, Name};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::watch;

/// Inodes of the tree never get numbers from this one on.
const PLACEHOLDERS: u64 = 1 << 62;
/// How long a reply waits for the replay, which may itself wait for a lock that the caller holds.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct ReplayState {
    /// The replay process; 0: there is none.
    pid: AtomicU32,
    /// Some names, each with the inode that is shown there, if any.
    names: Mutex<Vec<(Location, Option<Ino>)>>,
    placeholders: AtomicU64,
    /// The inode whose attributes the process is setting.
    changed: Mutex<Option<Ino>>,
    /// The last entry whose events were raised. `None`: the mount raises none.
    replayed: watch::Sender<Option<LogIndex>>,
}

impl ReplayState {
    /// Take the id back before the process is reaped: then another one may get it.
    pub fn set_process(&self, pid: Option<u32>) {
        self.pid.store(pid.unwrap_or(0), SeqCst);
    }

    /// The id is 0 for all processes that the mount cannot see.
    pub fn is_replay(&self, tid: u32) -> bool {
        tid != 0 && tid == self.pid.load(SeqCst)
    }

    pub fn show(&self, names: Vec<(Location, Option<Ino>)>) {
        *self.names.lock() = names;
    }

    /// `None`: the name is shown as it is.
    pub fn shown(&self, parent: Ino, name: &Name) -> Option<Option<Ino>> {
        self.names.lock().iter().find(|(at, _)| at.parent == parent && at.name == *name).map(|(_, shown)| *shown)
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

    /// Wait until the events of this entry are raised.
    pub async fn replayed(&self, index: LogIndex) {
        let mut replayed = self.replayed.subscribe();
        let _ =
            tokio::time::timeout(CATCH_UP_TIME, replayed.wait_for(|last| last.is_none_or(|last| last >= index))).await;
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
