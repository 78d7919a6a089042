//! An *event* says what an entry of the log has changed, by path. `keelfs watch` prints events.
//!
//! For example, `mv /a/x /b/y` produces one `Rename` event with both paths. A watcher of `/a` gets that event as a
//! `Remove` of `/x`, and a watcher of `/b` as a `Create` of `/y`. All replicas compute the same events.

use super::types::{FileKind, Ino, LogIndex};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A rough size of an event without its paths.
const EVENT_BYTES: usize = size_of::<Event>().saturating_add(32);

/// One change of one inode, at one of its paths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub index: LogIndex,
    pub kind: EventKind,
    /// For a rename, this is the new name.
    pub site: Site,
    pub ino: Ino,
    pub file: FileKind,
    /// The version of the inode after the change.
    pub version: LogIndex,
    /// The inode that has lost its last name through this change, if any.
    pub deleted: Option<Ino>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    Create,
    Write,
    /// The content is complete: a program has closed the file after changing it, or the content was replaced as a
    /// whole.
    Close,
    Attributes,
    Rename {
        from: Site,
    },
    Remove,
    /// Anything at or below the path may have changed, so the watcher must read that part of the tree again.
    Rescan,
}

/// Where a name was at the time of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub directory: Ino,
    /// The path has a slash before each name, so the path of the root is empty.
    pub path: Bytes,
}

/// The part of `path` that follows `top`, such as `/x` for `/a/x` and `/a`. All paths have the form of [`Site::path`].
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
    pub fn rescan(index: LogIndex) -> Event {
        Event {
            index,
            kind: EventKind::Rescan,
            site: Site::ROOT,
            ino: Ino::ROOT,
            file: FileKind::Directory,
            version: LogIndex(0),
            deleted: None,
        }
    }

    /// The site of the event, preceded by the old site if the event is a rename.
    pub fn sites(&self) -> impl Iterator<Item = &Site> {
        self.renamed_from().into_iter().chain([&self.site])
    }

    fn renamed_from(&self) -> Option<&Site> {
        if let EventKind::Rename { from } = &self.kind { Some(from) } else { None }
    }

    /// About how many bytes the event takes in memory or in a message.
    pub fn bytes(&self) -> usize {
        self.sites().fold(EVENT_BYTES, |sum, site| sum.saturating_add(site.path.len()))
    }

    /// Whether anything below the paths of this event may have moved or changed.
    pub fn moves_subtree(&self) -> bool {
        self.file == FileKind::Directory && matches!(self.kind, EventKind::Rename { .. } | EventKind::Rescan)
    }

    /// Append to `shown` the events by which a watcher of the directory `top` learns of this event. Their paths are
    /// relative to `top`, and reveal nothing about the rest of the tree.
    pub fn show_below(&self, top: &[u8], shown: &mut Vec<Event>) {
        let with = |kind, site| Event { kind, site, ..*self };
        let old_site = self.renamed_from().and_then(|from| from.below(top));
        let site = self.site.below(top);

        match (old_site, site) {
            (Some(from), Some(site)) => shown.push(with(EventKind::Rename { from }, site)),
            // An inode that the rename has replaced (`deleted`) was outside, so the watcher must not learn of it.
            (Some(from), None) => shown.push(Event { deleted: None, ..with(EventKind::Remove, from) }),
            // If a directory arrives, the watcher does not know what is in it.
            (None, Some(site)) if self.renamed_from().is_some() => {
                shown.push(with(EventKind::Create, site.clone()));
                if self.moves_subtree() {
                    shown.push(with(EventKind::Rescan, site));
                }
            }
            (None, Some(site)) => shown.push(with(self.kind.clone(), site)),
            // An event elsewhere matters only if it renames or rescans a directory above the watched one.
            (None, None) => {
                let is_above_top = |site: &Site| path_below(top, &site.path).is_some();
                if self.moves_subtree() && self.sites().any(is_above_top) {
                    // The path of this rescan is empty, which to the watcher means the whole watched directory.
                    shown.push(Event::rescan(self.index));
                }
            }
        }
    }
}
