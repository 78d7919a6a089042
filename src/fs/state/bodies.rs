//! Which bodies in the log still have data of files.
//!
//! A *body* is the file data that a log entry carries. A file consists of *extents*, each of which points into a body.
//! A node may free a body once no extent points into it, in the live tree or in any snapshot. For example, entry 41 has
//! written a file, which was deleted after a snapshot was taken. The body of entry 41 stays until that snapshot is
//! deleted too.
//!
//! Each *tree*, the live one and that of each snapshot, is a [`State`] of its own. Its index `derived.bodies` maps the
//! log index of each body that the tree uses to the total length of the extents that point into that body.

use super::State;
use crate::LogIndex;
use itertools::Itertools;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::BODY_BYTES_MAX;

impl State {
    /// Whether any file, orphans and snapshots included, has data in the body of this entry.
    pub fn refers_to(&self, index: LogIndex) -> bool {
        if self.derived.bodies.contains_key(&index) {
            return true;
        }
        // A deliberate bug for the simulation: data that only a snapshot has is freed.
        !bugs::is_enabled(Bug::SnapshotDataFreed) && self.is_in_snapshot(index)
    }

    /// An estimate of the size of a body, for a node that does not have the body on its disk: the bytes of the body
    /// that files use. Only the newest tree that refers to the body is counted.
    pub fn used_bytes(&self, index: LogIndex) -> u64 {
        let used = self.trees().find_map(|tree| tree.derived.bodies.get(&index).copied());
        // Bytes that several files share count once for each file, so the sum can exceed the size of any body.
        used.unwrap_or(0).min(BODY_BYTES_MAX as u64)
    }

    /// Indexes, from `from` on and ascending, of all entries whose bodies hold data of files.
    pub fn live_bodies(&self, from: LogIndex) -> impl Iterator<Item = LogIndex> + '_ {
        let per_tree = self.trees().map(move |tree| tree.derived.bodies.range(from..).map(|(index, _)| *index));
        per_tree.kmerge().dedup()
    }
}
