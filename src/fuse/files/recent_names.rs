//! Remembers for a moment where inodes were seen, for the requests that follow.
//!
//! Nothing outdates these names. Whoever needs an inode's current name must confirm it by a lookup.

use crate::kernel_cache::expiring::Expiring;
use keelfs_fs::{Ino, Location};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The request that needs a name usually follows at once.
const REMEMBERED_TIME: Duration = Duration::from_secs(1);
/// A vacated name protects a file, so it must outlast a pause of its thread.
const VACATED_TIME: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct RecentNames {
    /// The directories that lookups have found.
    directories: Mutex<Expiring<Ino, Location>>,
    /// For each thread, the old name and the inode of its last rename.
    vacated: Mutex<Expiring<u32, (Location, Ino)>>,
}

impl RecentNames {
    pub fn note_directory(&self, ino: Ino, at: &Location) {
        self.directories.lock().insert(ino, at.clone(), Instant::now() + REMEMBERED_TIME);
    }

    pub fn of_directory(&self, ino: Ino) -> Option<Location> {
        self.directories.lock().get(&ino).cloned()
    }

    pub fn note_vacated(&self, tid: u32, at: &Location, moved: Ino) {
        self.vacated.lock().insert(tid, (at.clone(), moved), Instant::now() + VACATED_TIME);
    }

    /// The inode that this thread's last rename has moved away from this name.
    pub fn moved_away(&self, tid: u32, from: &Location) -> Option<Ino> {
        self.vacated.lock().get(&tid).filter(|(at, _)| at == from).map(|(_, moved)| *moved)
    }
}
