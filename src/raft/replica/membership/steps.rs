//! The changes of the membership that a leader makes without a request.

use super::entries::end_joint_consensus;
use crate::members::changes::{MemberError, MembershipStep, MembershipView};
use crate::replica::Replica;
use openraft::ChangeMembers;
use std::collections::BTreeSet;

impl Replica {
    /// Leader only: make the next step that is due without a request: promote a learner that has caught up, or finish a
    /// joint consensus. Returns whether a step was made.
    pub async fn tend_members(&self) -> Result<bool, MemberError> {
        // `fresh_view` waits for new responses, which takes time. So first check whether anything is due at all.
        if self.leading().is_err() || self.view(self.silence_max).due().is_none() {
            return Ok(false);
        }
        let view = self.fresh_view().await?;
        let Some(step) = view.due() else { return Ok(false) };
        // A leader that is to be replaced leaves the step to its successor, if it can.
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
            // The member to be replaced is only a learner, so this step only removes it. A later call of `tend_members`
            // makes the promotion.
            MembershipStep::Promote { instead: Some(old), .. } if !view.voters.all().contains(&old) => {
                self.change(view, ChangeMembers::RemoveNodes(BTreeSet::from([old]))).await
            }
            MembershipStep::Promote { node, instead } => {
                self.change_voters(view, view.voters_with(node, instead)).await
            }
        }
    }
}
