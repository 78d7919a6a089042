//! The state's records about *witnesses*: voters that keep file data only until enough *data nodes* have it.
//!
//! For example, two data nodes and a witness vote. When both data nodes have the file data of the log up to index 100,
//! every majority contains a node with that data, so the witness may free it. 100 is then the *horizon*.
//!
//! The file data in a log entry is its *body*. A data node *covers* the index of its newest Raft snapshot: it is sure
//! to keep the bodies in use up to there. The horizon is the highest index that a majority of the voters covers.
//!
//! The state does not know which members vote, so the leader computes the horizon, and proposes it as a [`Coverage`].
//!
//! The state has these records (`witnesses`) only once the first witness has got its id. They are in an `Arc`, which
//! clones of the state share until one of them changes the records.

use crate::state::State;
use crate::{Coverage, LogIndex, Outcome, Refusal, Reply};
use std::sync::Arc;

impl State {
    /// Whether this node is a witness. That is decided when the node gets its id, and never changes.
    pub fn is_witness(&self, node: u64) -> bool {
        self.witnesses.as_ref().is_some_and(|witnesses| witnesses.nodes.contains(&node))
    }

    /// The index up to which witnesses need no body. 0 in a cluster without witnesses.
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

    /// Record `index` as the last entry that has changed the membership, and forget what removed nodes have covered.
    pub(super) fn update_witness_records(&mut self, index: LogIndex, members: &[u64]) {
        if let Some(witnesses) = self.witnesses.as_mut().map(Arc::make_mut) {
            witnesses.membership = index;
            witnesses.covered.retain(|node, _| members.contains(node));
        }
    }

    /// Record the horizon and the covered indexes that the leader has proposed in the entry `index`. Neither the
    /// horizon nor the index that a node covers ever falls.
    pub(super) fn record_coverage(&mut self, index: LogIndex, coverage: &Coverage) -> Outcome {
        let witnesses = self.witnesses.as_mut().map(Arc::make_mut).ok_or(Refusal::Invalid)?;
        // The leader has computed the horizon for the members as of the entry `coverage.membership`. If a later entry
        // has changed the members, the data nodes that cover the horizon may no longer be a majority of the voters.
        let is_outdated = coverage.membership < witnesses.membership;
        // A correct horizon is below `index`: it comes from Raft snapshots that were written before this entry existed.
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
