//! Remembers each thread's last lookup, which may have found the source of a rename that the thread is making.
//!
//! [`operations::names`](crate::operations::names) uses this to make the kernel start such a rename again.

use super::expiring::Expiring;
use super::times::LATE_TIME;
use keelfs_fs::{Ino, Location};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// How long a thread may get no processor between the two lookups of its rename.
const SOURCE_TIME: Duration = Duration::from_secs(10);

/// An inode, and the name at which a thread has found it.
#[derive(Clone)]
pub struct Source {
    pub ino: Ino,
    pub at: Location,
}

#[derive(Default)]
pub struct RenameSources {
    by_thread: Mutex<Expiring<u32, Source>>,
    /// The directories of the lookups that have made a rename start again.
    restarted_in: Mutex<Expiring<Ino, ()>>,
}

impl RenameSources {
    pub fn of(&self, tid: u32) -> Option<Source> {
        self.by_thread.lock().get(&tid).cloned()
    }

    pub fn note(&self, tid: u32, source: Source) {
        self.by_thread.lock().insert(tid, source, Instant::now() + SOURCE_TIME);
    }

    /// The thread resolves a path, which a rename never does between the lookups of its source and its target.
    pub fn note_search(&self, tid: u32) {
        self.by_thread.lock().remove(&tid);
    }

    pub(super) fn note_restart(&self, directory: Ino) {
        self.restarted_in.lock().insert(directory, (), Instant::now() + LATE_TIME);
    }

    pub(super) fn expects_restart(&self, directory: Ino) -> bool {
        self.restarted_in.lock().get(&directory).is_some()
    }
}
