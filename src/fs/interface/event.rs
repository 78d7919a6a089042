//! Events: what an entry of the log has changed, by path. All replicas compute the same ones.

use super::types::{FileKind, Ino, LogIndex};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What an event takes in memory or in a message, beside its paths.
const EVENT_BYTES: usize = size_of::<Event>().saturating_add(32);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub index: LogIndex,
    pub kind: EventKind,
    pub site: Site,
    pub ino: Ino,
    pub file: FileKind,
    /// After the change.
    pub version: LogIndex,
    /// The inode that had this name before, if that was its last one.
    pub deleted: Option<Ino>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    Create,
    Write,
    /// The writer has finished.
    Close,
    Attributes,
    Rename {
        from: Site,
    },
    Remove,
    /// Anything at or below the path may have changed.
    Rescan,
}

/// Where a name was at the time of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub directory: Ino,
    /// Each name after a slash, so the path of the root is empty.
    pub path: Bytes,
}

/// The rest of a path that is at or below `top`. Both have the form of [`Site::path`].
pub fn path_below<'a>(path: &'a [u8], top: &[u8]) -> Option<&'a [u8]> {
    path.strip_prefix(top).filter(|rest| matches!(rest.first(), None | Some(b'/')))
}

impl Site {
    pub const ROOT: Site = Site { directory: Ino::ROOT, path: Bytes::new() };

    fn below(&self, top: &[u8]) -> Option<Site> {
        path_below(&self.path, top).map(|rest| Site { directory: self.directory, path: self.path.slice_ref(rest) })
    }
}

impl Event {
    /// Anything may have changed.
    pub fn rescan(index: LogIndex) -> Event {
        let (kind, file) = (EventKind::Rescan, FileKind::Directory);
        Event { index, kind, site: Site::ROOT, ino: Ino::ROOT, file, version: LogIndex(0), deleted: None }
    }

    pub fn sites(&self) -> impl Iterator<Item = &Site> {
        let from = if let EventKind::Rename { from } = &self.kind { Some(from) } else { None };
        from.into_iter().chain([&self.site])
    }

    pub fn bytes(&self) -> usize {
        self.sites().fold(EVENT_BYTES, |sum, site| sum.saturating_add(site.path.len()))
    }

    /// Whether this event also changes what is below its paths.
    pub fn moves_subtree(&self) -> bool {
        self.file == FileKind::Directory && matches!(self.kind, EventKind::Rename { .. } | EventKind::Rescan)
    }

    /// Add what a watcher of `top` gets of this event: paths begin there, and tell nothing about other places.
    pub fn show_below(&self, top: &[u8], shown: &mut Vec<Event>) {
        let with = |kind, site| Event { kind, site, ..*self };
        let from = if let EventKind::Rename { from } = &self.kind { Some(from.below(top)) } else { None };
        match (from, self.site.below(top)) {
            (None, Some(site)) => shown.push(with(self.kind.clone(), site)),
            (Some(Some(from)), Some(site)) => shown.push(with(EventKind::Rename { from }, site)),
            (Some(Some(from)), None) => shown.push(Event { deleted: None, ..with(EventKind::Remove, from) }),
            (Some(None), Some(site)) => {
                shown.push(with(EventKind::Create, site.clone()));
                shown.extend(self.moves_subtree().then(|| with(EventKind::Rescan, site)));
            }
            (None | Some(None), None) => {
                if self.moves_subtree() && self.sites().any(|site| path_below(top, &site.path).is_some()) {
                    shown.push(Event::rescan(self.index));
                }
            }
        }
    }
}
