//! What to rewrite on disks that are nearly full.
//!
//! A body may be spread over many windows, and is freed only with the last of them. So here whole bodies are chosen,
//! and all their users are rewritten together.

use super::policy::{GAIN_BYTES_MIN, RewritePolicy, commands, copied};
use crate::{LogIndex, Rewrite};
use itertools::Itertools;
use std::collections::BTreeSet;

/// A body is chosen only if at most so many thousandths of it are used.
const USED_SHARE_MAX: u64 = 750;

impl RewritePolicy<'_> {
    /// The rewrites of at most `budget` bytes that free most, in the bodies up to `last`. Visits all extents.
    pub fn rewrites_for_full_disks(&self, last: LogIndex, mut budget: u64) -> Vec<Rewrite> {
        let candidates = self.state.derived.bodies.range(..=last).filter_map(|(index, used)| {
            let length = u64::from((self.body_length)(*index)?);
            let share = used.saturating_mul(1000).checked_div(length)?;
            let frees = share <= USED_SHARE_MAX && length.saturating_sub(*used) >= GAIN_BYTES_MIN.unsigned_abs();
            (frees && !self.state.is_in_snapshot(*index)).then_some((share, *index, *used))
        });
        let mut chosen = BTreeSet::new();
        for (_, index, used) in candidates.sorted_unstable() {
            let Some(rest) = budget.checked_sub(used) else { break };
            budget = rest;
            chosen.insert(index);
        }
        let users = self.state.extents.iter().filter(|(_, extent)| chosen.contains(&extent.index));
        let mut rewrites = Vec::new();
        for (ino, extents) in &users.chunk_by(|((ino, _), _)| *ino) {
            rewrites.extend(commands(ino, extents.map(|((_, start), extent)| copied(*start, extent))));
        }
        rewrites
    }
}

// Released names.
impl RewritePolicy<'_> {
    #[doc(hidden)]
    pub fn relief(&self, last: LogIndex, budget: u64) -> Vec<Rewrite> {
        self.rewrites_for_full_disks(last, budget)
    }
}
