//! Has openraft append the entries that change the membership.
//!
//! The caller has checked each change against a [`MembershipView`]: the membership and the condition of its members at
//! one moment. The membership may have changed since that check, so openraft appends an entry only if the membership is
//! still the one of that view.
//!
//! The voters change by *joint consensus*, in two entries. The first has both the old and the new set of voters, and
//! the second only the new set.

use crate::base::types::{LogId, Membership, Payload, Types};
use crate::members::changes::to_member_error;
use crate::members::changes::{Changes, MemberError, MembershipView};
use crate::replica::Replica;
use keelfs_net::NodeId;
use keelfs_protocol::TryError;
use openraft::ChangeMembers;
use openraft::raft::Precondition;
use std::collections::BTreeSet;

/// openraft's parameter `retain`: whether removed voters stay as learners. They do not, but leave the cluster.
const KEEP_AS_LEARNERS: bool = false;

impl Replica {
    /// Make a change that needs one entry, if the membership is still the one that was checked.
    pub(super) async fn change(&self, view: &MembershipView, changes: Changes) -> Result<(), MemberError> {
        let changed = self.raft.change_membership_if(changes, KEEP_AS_LEARNERS, follows(view.entry)).await;
        changed.map(drop).map_err(|error| to_member_error(error, view.entry, self.membership_entry()))
    }

    /// Change to these voters by joint consensus, if the membership is still the one that was checked.
    ///
    /// This function appends the joint membership itself, so that the new voters stand alone only after majorities of
    /// both sets have committed that entry.
    ///
    /// Otherwise openraft would add or remove a single voter with one entry (its `next_membership`). A membership takes
    /// effect, and is shown to users, as soon as its entry is appended, although a later leader may still discard the
    /// entry. So with one entry:
    ///
    /// * A new node would show as a voter, and its setup could end, before a majority of the new voters has the log.
    /// * A node would show as removed, but would be a voter again if the entry were discarded.
    pub(super) async fn change_voters(
        &self,
        view: &MembershipView,
        voters: BTreeSet<NodeId>,
    ) -> Result<(), MemberError> {
        // A witness votes, but keeps no file data from before a log index, the *horizon*. So a majority of the new
        // voters must be other nodes, which have that data. `hold_horizon` waits until that is so, and returns a lock
        // that keeps the horizon from rising until the change is complete.
        let has_witness = !voters.is_disjoint(&view.witnesses);
        let horizon_lock = if has_witness { Some(self.hold_horizon(&voters).await?) } else { None };

        // Check again that a majority of the new voters works. A node may have failed since the caller's check, during
        // a transfer of leadership or during the wait for the lock. `fresh_view_when` waits until the check passes, but
        // after a timeout it returns a view that fails the check. So the check is repeated on the returned view.
        let must_have_working_majority =
            |view: &MembershipView| view.must_have_working_majority(&voters, "this change");
        let fresh_view = self.fresh_view_when(|view| must_have_working_majority(view).is_ok()).await?;
        must_have_working_majority(&fresh_view)?;

        // The fresh view has only told who works. The change is built on the membership that the caller has checked.
        let joint = Membership::new(vec![view.voters.all(), voters], view.nodes.clone()).map_err(|e| e.to_string())?;
        let raft = self.raft.clone();
        let checked = view.entry;
        // A task of its own appends both entries, even if the caller is cancelled.
        let task = tokio::spawn(async move {
            let _horizon_lock = horizon_lock;
            // openraft puts the membership into the given payload, which is blank because the entry has no command.
            let first = raft.append_membership(joint, Payload::Blank, follows(checked)).await?;
            raft.change_membership_if(end_joint_consensus(), KEEP_AS_LEARNERS, follows(Some(first.log_id))).await
        });
        let changed = task.await.map_err(|_| TryError::Unknown)?;
        changed.map(drop).map_err(|error| to_member_error(error, checked, self.membership_entry()))
    }

    /// The log entry of the membership that is in effect.
    fn membership_entry(&self) -> Option<LogId> {
        *self.parts.metrics.membership().log_id()
    }
}

/// The change that ends a joint consensus. It adds no voter, and of the two sets of voters only the new one remains.
pub(super) fn end_joint_consensus() -> Changes {
    ChangeMembers::AddVoterIds(BTreeSet::new())
}

/// The condition that the current membership is the one of this entry.
fn follows(last_membership_log_id: Option<LogId>) -> [Precondition<Types>; 1] {
    [Precondition::LastMembershipLogId { last_membership_log_id }]
}
