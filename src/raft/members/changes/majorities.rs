//! Refuses a change of the membership that would block the cluster, or leave old data on too few disks.
//!
//! In each check, the parameter `voters` is the future voters, whereas `self.voters` is the present ones. `what`
//! describes the change for the text of a refusal, as in "removing node 3".

use super::errors::{MemberError, listed};
use super::view::MembershipView;
use crate::members::voters::Voters;
use keelfs_net::NodeId;
use std::collections::BTreeSet;

const SHRINK_ADVICE: &str = ". To shrink the cluster, name a data node and a witness in one `keelfs member remove`";

impl MembershipView {
    /// Check that a majority of these voters would respond, and store changes.
    pub fn must_have_working_majority(&self, voters: &BTreeSet<NodeId>, what: &str) -> Result<(), MemberError> {
        if voters.is_empty() {
            return Err(format!("{what} would leave the cluster without a voter").into());
        }
        if Voters::from([voters.clone()]).have_majority(|node| self.responding.contains(&node)) {
            return self.must_stay_ready(voters, what);
        }
        let all = voters.len();
        let responding = voters.intersection(&self.responding).count();
        Err(MemberError::Refused(format!(
            "{what} would leave {all} voters of which only {responding} answer, and nothing could be changed any more: first \
             start node {}, or replace it",
            listed(voters.difference(&self.responding))
        )))
    }

    fn must_stay_ready(&self, voters: &BTreeSet<NodeId>, what: &str) -> Result<(), MemberError> {
        let ready = voters.intersection(&self.ready).count();
        if ready > voters.len() / 2 {
            return Ok(());
        }
        // If the present voters have no ready majority either, the change makes nothing worse. It is then enough that a
        // majority of the future voters can store the one entry that changes the membership.
        let is_blocked_already = !self.voters.have_majority(|node| self.ready.contains(&node));
        let able_to_store_change = voters.iter().filter(|node| self.can_store_membership(**node)).count();
        if is_blocked_already && able_to_store_change > voters.len() / 2 {
            return Ok(());
        }
        Err(MemberError::Refused(format!(
            "{what} would leave {} voters of which only {ready} can store changes: first let node {} catch up, as \
             `keelfs status` advises, or replace it",
            voters.len(),
            listed(voters.difference(&self.ready))
        )))
    }

    /// Check that a majority of these voters has the bodies that witnesses have freed, or can get them.
    pub(super) fn must_keep_data(&self, voters: &BTreeSet<NodeId>, what: &str) -> Result<(), MemberError> {
        let data_nodes = voters - &self.witnesses;
        let has_no_witness = data_nodes == *voters;
        if has_no_witness {
            return Ok(());
        }
        must_outnumber(data_nodes.len(), voters.len() - data_nodes.len(), what, SHRINK_ADVICE)?;
        // A data node that lacks the bodies can fetch them from its peers, but only if it is running.
        let not_covering = &data_nodes - &self.covering;
        let without_bodies = &not_covering - &self.responding;
        if data_nodes.len() - without_bodies.len() > voters.len() / 2 {
            return Ok(());
        }
        let lacking = listed(&without_bodies);
        Err(format!("{what} would leave too few copies of older data: first start node {lacking}, or replace it")
            .into())
    }
}

/// Check that the data nodes outnumber the witnesses, so that every majority contains a data node.
pub(super) fn must_outnumber(
    data_nodes: usize,
    witnesses: usize,
    what: &str,
    more_advice: &str,
) -> Result<(), MemberError> {
    if data_nodes > witnesses {
        return Ok(());
    }
    Err(MemberError::Refused(format!(
        "{what} would leave the data nodes without a majority ({data_nodes} of {} voters), and older data on too few \
         disks: first add a data node{more_advice}",
        data_nodes + witnesses
    )))
}
