//! Has openraft append the entries that change the membership, if the membership is still the one that was checked.

use crate::base::types::{LogId, Membership, Payload, Types};
use crate::members::changes::to_member_error;
use crate::members::changes::{Changes, MemberError, MembershipView};
use crate::replica::Replica;
use keelfs_net::NodeId;
use keelfs_protocol::TryError;
use openraft::ChangeMembers;
use openraft::raft::Precondition;
use std::collections::BTreeSet;

/// openraft's parameter `retain`: whether removed voters stay as learners.
const KEEP_AS_LEARNERS: bool = false;

impl Replica {
    /// Make a change that needs one entry.
    pub(super) async fn change(&self, view: &MembershipView, changes: Changes) -> Result<(), MemberError> {
        let changed = self.raft.change_membership_if(changes, KEEP_AS_LEARNERS, follows(view.entry)).await;
        changed.map(drop).map_err(|error| to_member_error(error, view.entry, self.membership_entry()))
    }

    /// Change to these voters by joint consensus.
    ///
    /// This function appends the joint membership itself. Otherwise openraft would add or remove a single voter with
    /// one entry (its `next_membership`). A membership takes effect, and is shown to users, as soon as its entry is
    /// appended, although a later leader may still discard the entry. So with one entry:
    ///
    /// * A new node would show as a voter, and its setup could end, before a majority of the new voters has the log.
    /// * A node would show as removed, but would be a voter again if the entry were discarded.
    pub(super) async fn change_voters(
        &self,
        view: &MembershipView,
        voters: BTreeSet<NodeId>,
    ) -> Result<(), MemberError> {
        // The horizon must not rise until the change is complete.
        let has_witness = !voters.is_disjoint(&view.witnesses);
        let horizon_lock = if has_witness { Some(self.hold_horizon(&voters).await?) } else { None };

        // A node may have failed since the caller's check, during a transfer of leadership or during the wait for the
        // lock. After a timeout, `fresh_view_when` returns a view that fails the check.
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
            let first = raft.append_membership(joint, Payload::Blank, follows(checked)).await?;
            raft.change_membership_if(end_joint_consensus(), KEEP_AS_LEARNERS, follows(Some(first.log_id))).await
        });
        let changed = task.await.map_err(|_| TryError::Unknown)?;
        changed.map(drop).map_err(|error| to_member_error(error, checked, self.membership_entry()))
    }

    fn membership_entry(&self) -> Option<LogId> {
        *self.parts.metrics.membership().log_id()
    }
}

/// This change adds no voter, and of the two sets of voters only the new one remains.
pub(super) fn end_joint_consensus() -> Changes {
    ChangeMembers::AddVoterIds(BTreeSet::new())
}

fn follows(last_membership_log_id: Option<LogId>) -> [Precondition<Types>; 1] {
    [Precondition::LastMembershipLogId { last_membership_log_id }]
}
