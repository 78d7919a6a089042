//! Remembers the renames that have failed under the condition `replace-if`, and the processes that may answer such a
//! failure with a copy.

use crate::callers::process::Ticks;
use keelfs_fs::{Ino, Location};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A fallback follows its failure at once. A source that is left behind must not lock programs out of the target.
const FALLBACK_TIME: Duration = Duration::from_mins(1);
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
    /// Since the failure, a process on this mount was allowed to remove the target.
    pub is_target_removed: bool,
    /// When the rename has last failed, or its source was last opened.
    used: Instant,
}

#[derive(Default)]
pub struct FailedRenames(Mutex<VecDeque<FailedRename>>);

impl FailedRenames {
    pub fn insert(&self, source: Ino, target: Location, renamer: Seen) {
        let mut renames = self.recent();
        // A program may try the rename again in the middle of its copy.
        let same = renames.iter_mut().find(|rename| rename.source == source && rename.target == target);
        if let Some(rename) = same {
            rename.renamer = renamer;
            rename.is_target_removed = false;
            rename.used = Instant::now();
            return;
        }
        if renames.len() >= RENAMES_MAX {
            renames.pop_front();
        }
        renames.push_back(FailedRename {
            source,
            target,
            renamer,
            readers: Vec::new(),
            is_target_removed: false,
            used: Instant::now(),
        });
    }

    pub fn note_removal(&self, name: &Location) {
        for rename in self.recent().iter_mut().filter(|rename| rename.target == *name) {
            rename.is_target_removed = true;
        }
    }

    /// `reader` is called only if the file is the source of a failed rename.
    pub fn note_reader(&self, file: Ino, reader: impl Fn() -> Seen) {
        for FailedRename { readers, used, .. } in self.recent().iter_mut().filter(|rename| rename.source == file) {
            *used = Instant::now();
            let reader = reader();
            readers.retain(|other| other.id != reader.id);
            if readers.len() >= READERS_MAX {
                readers.remove(0);
            }
            readers.push(reader);
        }
    }

    pub fn matching(&self, is_wanted: impl Fn(&FailedRename) -> bool) -> Vec<FailedRename> {
        self.recent().iter().filter(|rename| is_wanted(rename)).cloned().collect()
    }

    pub fn remove(&self, source: Ino) {
        self.0.lock().retain(|rename| rename.source != source);
    }

    fn recent(&self) -> MutexGuard<'_, VecDeque<FailedRename>> {
        let mut renames = self.0.lock();
        renames.retain(|rename| rename.used.elapsed() < FALLBACK_TIME);
        renames
    }
}
