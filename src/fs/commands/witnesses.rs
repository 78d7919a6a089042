//! The records about witnesses: voters that keep a body only until enough data nodes have it.
//!
//! A witness may free all bodies up to a log index, the *horizon*. The horizon rises when the Raft snapshots of enough
//! data nodes cover an index. The state does not know which members vote, so the leader computes the horizon, and
//! proposes it as a [`Coverage`].

use crate::state::State;
use crate::{Coverage, LogIndex, Outcome, Refusal, Reply};
use std::sync::Arc;

impl State {
    /// Whether this node is a witness. That is decided when the node gets its id, and never changes.
    pub fn is_witness(&self, node: u64) -> bool {
        self.witnesses.as_ref().is_some_and(|witnesses| witnesses.nodes.contains(&node))
    }

    /// Witnesses need no body up to this index.
    pub fn horizon(&self) -> LogIndex {
        self.witnesses.as_ref().map_or(LogIndex(0), |witnesses| witnesses.horizon)
    }

    /// Up to which index this node is known to keep all live bodies. `None` if the node is a witness.
    pub fn covered_by(&self, node: u64) -> Option<LogIndex> {
        let covered = self.witnesses.as_ref().and_then(|witnesses| witnesses.covered.get(&node));
        (!self.is_witness(node)).then(|| covered.copied().unwrap_or_default())
    }

    pub(super) fn add_witness(&mut self, node: u64) {
        Arc::make_mut(self.witnesses.get_or_insert_default()).nodes.insert(node);
    }

    /// Record the entry of a new membership, and forget the Raft snapshots of removed nodes.
    pub(super) fn note_membership(&mut self, index: LogIndex, members: &[u64]) {
        if let Some(witnesses) = self.witnesses.as_mut().map(Arc::make_mut) {
            witnesses.membership = index;
            witnesses.covered.retain(|node, _| members.contains(node));
        }
    }

    pub(super) fn record_coverage(&mut self, index: LogIndex, coverage: &Coverage) -> Outcome {
        let witnesses = self.witnesses.as_mut().map(Arc::make_mut).ok_or(Refusal::Invalid)?;
        // A horizon that was computed for an earlier membership may be wrong, because other voters have other
        // majorities.
        if coverage.membership < witnesses.membership || coverage.horizon >= index {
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
