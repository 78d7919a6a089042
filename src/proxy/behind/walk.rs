//! Recognizes a program that changes a whole tree, as `rm -r` and `chown -R` do, and predicts where it goes next. One
//! grant then serves many directories. This affects only the speed.
//!
//! The client infers such a *walk* from the listings and the changes of the program. For example, `rm -r top` lists
//! `top`, which has the subdirectories `a`, `b` and `c`. It lists `a`, removes the files there, and lists `b`. At the
//! first change in `b`, the client predicts `c` too.
//!
//! Borrowing too much does harm: if the client dies, other clients must wait for those inodes. So a prediction needs
//! evidence. In the example, `c` is predicted only because the program has changed most files below `a`, and has then
//! gone on to `b`.

use super::policy::IDLE_TIME;
use keelfs_base::limits::GRANT_INODES_MAX;
use keelfs_fs::{DirectoryEntry, FileKind, Ino};
use std::collections::HashSet;
use std::time::Instant;

/// For each file that a program has changed, at most so many inodes are borrowed ahead.
const AHEAD_PER_CHANGE: usize = 8;
/// A deeper directory begins a new walk.
const DEPTH_MAX: usize = 64;
/// The most files and subdirectories that are remembered of one directory.
const ENTRIES_MAX: usize = 4096;

/// Where in the tree a program is, as far as its listings show.
#[derive(Default)]
pub struct Walk {
    /// The directories from the top of the walk down to the one that was listed last.
    levels: Vec<Level>,
    /// The time of the last listing, or of the last change of a listed file.
    last_active: Option<Instant>,
}

/// A directory that the program has listed, and has not left yet.
struct Level {
    directory: Ino,
    /// The last entry that was counted. A program may list the same entries again.
    cookie: u64,
    /// The subdirectories that the program has not listed yet.
    unvisited: Vec<Ino>,
    /// The listed files that the program has not changed yet.
    unchanged: HashSet<Ino>,
    /// The files in this directory itself.
    own: FileCounts,
    /// The files below those subdirectories that the program has already left.
    finished_subtrees: FileCounts,
}

#[derive(Clone, Copy, Default)]
struct FileCounts {
    listed: usize,
    changed: usize,
}

impl FileCounts {
    fn are_mostly_changed(self) -> bool {
        2 * self.changed > self.listed
    }
}

/// What a program will probably change next.
#[derive(Debug, PartialEq, Eq)]
pub struct Forecast {
    /// The directories that the program has entered and not yet left. It changes each of them when it is done with the
    /// contents.
    pub entered: Vec<Ino>,
    /// The directories whose whole trees are still to come. The program reaches the last one first.
    pub trees: Vec<Ino>,
    /// The most inodes to borrow ahead.
    pub inodes_max: usize,
}

impl Walk {
    pub(crate) fn follow_listing(&mut self, directory: Ino, entries: &[DirectoryEntry], now: Instant) {
        if self.last_active.is_some_and(|last| now > last + IDLE_TIME) {
            self.levels.clear();
        }
        self.last_active = Some(now);
        if self.levels.last().is_none_or(|level| level.directory != directory) {
            self.enter(directory);
        }
        if let Some(level) = self.levels.last_mut() {
            for entry in entries {
                level.add(entry);
            }
        }
    }

    /// If this is an unvisited subdirectory of some level, the program has left all deeper levels. Otherwise a new walk
    /// begins.
    fn enter(&mut self, directory: Ino) {
        let parent_depth = self.levels.iter().take(DEPTH_MAX).rposition(|level| level.unvisited.contains(&directory));
        let remaining_levels = parent_depth.map_or(0, |depth| depth + 1);
        let finished = self.levels.split_off(remaining_levels);
        if let Some(parent) = self.levels.last_mut() {
            parent.unvisited.retain(|other| *other != directory);
            for counts in finished.iter().flat_map(|level| [level.own, level.finished_subtrees]) {
                parent.finished_subtrees.listed += counts.listed;
                parent.finished_subtrees.changed += counts.changed;
            }
        }
        self.levels.push(Level::new(directory));
    }

    /// Only listed files count, and each of them only once.
    pub(crate) fn mark_changed(&mut self, ino: Ino, now: Instant) {
        if let Some(level) = self.levels.iter_mut().rfind(|level| level.unchanged.contains(&ino)) {
            level.unchanged.remove(&ino);
            level.own.changed += 1;
            self.last_active = Some(now);
        }
    }

    /// `None`: no walk is recognized yet, or the change that needs these inodes is not part of the walk.
    pub(crate) fn forecast(&self, needed: &[Ino]) -> Option<Forecast> {
        // The evidence of a walk is a level whose finished subtrees are mostly changed. Nothing suggests that the
        // program changes anything above the highest such level, so predict only from there down.
        let top = self.levels.iter().position(|level| level.finished_subtrees.are_mostly_changed())?;
        let levels = &self.levels[top..];
        let is_part_of_walk = levels.iter().any(|level| needed.iter().any(|ino| level.unchanged.contains(ino)));
        if !is_part_of_walk {
            return None;
        }

        let changed: usize = levels.iter().map(|level| level.finished_subtrees.changed).sum();
        Some(Forecast {
            entered: levels.iter().map(|level| level.directory).collect(),
            trees: levels.iter().flat_map(|level| level.unvisited.iter().rev()).copied().collect(),
            inodes_max: GRANT_INODES_MAX.min(AHEAD_PER_CHANGE * changed),
        })
    }
}

impl Level {
    fn new(directory: Ino) -> Level {
        let none = FileCounts::default();
        Level {
            directory,
            cookie: 0,
            unvisited: Vec::new(),
            unchanged: HashSet::new(),
            own: none,
            finished_subtrees: none,
        }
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
