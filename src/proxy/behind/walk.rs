//! Recognizes a program that changes a whole tree, as `rm -r` and `chown -R` do, and predicts where it goes next. This
//! decides only the speed: one grant then serves many directories.
//!
//! Others must wait for what a dead client has borrowed. So a directory is predicted only if the program has changed
//! most files below one sibling of it, and has gone on to another one. A program that stays in its tree therefore never
//! borrows a neighbouring tree.

use super::policy::IDLE_TIME;
use keelfs_base::limits::QUEUED_ITEMS_MAX;
use keelfs_fs::{DirectoryEntry, FileKind, Ino};
use std::collections::HashSet;
use std::time::Instant;

/// For each file that a program has changed, at most so many inodes are borrowed ahead.
const AHEAD_PER_CHANGE: usize = 8;
/// Limits of what is remembered: the levels, and the files and the subdirectories of each.
const DEPTH_MAX: usize = 64;
const ENTRIES_MAX: usize = 4096;

#[derive(Default)]
pub struct Walk {
    /// The directory that was listed last, after those through which the program has got there.
    levels: Vec<Level>,
    last_active: Option<Instant>,
}

struct Level {
    directory: Ino,
    /// Entries up to this cookie are known. A page can be reported more than once.
    cookie: u64,
    unvisited: Vec<Ino>,
    unchanged: HashSet<Ino>,
    /// Of its own files, and of those below the subdirectories that the program has left.
    own: Tally,
    below: Tally,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    listed: usize,
    changed: usize,
}

/// What a program will probably change next.
#[derive(Debug, PartialEq, Eq)]
pub struct Forecast {
    /// Directories that the program is in. It changes them when it leaves them.
    pub entered: Vec<Ino>,
    /// Whole trees. The nearest one is the last one.
    pub trees: Vec<Ino>,
    pub inodes_max: usize,
}

impl Walk {
    pub fn note_listed(&mut self, directory: Ino, entries: &[DirectoryEntry], now: Instant) {
        if self.last_active.is_some_and(|last| now > last + IDLE_TIME) {
            self.levels.clear();
        }
        self.last_active = Some(now);
        if self.levels.last().is_none_or(|level| level.directory != directory) {
            self.enter(directory);
        }
        if let Some(level) = self.levels.last_mut() {
            entries.iter().for_each(|entry| level.add(entry));
        }
    }

    fn enter(&mut self, directory: Ino) {
        let parent = self.levels.iter().take(DEPTH_MAX).rposition(|level| level.unvisited.contains(&directory));
        let left = self.levels.split_off(parent.map_or(0, |depth| depth + 1));
        if let Some(parent) = self.levels.last_mut() {
            parent.unvisited.retain(|other| *other != directory);
            for tally in left.iter().flat_map(|level| [level.own, level.below]) {
                parent.below.listed += tally.listed;
                parent.below.changed += tally.changed;
            }
        }
        self.levels.push(Level::new(directory));
    }

    pub fn note_changed(&mut self, ino: Ino, now: Instant) {
        if let Some(level) = self.levels.iter_mut().rfind(|level| level.unchanged.contains(&ino)) {
            level.unchanged.remove(&ino);
            level.own.changed += 1;
            self.last_active = Some(now);
        }
    }

    /// What follows a change that needs these inodes. `None`: the change is no part of a walk.
    pub fn forecast(&self, needed: &[Ino]) -> Option<Forecast> {
        let top = self.levels.iter().position(|level| 2 * level.below.changed > level.below.listed)?;
        let levels = &self.levels[top..];
        if !levels.iter().any(|level| needed.iter().any(|ino| level.unchanged.contains(ino))) {
            return None;
        }
        let changed: usize = levels.iter().map(|level| level.below.changed).sum();
        Some(Forecast {
            entered: levels.iter().map(|level| level.directory).collect(),
            trees: levels.iter().flat_map(|level| level.unvisited.iter().rev()).copied().collect(),
            inodes_max: QUEUED_ITEMS_MAX.min(AHEAD_PER_CHANGE * changed),
        })
    }
}

impl Level {
    fn new(directory: Ino) -> Level {
        let none = Tally::default();
        Level { directory, cookie: 0, unvisited: Vec::new(), unchanged: HashSet::new(), own: none, below: none }
    }

    fn add(&mut self, entry: &DirectoryEntry) {
        if entry.cookie <= self.cookie || self.unvisited.len() + self.own.listed >= ENTRIES_MAX {
            return;
        }
        self.cookie = entry.cookie;
        if entry.attributes.kind == FileKind::Directory {
            self.unvisited.push(entry.attributes.ino);
        } else {
            self.unchanged.insert(entry.attributes.ino);
            self.own.listed += 1;
        }
    }
}
