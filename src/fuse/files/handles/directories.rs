//! The two things that the mount keeps for directories:
//!
//! * The names that the kernel has looked up. The kernel does not forget a removed directory while it caches a name in
//!   it. So the mount must ask the kernel to drop each of those names, and records them for that purpose.
//! * A [`Cursor`] for each open directory. The kernel reads a listing in several requests, and the cursor says how far
//!   the listing has got.

use super::records::{Cursor, Handles, LookedUpNames};
use keelfs_fs::Ino;
use std::collections::HashSet;

/// Limit of [`LookedUpNames`] for one directory. If a removed directory had more, the mount cannot make the kernel drop
/// all of them, and the kernel may keep the directory until it needs the memory.
const NAMES_MAX: usize = 10_000;

impl Handles {
    /// Record that the kernel looks up this name in this directory. The name is left out if the directory already has
    /// [`NAMES_MAX`] names, or if all directories together have `known_max`.
    pub fn note_name(&self, directory: Ino, name: &[u8]) {
        let LookedUpNames { by_directory, count } = &mut *self.names.lock();
        let names = by_directory.entry(directory).or_default();
        if *count < self.known_max && names.len() < NAMES_MAX && !names.contains(name) {
            names.insert(name.into());
            *count += 1;
        }
    }

    /// Remove and return the recorded names of this directory, which the kernel is about to forget.
    pub fn take_names(&self, directory: Ino) -> HashSet<Box<[u8]>> {
        let mut all = self.names.lock();
        let names = all.by_directory.remove(&directory).unwrap_or_default();
        all.count -= names.len();
        names
    }

    pub fn cursor(&self, handle: u64) -> Option<Cursor> {
        self.cursors.lock().get(&handle).cloned()
    }

    pub fn set_cursor(&self, handle: u64, cursor: Cursor) {
        self.cursors.lock().insert(handle, cursor);
    }

    /// Count the close of a directory.
    pub fn close_directory(&self, ino: Ino, handle: u64) {
        self.cursors.lock().remove(&handle);
        self.close(ino);
    }
}
