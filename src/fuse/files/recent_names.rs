//! Remembers for a moment where inodes were seen, so that the mount can save queries.
//!
//! These names are only guesses, and nothing outdates them. Whoever uses one must confirm it by a lookup.

use crate::kernel_cache::expiring::Expiring;
use keelfs_fs::{Ino, Location};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The request that needs a name usually follows at once.
const REMEMBERED_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct RecentNames {
    /// The directories that lookups have found.
    directories: Mutex<Expiring<Ino, Location>>,
}

impl RecentNames {
    pub fn note_directory(&self, ino: Ino, at: &Location) {
        self.directories.lock().insert(ino, at.clone(), Instant::now() + REMEMBERED_TIME);
    }

    pub fn of_directory(&self, ino: Ino) -> Option<Location> {
        self.directories.lock().get(&ino).cloned()
    }
}
