//! A restore, as watchers get it: the entries that it replaces are removed, and then the new ones are created.
//!
//! The events of its hidden directory are left out. It has moved before a watcher could add a watch to all that is
//! in it. A watcher of a whole tree lists a directory that was created, but not one that was renamed.

use bytes::Bytes;
use keelfs_fs::{Event, EventKind, Ino, RestoreStep, Site};
use std::collections::HashMap;

/// A restore whose last event was lost would be remembered for ever.
const RESTORES_MAX: usize = 4096;

/// By the path of each directory that contains a hidden one: its inode, once it has got the new entries.
#[derive(Default)]
pub struct Restores(HashMap<Bytes, Option<Ino>>);

pub enum Translation {
    Nothing,
    Event(Event),
    /// This event, and then the creation of all entries of this directory.
    Entries(Event, Site),
}

impl Restores {
    pub fn translate(&mut self, event: &Event) -> Translation {
        let mut event = event.clone();
        let Some((target, below)) = split(&event.site.path) else {
            if let EventKind::Rename { from } = &event.kind
                && let Some((above, _)) = split(&from.path)
            {
                self.0.remove(&above);
                event.kind = EventKind::Create;
            } else if let (EventKind::Rescan, Some(exchanged)) = (&event.kind, self.0.get_mut(&event.site.path)) {
                *exchanged = Some(event.ino);
            }
            return Translation::Event(event);
        };
        if let EventKind::Rename { from } = &event.kind
            && split(&from.path).is_none()
        {
            return Translation::Event(Event { kind: EventKind::Remove, site: from.clone(), deleted: None, ..event });
        }
        let exchanged = self.0.get(&target).copied().flatten();
        match (&event.kind, below.iter().filter(|byte| **byte == b'/').count(), exchanged) {
            (EventKind::Create, 0, _) => {
                if self.0.len() >= RESTORES_MAX {
                    self.0.clear();
                }
                self.0.insert(target, None);
                Translation::Nothing
            }
            (EventKind::Remove, 0, _) => match self.0.remove(&target).flatten() {
                Some(directory) => Translation::Entries(event, Site { directory, path: target }),
                None => Translation::Event(event),
            },
            (EventKind::Remove, 1, Some(directory)) => {
                Translation::Event(Event { site: Site { directory, path: [target, below].concat().into() }, ..event })
            }
            (EventKind::Remove | EventKind::Rename { .. }, ..) => Translation::Event(event),
            _ => Translation::Nothing,
        }
    }
}

/// The parts of a path before and after a hidden directory.
fn split(path: &Bytes) -> Option<(Bytes, Bytes)> {
    let mut slashes = (0..path.len()).filter(|at| path[*at] == b'/');
    let start = slashes.find(|at| path[at + 1..].starts_with(RestoreStep::HIDDEN.as_bytes()))?;
    Some((path.slice(..start), path.slice(slashes.next().unwrap_or(path.len())..)))
}
