//! Remembers each thread's last lookups, which may have found the source of a rename that the thread is making.
//!
//! [`operations::names`](crate::operations::names) uses this to make the kernel start such a rename again.

use super::expiring::Expiring;
use super::times::LATE_TIME;
use keelfs_fs::{Ino, Location};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// How long a thread may get no processor between the two lookups of its rename.
const SOURCE_TIME: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Source {
    pub ino: Ino,
    pub at: Location,
}

/// What a thread has found at its last two lookups.
#[derive(Clone)]
pub struct Lookups {
    last: Source,
    earlier: Option<Source>,
}

impl Lookups {
    /// The name at which the thread has found this inode, just before it turned to the name `at`.
    pub fn name_of(self, ino: Ino, at: &Location) -> Option<Location> {
        // The kernel looks a target up twice if it had another file there. The first lookup may have found a third.
        let is_repeated = self.last.at == *at && self.last.ino != ino;
        let source = if is_repeated { self.earlier? } else { self.last };
        (source.ino == ino).then_some(source.at)
    }
}

#[derive(Default)]
pub struct RenameSources {
    by_thread: Mutex<Expiring<u32, Lookups>>,
    /// The directories of the lookups that have made a rename start again.
    restarted_in: Mutex<Expiring<Ino, ()>>,
}

impl RenameSources {
    pub fn of(&self, tid: u32) -> Option<Lookups> {
        self.by_thread.lock().get(&tid).cloned()
    }

    pub fn note(&self, tid: u32, source: Source) {
        let mut by_thread = self.by_thread.lock();
        let earlier = match by_thread.remove(&tid) {
            Some(lookups) if lookups.last.at == source.at => lookups.earlier,
            Some(lookups) => Some(lookups.last),
            None => None,
        };
        by_thread.insert(tid, Lookups { last: source, earlier }, Instant::now() + SOURCE_TIME);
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
