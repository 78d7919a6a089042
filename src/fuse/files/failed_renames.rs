//! Remembers the renames that have failed under the condition `replace-if`, and the processes that may answer such a
//! failure with a copy.

use crate::callers::process::Ticks;
use keelfs_fs::{Ino, Location};
use parking_lot::Mutex;
use std::collections::VecDeque;

/// Nothing reports that another mount has deleted a source, so the oldest renames are dropped beyond this number.
const RENAMES_MAX: usize = 1000;
/// The same for the readers of one source.
const READERS_MAX: usize = 64;

/// A process or a process group, and a time at which it has run. One that has started later has only reused the id.
#[derive(Clone, Copy)]
pub struct Seen {
    pub id: u32,
    pub at: Ticks,
}

#[derive(Clone)]
pub struct FailedRename {
    pub source: Ino,
    pub target: Location,
    pub renamer: Seen,
    /// The process groups that have opened the source for reading since the failure.
    pub readers: Vec<Seen>,
}

#[derive(Default)]
pub struct FailedRenames(Mutex<VecDeque<FailedRename>>);

impl FailedRenames {
    pub fn insert(&self, source: Ino, target: Location, renamer: Seen) {
        let mut renames = self.0.lock();
        // A program may try the rename again in the middle of its copy.
        let same = renames.iter_mut().find(|rename| rename.source == source && rename.target == target);
        if let Some(rename) = same {
            rename.renamer = renamer;
            return;
        }
        if renames.len() >= RENAMES_MAX {
            renames.pop_front();
        }
        renames.push_back(FailedRename { source, target, renamer, readers: Vec::new() });
    }

    /// `reader` is called only if the file is the source of a failed rename.
    pub fn note_reader(&self, file: Ino, reader: impl Fn() -> Seen) {
        for FailedRename { readers, .. } in self.0.lock().iter_mut().filter(|rename| rename.source == file) {
            let reader = reader();
            readers.retain(|other| other.id != reader.id);
            if readers.len() >= READERS_MAX {
                readers.remove(0);
            }
            readers.push(reader);
        }
    }

    pub fn matching(&self, is_wanted: impl Fn(&FailedRename) -> bool) -> Vec<FailedRename> {
        self.0.lock().iter().filter(|rename| is_wanted(rename)).cloned().collect()
    }

    pub fn remove(&self, source: Ino) {
        self.0.lock().retain(|rename| rename.source != source);
    }
}
