//! Rewrites the events of `keelfs restore`, so that programs that watch a directory with inotify see its old entries
//! removed, and then the new ones created.
//!
//! A restore builds the new tree in a *hidden directory*, such as `d/.keelfs-restore-…`. Its parent `d` is the
//! *target*. The restore then publishes the tree in one of two ways:
//!
//! * It *renames* the hidden directory to a visible name, or, in a merge, renames single entries out of it.
//! * It *exchanges* all entries of the hidden directory with those of the target. The cluster reports that as a
//!   `Rescan` event of the target. The hidden directory now has the old entries.
//!
//! If the hidden directory still exists, the restore finally removes it, with all that is left in it. The events are
//! translated as follows:
//!
//! | step of the restore | translation |
//! |---|---|
//! | building the tree | no creations or writes: the tree moves before a watcher could add watches to all of it |
//! | a rename to a visible name | a creation of that name |
//! | the exchange | the `Rescan` event, unchanged |
//! | removing the old entries, after an exchange | their removal from the target |
//! | removing the hidden directory, after an exchange | that removal, and a creation for each entry of the target |
//!
//! The rename becomes a creation for the sake of programs that watch a whole tree. Such a program lists a directory
//! that was created, and so finds the restored files in it. It does not list a directory that was renamed.

use bytes::Bytes;
use keelfs_fs::{Event, EventKind, Ino, RestoreStep, Site};
use std::collections::HashMap;

/// At this limit, all restores are forgotten. A restore whose last event was lost would otherwise be remembered for
/// ever.
const RESTORES_MAX: usize = 4096;

#[derive(Default)]
pub struct Restores {
    /// By the path of the restore's target.
    targets: HashMap<Bytes, Phase>,
}

#[derive(Clone, Copy)]
enum Phase {
    /// The new tree is still in the hidden directory.
    Building,
    /// The target, which is the inode `directory`, has got the new entries by an exchange.
    Exchanged { directory: Ino },
}

/// What watchers get for an event.
pub enum Translation {
    Nothing,
    Event(Event),
    /// This event, and then a creation for each entry of a directory. The `Site` has that directory's inode and path.
    Entries(Event, Site),
}

/// A path that leads to or through a hidden directory.
struct HiddenPath {
    /// The part before the hidden directory.
    target: Bytes,
    /// The part after the hidden directory: empty, or beginning with a slash.
    inner_path: Bytes,
}

/// Where a [`HiddenPath`] ends.
enum Depth {
    HiddenDirectory,
    Entry,
    BelowEntry,
}

impl HiddenPath {
    fn depth(&self) -> Depth {
        match self.inner_path.iter().filter(|byte| **byte == b'/').count() {
            0 => Depth::HiddenDirectory,
            1 => Depth::Entry,
            _ => Depth::BelowEntry,
        }
    }
}

impl Restores {
    pub fn translate(&mut self, event: &Event) -> Translation {
        let event = event.clone();
        match split_at_hidden(&event.site.path) {
            Some(path) => self.translate_hidden(event, path),
            None => Translation::Event(self.translate_visible(event)),
        }
    }

    fn translate_visible(&mut self, mut event: Event) -> Event {
        if let EventKind::Rename { from } = &event.kind
            && let Some(source) = split_at_hidden(&from.path)
        {
            // No exchange follows, so the restore need not be remembered.
            self.targets.remove(&source.target);
            event.kind = EventKind::Create;
        } else if event.kind == EventKind::Rescan
            && let Some(phase) = self.targets.get_mut(&event.site.path)
        {
            // A rescan of a target reports the exchange.
            *phase = Phase::Exchanged { directory: event.ino };
        }
        event
    }

    fn translate_hidden(&mut self, event: Event, path: HiddenPath) -> Translation {
        if let EventKind::Rename { from } = &event.kind
            && split_at_hidden(&from.path).is_none()
        {
            return Translation::Event(Event { kind: EventKind::Remove, site: from.clone(), deleted: None, ..event });
        }

        let depth = path.depth();
        let HiddenPath { target, inner_path } = path;
        let phase = self.targets.get(&target).copied();
        match (&event.kind, depth, phase) {
            (EventKind::Create, Depth::HiddenDirectory, _) => {
                if self.targets.len() >= RESTORES_MAX {
                    self.targets.clear();
                }
                self.targets.insert(target, Phase::Building);
                Translation::Nothing
            }
            // The restore ends. Only now may watchers get the creations, because a new entry may have an old entry's
            // name.
            (EventKind::Remove, Depth::HiddenDirectory, _) => match self.targets.remove(&target) {
                Some(Phase::Exchanged { directory }) => Translation::Entries(event, Site { directory, path: target }),
                Some(Phase::Building) | None => Translation::Event(event),
            },
            // Watchers still take the old entries for entries of the target.
            (EventKind::Remove, Depth::Entry, Some(Phase::Exchanged { directory })) => {
                let site = Site { directory, path: [target, inner_path].concat().into() };
                Translation::Event(Event { site, ..event })
            }
            // After an exchange, these concern the old inodes, which programs may still watch.
            (EventKind::Remove | EventKind::Rename { .. }, ..) => Translation::Event(event),
            // All other events are those of building the tree.
            _ => Translation::Nothing,
        }
    }
}

/// Split a path at its first hidden directory.
fn split_at_hidden(path: &Bytes) -> Option<HiddenPath> {
    let mut slashes = (0..path.len()).filter(|at| path[*at] == b'/');
    let start = slashes.find(|at| path[at + 1..].starts_with(RestoreStep::HIDDEN.as_bytes()))?;
    let end = slashes.next().unwrap_or(path.len());
    Some(HiddenPath { target: path.slice(..start), inner_path: path.slice(end..) })
}
