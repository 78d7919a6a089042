//! What the mount keeps for directories: the [`LookedUpNames`], and a [`Cursor`] for each open directory.

use super::records::{Cursor, Handles, LookedUpNames};
use keelfs_fs::Ino;
use std::collections::HashSet;

/// Limit of [`LookedUpNames`] for one directory. If a removed directory had more, the kernel may keep it until it needs
/// the memory.
const NAMES_MAX: usize = 10_000;

impl Handles {
    pub fn note_name(&self, directory: Ino, name: &[u8]) {
        let LookedUpNames { by_directory, count } = &mut *self.names.lock();
        let names = by_directory.entry(directory).or_default();
        if *count < self.known_max && names.len() < NAMES_MAX && !names.contains(name) {
            names.insert(name.into());
            *count += 1;
        }
    }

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

    pub fn close_directory(&self, ino: Ino, handle: u64) {
        self.cursors.lock().remove(&handle);
        self.close(ino);
    }
}
