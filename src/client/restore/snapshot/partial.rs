//! Chooses the names for a *partial copy* of a snapshot's directory: one without what the target has unchanged.
//!
//! For example, `/app` has a million files, and only `/app/etc/config` has changed. The copy then has three names: its
//! top, `etc` and `etc/config`.
//!
//! This choice is only a forecast. The nodes check it in the log entry that publishes the copy.

use super::prepared::Restore;
use crate::restore::effects::{ChangeDetector, PathMap, parent_of};
use crate::{Existing, Result};
use keelfs_fs::{Attributes, FileKind};

impl Restore {
    /// `None` if the restore needs all names.
    pub(super) async fn partial_copy(&self) -> Result<Option<PathMap<Attributes>>> {
        if self.existing != Existing::Replace || self.found.is_none() {
            return Ok(None);
        }
        let detector = self.change_detector().await?;
        let may_stay =
            |path: &[u8], saved| self.replaced.get(path).is_some_and(|live| may_stay(&detector, path, saved, live));
        let changed = self.names.iter().filter(|(path, saved)| !may_stay(path, saved)).map(|(path, _)| path);
        let removed = self.replaced.keys().filter(|path| !self.names.contains_key(*path));

        // Each of these paths needs the directories above it. The top is always copied.
        let mut copied = PathMap::from([(Vec::new(), self.source)]);
        for path in changed.chain(removed) {
            for above in std::iter::successors(Some(&path[..]), |path| parent_of(path)) {
                if copied.contains_key(above) {
                    break;
                }
                copied.extend(self.names.get(above).map(|saved| (above.to_vec(), *saved)));
            }
        }
        Ok((copied.len() < self.names.len()).then_some(copied))
    }
}

/// Whether the `live` inode needs no copy of the `saved` one, apart from what is below a directory.
fn may_stay(detector: &ChangeDetector, path: &[u8], saved: &Attributes, live: &Attributes) -> bool {
    let has_links = |file: &Attributes| file.kind != FileKind::Directory && file.nlink > 1;
    // The detector ignores some times.
    let has_same_times = saved.atime == live.atime && saved.mtime == live.mtime;
    detector.is_unchanged(path, saved, live) && has_same_times && !has_links(saved) && !has_links(live)
}
