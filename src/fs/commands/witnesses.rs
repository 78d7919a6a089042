//! The state's records about witnesses.
//!
//! The horizon is the highest index that a majority of the voters covers. The state does not know which members vote,
//! so the leader computes the horizon, and proposes it as a [`Coverage`].

use crate::state::State;
use crate::{Coverage, LogIndex, Outcome, Refusal, Reply};
use std::sync::Arc;

impl State {
    /// This is decided when the node gets its id, and never changes.
    pub fn is_witness(&self, node: u64) -> bool {
        self.witnesses.as_ref().is_some_and(|witnesses| witnesses.nodes.contains(&node))
    }

    /// 0 in a cluster without witnesses.
    pub fn horizon(&self) -> LogIndex {
        self.witnesses.as_ref().map_or(LogIndex(0), |witnesses| witnesses.horizon)
    }

    /// The index that this data node is known to cover, or 0 if none is recorded. `None` if the node is a witness.
    pub fn covered_by(&self, node: u64) -> Option<LogIndex> {
        if self.is_witness(node) {
            return None;
        }
        let covered = self.witnesses.as_ref().and_then(|witnesses| witnesses.covered.get(&node));
        Some(covered.copied().unwrap_or_default())
    }

    pub(super) fn add_witness(&mut self, node: u64) {
        Arc::make_mut(self.witnesses.get_or_insert_default()).nodes.insert(node);
    }

    /// `index` is an entry that has changed the membership.
    pub(super) fn update_witness_records(&mut self, index: LogIndex, members: &[u64]) {
        if let Some(witnesses) = self.witnesses.as_mut().map(Arc::make_mut) {
            witnesses.membership = index;
            witnesses.covered.retain(|node, _| members.contains(node));
        }
    }

    pub(super) fn record_coverage(&mut self, index: LogIndex, coverage: &Coverage) -> Outcome {
        let witnesses = self.witnesses.as_mut().map(Arc::make_mut).ok_or(Refusal::Invalid)?;
        // After a change of the members, the data nodes that cover the horizon may no longer be a majority of the
        // voters.
        let is_outdated = coverage.membership < witnesses.membership;
        // A correct horizon comes from Raft snapshots that were written before this entry existed.
        let is_impossible = coverage.horizon >= index;
        if is_outdated || is_impossible {
            return Err(Refusal::Invalid);
        }
        witnesses.horizon = witnesses.horizon.max(coverage.horizon);
        for (node, snapshot) in &coverage.snapshots {
            let covered = witnesses.covered.entry(*node).or_default();
            *covered = (*covered).max(*snapshot);
        }
        Ok(Reply::Done)
    }
}
