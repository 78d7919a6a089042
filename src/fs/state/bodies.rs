//! Which bodies in the log still have data of files.
//!
//! A body is *live* while an extent points into it, in the live tree or in any snapshot. Afterwards it is *dead*, and a
//! node may free it.

use super::State;
use crate::LogIndex;
use itertools::Itertools;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::BODY_BYTES_MAX;

impl State {
    /// Whether the body of this entry is live.
    pub fn refers_to(&self, index: LogIndex) -> bool {
        if self.derived.bodies.contains_key(&index) {
            return true;
        }
        // A deliberate bug for the simulation: data that only a snapshot has is freed.
        !bugs::is_enabled(Bug::SnapshotDataFreed) && self.is_in_snapshot(index)
    }

    /// An estimate of the size of a body, for a node that does not have it on its disk. Only the newest tree that
    /// refers to the body is counted.
    pub fn used_bytes(&self, index: LogIndex) -> u64 {
        let used = self.trees().find_map(|tree| tree.derived.bodies.get(&index).copied());
        // Bytes that several files share count once for each file, so the sum can exceed the size of any body.
        used.unwrap_or(0).min(BODY_BYTES_MAX as u64)
    }

    /// The indexes of the live bodies from `from` on, ascending.
    pub fn live_bodies(&self, from: LogIndex) -> impl Iterator<Item = LogIndex> + '_ {
        let per_tree = self.trees().map(move |tree| tree.derived.bodies.range(from..).map(|(index, _)| *index));
        per_tree.kmerge().dedup()
    }
}
