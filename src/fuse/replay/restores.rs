//! Translates the events of a restore, so that watchers see the old entries removed, and then the new ones created.
//!
//! A restore builds the new tree in a hidden directory, such as `d/.keelfs-restore-…`. Then it may rename an entry
//! out of there, or exchange the entries with those of `d`. Finally it removes the hidden directory and what is left in
//! it.
//!
//! The events of building are left out: the new tree has moved before a watcher could add a watch to all that is in it.
//! And its arrival becomes a creation, because a watcher of a whole tree lists a directory that was created, but not
//! one that was renamed.

use bytes::Bytes;
use keelfs_fs::{Event, EventKind, Ino, RestoreStep, Site};
use std::collections::HashMap;

/// Limit of remembered restores. A restore whose last event was lost would otherwise be remembered for ever.
const RESTORES_MAX: usize = 4096;

/// The restores in progress.
#[derive(Default)]
pub struct Restores {
    /// The *targets*, the directories that contain a hidden directory, by their paths. Each has its inode here once it
    /// has got the new entries by an exchange.
    targets: HashMap<Bytes, Option<Ino>>,
}

/// What watchers get for an event.
pub enum Translation {
    Nothing,
    Event(Event),
    /// This event, and then the creation of all entries of this directory.
    Entries(Event, Site),
}

/// A path that leads to or through a hidden directory.
struct HiddenPath {
    /// The part before the hidden directory.
    target: Bytes,
    /// The part after it: empty, or beginning with a slash.
    below: Bytes,
}

impl Restores {
    pub fn translate(&mut self, event: &Event) -> Translation {
        let event = event.clone();
        match split(&event.site.path) {
            Some(path) => self.translate_hidden(event, path),
            None => Translation::Event(self.translate_visible(event)),
        }
    }

    /// Translate an event outside of hidden directories.
    fn translate_visible(&mut self, mut event: Event) -> Event {
        if let EventKind::Rename { from } = &event.kind
            && let Some(source) = split(&from.path)
        {
            // A restored entry is renamed out of the hidden directory.
            self.targets.remove(&source.target);
            event.kind = EventKind::Create;
        } else if event.kind == EventKind::Rescan
            && let Some(exchanged) = self.targets.get_mut(&event.site.path)
        {
            // The target has got the new entries.
            *exchanged = Some(event.ino);
        }
        event
    }

    /// Translate an event of a hidden directory, or of something in it.
    fn translate_hidden(&mut self, event: Event, path: HiddenPath) -> Translation {
        // A visible entry that is renamed into the hidden directory counts as removed.
        if let EventKind::Rename { from } = &event.kind
            && split(&from.path).is_none()
        {
            return Translation::Event(Event { kind: EventKind::Remove, site: from.clone(), deleted: None, ..event });
        }

        let HiddenPath { target, below } = path;
        let depth = below.iter().filter(|byte| **byte == b'/').count();
        let exchanged = self.targets.get(&target).copied().flatten();
        match (&event.kind, depth, exchanged) {
            // The hidden directory is created: a restore begins.
            (EventKind::Create, 0, _) => {
                if self.targets.len() >= RESTORES_MAX {
                    self.targets.clear();
                }
                self.targets.insert(target, None);
                Translation::Nothing
            }
            // The hidden directory is removed: the restore ends. After an exchange, the new entries are announced now.
            (EventKind::Remove, 0, _) => match self.targets.remove(&target).flatten() {
                Some(directory) => Translation::Entries(event, Site { directory, path: target }),
                None => Translation::Event(event),
            },
            // After an exchange, the hidden directory has the old entries. Watchers know them as those of the target.
            (EventKind::Remove, 1, Some(directory)) => {
                let site = Site { directory, path: [target, below].concat().into() };
                Translation::Event(Event { site, ..event })
            }
            (EventKind::Remove | EventKind::Rename { .. }, ..) => Translation::Event(event),
            _ => Translation::Nothing,
        }
    }
}

/// Split a path at its first hidden directory. `None`: it has none.
fn split(path: &Bytes) -> Option<HiddenPath> {
    let mut slashes = (0..path.len()).filter(|at| path[*at] == b'/');
    let start = slashes.find(|at| path[at + 1..].starts_with(RestoreStep::HIDDEN.as_bytes()))?;
    let end = slashes.next().unwrap_or(path.len());
    Some(HiddenPath { target: path.slice(..start), below: path.slice(end..) })
}
