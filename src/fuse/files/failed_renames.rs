//! Remembers the files whose rename has failed, so that a file with the condition `replace-if` is not copied instead.

use keelfs_fs::Ino;
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// Nothing reports the deletion of a recorded file, so the oldest files are dropped beyond this number.
const FILES_MAX: usize = 10_000;

#[derive(Default)]
pub struct FailedRenames(Mutex<BTreeSet<Ino>>);

impl FailedRenames {
    pub fn insert(&self, ino: Ino) {
        let mut files = self.0.lock();
        if files.len() >= FILES_MAX {
            files.pop_first();
        }
        files.insert(ino);
    }

    pub fn contains(&self, ino: Ino) -> bool {
        self.0.lock().contains(&ino)
    }

    pub fn remove(&self, ino: Ino) {
        self.0.lock().remove(&ino);
    }
}
