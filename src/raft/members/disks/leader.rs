//! How the leader decides whether the disks have space for a command that adds data ([`keelfs_fs::Command::grows`]).
//!
//! | the leader's disk | a majority has space | then |
//! |---|---|---|
//! | has space | yes, or no majority responds at all | propose |
//! | has space | no | refuse: `NoSpace` |
//! | is full | yes | transfer leadership to a node with space, which proposes |
//! | is full | no | refuse: `NoSpace` |
//!
//! Witnesses need one more rule. Suppose that the voters are the leader, a data node that is far behind, and a witness:
//!
//! 1. The witness may free data only when both data nodes have it. So its disk becomes full.
//! 2. The leader and the lagging node are a majority with space, so by the table, the leader would go on proposing.
//! 3. But the lagging node cannot acknowledge new entries yet. So each commit needs the witness, and uses its reserve.
//! 4. When that reserve is used up, nothing can be committed until the lagging node has caught up.
//!
//! So while a witness is full, a node that is far behind counts as full too, and the leader refuses in step 2.

use super::{Disks, FULL_BYTES, SILENT_AFTER};
use crate::members::voters::Voters;
use keelfs_net::NodeId;
use std::time::{Duration, Instant};

/// How long a full leader tries to transfer leadership.
const TRANSFER_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Propose,
    Transfer,
    Refuse,
}

/// How a full leader's attempt to transfer leadership stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferAttempt {
    /// It may still succeed, so proposers should look for the new leader.
    Running,
    /// No other node has taken over within [`TRANSFER_TIME`], so the cluster counts as full.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskState {
    Silent,
    Full,
    HasSpace,
}

impl Disks {
    /// `in_flight` is the bytes of the proposals in progress, which count as written already.
    pub fn decide(&self, voters: &Voters, in_flight: u64) -> Decision {
        let has_full_witness = self.free_on_witnesses(in_flight) < FULL_BYTES;
        let is_full = |node, free| free < FULL_BYTES || (has_full_witness && self.is_far_behind(node));
        let first_decision = *self.known.lock().first_decision.get_or_insert_with(Instant::now);
        let is_new_leader = first_decision.elapsed() < SILENT_AFTER;
        decide(voters, self.own, |node| match self.free_at(node, in_flight) {
            // A new leader may not have got the node's first report yet.
            None if is_new_leader => DiskState::HasSpace,
            None => DiskState::Silent,
            Some(bytes) if is_full(node, bytes) => DiskState::Full,
            Some(_) => DiskState::HasSpace,
        })
    }

    /// Begin an attempt to transfer leadership, which a background task then makes (`storage::housekeeping`). Does not
    /// begin one while the previous attempt runs, or in the pause of twice [`TRANSFER_TIME`] after its failure.
    pub fn request_transfer(&self) -> TransferAttempt {
        let mut known = self.known.lock();
        let attempt_and_pause = 3 * TRANSFER_TIME;
        known.transferring_since.take_if(|since| since.elapsed() > attempt_and_pause);
        let since = known.transferring_since.get_or_insert_with(Instant::now);
        if since.elapsed() < TRANSFER_TIME { TransferAttempt::Running } else { TransferAttempt::Failed }
    }

    pub fn is_transferring(&self) -> bool {
        self.known.lock().transferring_since.is_some_and(|since| since.elapsed() < TRANSFER_TIME)
    }

    /// Call this while another node leads.
    pub fn forget_leadership(&self) {
        let mut known = self.known.lock();
        known.transferring_since = None;
        known.first_decision = None;
    }
}

/// Decide by the table at the top of this file.
pub(super) fn decide(voters: &Voters, own: NodeId, state: impl Fn(NodeId) -> DiskState) -> Decision {
    let majority_has_space = voters.have_majority(|node| state(node) == DiskState::HasSpace);
    let majority_responds = voters.have_majority(|node| state(node) != DiskState::Silent);
    let leader_has_space = state(own) == DiskState::HasSpace;
    match (leader_has_space, majority_has_space) {
        (true, true) => Decision::Propose,
        // The cluster lacks a majority, not space. So the command waits until the caller's timeout, like any other.
        (true, false) if !majority_responds => Decision::Propose,
        (false, true) => Decision::Transfer,
        _ => Decision::Refuse,
    }
}
