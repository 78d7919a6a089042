//! Chooses the names for a *partial copy* of a snapshot's directory: one without what the target has unchanged.
//!
//! For example, `/app` has a million files, and only `/app/etc/config` has changed. The copy then has three names: its
//! top, `etc` and `etc/config`.
//!
//! This choice is only a forecast. The nodes check it in the log entry that publishes the copy. So programs may go on
//! using what the copy lacks: either it stays, or the copy is refused.

use super::prepared::{Forecast, Restore};
use crate::restore::effects::{ChangeDetector, PathMap, parent_of};
use crate::{Existing, Result};
use keelfs_fs::{Attributes, FileKind, Ino};
use std::collections::HashSet;

impl Restore {
    /// The inodes at and below the target that the restore leaves as they are, so that their users lose nothing.
    pub fn kept(&self) -> &HashSet<Ino> {
        &self.forecast.kept
    }

    pub(super) async fn make_forecast(&self) -> Result<Forecast> {
        // An unchanged file may have an expiry, which only its copy would lack.
        let Some(found) = self.found.filter(|_| self.existing == Existing::Replace && !self.no_expiry) else {
            return Ok(Forecast::default());
        };
        if self.plan.is_none() {
            let kept = if self.equals_source(&found).await? { HashSet::from([found.ino]) } else { HashSet::new() };
            return Ok(Forecast { partial_copy: None, kept });
        }

        let Some(copied) = self.partial_copy().await? else { return Ok(Forecast::default()) };
        let is_kept = |path: &[u8]| self.names.contains_key(path) && !copied.contains_key(path);
        let kept = self.replaced.iter().filter(|(path, _)| is_kept(path)).map(|(_, live)| live.ino).collect();
        Ok(Forecast { partial_copy: Some(copied), kept })
    }

    /// For a source that is no directory.
    async fn equals_source(&self, found: &Attributes) -> Result<bool> {
        if found.size != self.source.size || found.mtime != self.source.mtime {
            return Ok(false);
        }
        let top_path = b"";
        Ok(self.change_detector().await?.is_unchanged(top_path, &self.source, found))
    }

    /// `None` if the restore needs all names.
    async fn partial_copy(&self) -> Result<Option<PathMap<Attributes>>> {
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
