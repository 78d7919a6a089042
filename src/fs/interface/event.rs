//! Events: what an entry of the log has changed, by path. `keelfs watch` prints them.
//!
//! For example, `mv /a/x /b/y` produces one `Rename` event with both paths. A watcher of `/a` gets that event as a
//! `Remove` of `/x`, and a watcher of `/b` as a `Create` of `/y`. All replicas compute the same events.

use super::types::{FileKind, Ino, LogIndex};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What an event takes in memory or in a message, beside its paths.
const EVENT_BYTES: usize = size_of::<Event>().saturating_add(32);

/// One change of one inode, at one of its paths.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The entry that has made the change.
    pub index: LogIndex,
    pub kind: EventKind,
    /// Where the change has happened. For a rename, this is the new name.
    pub site: Site,
    pub ino: Ino,
    /// The type of the inode.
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
    /// The directory that contained the name.
    pub directory: Ino,
    /// The path has a slash before each name, so the path of the root is empty.
    pub path: Bytes,
}

/// The rest of a path that is at or below `top`. Both have the form of [`Site::path`].
pub fn path_below<'a>(path: &'a [u8], top: &[u8]) -> Option<&'a [u8]> {
    path.strip_prefix(top).filter(|rest| matches!(rest.first(), None | Some(b'/')))
}

impl Site {
    pub const ROOT: Site = Site { directory: Ino::ROOT, path: Bytes::new() };

    /// This site with a path that begins at `top`. `None` if the site is not at or below `top`.
    fn below(&self, top: &[u8]) -> Option<Site> {
        path_below(&self.path, top).map(|rest| Site { directory: self.directory, path: self.path.slice_ref(rest) })
    }
}

impl Event {
    /// The event which says that anything in the whole tree may have changed.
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

    /// Whether this event also changes what is below its paths.
    pub fn moves_subtree(&self) -> bool {
        self.file == FileKind::Directory && matches!(self.kind, EventKind::Rename { .. } | EventKind::Rescan)
    }

    /// Append to `shown` the events by which a watcher of the path `top` learns of this event. Their paths begin at
    /// `top`, and reveal nothing about the rest of the tree.
    pub fn show_below(&self, top: &[u8], shown: &mut Vec<Event>) {
        let with = |kind, site| Event { kind, site, ..*self };
        let old_site = self.renamed_from().and_then(|from| from.below(top));
        let site = self.site.below(top);

        match (old_site, site) {
            // A rename within the watched directory.
            (Some(from), Some(site)) => shown.push(with(EventKind::Rename { from }, site)),
            // A rename out of the watched directory.
            (Some(from), None) => shown.push(Event { deleted: None, ..with(EventKind::Remove, from) }),
            // A rename into the watched directory.
            (None, Some(site)) if self.renamed_from().is_some() => {
                shown.push(with(EventKind::Create, site.clone()));
                if self.moves_subtree() {
                    shown.push(with(EventKind::Rescan, site));
                }
            }
            // Any other event within the watched directory.
            (None, Some(site)) => shown.push(with(self.kind.clone(), site)),
            // An event elsewhere matters only if it affects a whole subtree that contains the watched directory.
            (None, None) => {
                if self.moves_subtree() && self.sites().any(|site| path_below(top, &site.path).is_some()) {
                    shown.push(Event::rescan(self.index));
                }
            }
        }
    }
}
