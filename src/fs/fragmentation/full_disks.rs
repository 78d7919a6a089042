//! What to defragment on disks that are nearly full.
//!
//! The extents of one body may be spread over many windows, and the body is freed only when the last of them is
//! rewritten. Nearly full disks cannot wait for that. So here whole bodies are chosen, and all extents that use them
//! are rewritten together.

use super::policy::{GAIN_BYTES_MIN, RewritePolicy, commands, copied};
use crate::{LogIndex, Rewrite};
use itertools::Itertools;
use std::collections::BTreeSet;

/// A body is chosen only if at most so many thousandths of it are used.
const USED_SHARE_MAX: u64 = 750;

/// The order is by `used_share` first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// In thousandths.
    used_share: u64,
    index: LogIndex,
    used_bytes: u64,
}

impl RewritePolicy<'_> {
    /// The rewrites that free most for the bytes that they write. Together they write at most `budget` bytes. This
    /// visits all extents.
    ///
    /// The log frees only the bodies of the entries that Raft has purged, so later bodies are not considered.
    pub fn rewrites_for_full_disks(&self, last_purged: LogIndex, mut budget: u64) -> Vec<Rewrite> {
        let bodies = self.state.derived.bodies.range(..=last_purged);
        let candidates = bodies.filter_map(|(index, used_bytes)| self.candidate(*index, *used_bytes));

        let mut chosen = BTreeSet::new();
        for Candidate { index, used_bytes, .. } in candidates.sorted_unstable() {
            let Some(left) = budget.checked_sub(used_bytes) else { break };
            budget = left;
            chosen.insert(index);
        }

        let users = self.state.extents.iter().filter(|(_, extent)| chosen.contains(&extent.index));
        let mut rewrites = Vec::new();
        for (ino, extents) in &users.chunk_by(|((ino, _), _)| *ino) {
            rewrites.extend(commands(ino, extents.map(|((_, start), extent)| copied(*start, extent))));
        }
        rewrites
    }

    /// `None` if the body cannot be read, would free too little, or stays for a snapshot anyway.
    fn candidate(&self, index: LogIndex, used_bytes: u64) -> Option<Candidate> {
        let length = u64::from((self.body_length)(index)?);
        let used_share = used_bytes.saturating_mul(1000).checked_div(length)?;
        let dead_bytes = length.saturating_sub(used_bytes);
        let is_worth_an_entry = i128::from(dead_bytes) >= i128::from(GAIN_BYTES_MIN);
        let frees_enough = used_share <= USED_SHARE_MAX && is_worth_an_entry;
        (frees_enough && !self.state.is_in_snapshot(index)).then_some(Candidate { used_share, index, used_bytes })
    }
}
