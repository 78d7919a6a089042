//! The changes of the membership that a leader makes without a request.
//!
//! For example, node 4 was added to replace node 3, as a *learner*: it receives the log, and does not vote. When node 4
//! has caught up, the leader *promotes* it to a voter instead of node 3.
//!
//! Such a change takes two entries: the first has both the old and the new set of voters (*joint consensus*), and the
//! second only the new set. If a leader fails between the two, the next leader finishes the change.

use super::entries::end_joint_consensus;
use crate::members::changes::{MemberError, MembershipStep, MembershipView};
use crate::replica::Replica;
use openraft::ChangeMembers;
use std::collections::BTreeSet;

impl Replica {
    /// Leader only: make the next step that is due without a request: promote a learner that has caught up, or finish a
    /// joint consensus. Returns whether a step was made.
    pub async fn tend_members(&self) -> Result<bool, MemberError> {
        // A *view* says who the members are, which of them respond, and how far they lag. `fresh_view` waits for new
        // responses, which takes time. So first check whether anything is due in a view that needs no wait: one that is
        // built from the responses of the last `silence_max`.
        if self.leading().is_err() || self.view(self.silence_max).due().is_none() {
            return Ok(false);
        }
        let view = self.fresh_view().await?;
        let Some(step) = view.due() else { return Ok(false) };
        // A learner may be promoted `instead` of another member. If that member is this leader, it transfers
        // leadership, and leaves the step to its successor, because openraft has been less reliable at removing its own
        // leader. Only if the transfer fails, as without another voter, does the leader make the step itself.
        let replaces_leader = matches!(step, MembershipStep::Promote { instead: Some(old), .. } if old == view.own);
        if replaces_leader {
            let successor = self.transfer_to_successor().await;
            if successor.is_some() {
                return Ok(false);
            }
        }

        match step {
            MembershipStep::Finish => tracing::info!("finishing a change of the membership"),
            MembershipStep::Promote { node, instead: None } => {
                tracing::info!("node {node} has caught up and becomes a voter")
            }
            MembershipStep::Promote { node, instead: Some(old) } => {
                tracing::info!("node {node} has caught up and replaces node {old}")
            }
        }
        self.make_step(&view, step).await?;
        Ok(true)
    }

    pub(super) async fn make_step(&self, view: &MembershipView, step: MembershipStep) -> Result<(), MemberError> {
        match step {
            MembershipStep::Finish => self.change(view, end_joint_consensus()).await,
            // The member to be replaced is only a learner, so its removal does not change the voters. This step only
            // removes it. The promotion is then still due, and a later call of `tend_members` makes it.
            MembershipStep::Promote { instead: Some(old), .. } if !view.voters.all().contains(&old) => {
                self.change(view, ChangeMembers::RemoveNodes(BTreeSet::from([old]))).await
            }
            MembershipStep::Promote { node, instead } => {
                self.change_voters(view, view.voters_with(node, instead)).await
            }
        }
    }
}
