//! The checks of the changes that an operator requests: to add, move, promote or remove members. A check changes
//! nothing.

use super::errors::{MemberError, listed};
use super::majorities::must_outnumber;
use super::view::MembershipView;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_protocol::{Member, NodeKind, TargetRole};
use std::collections::BTreeSet;

impl MembershipView {
    pub fn may_add(&self, address: &NodeAddress, becomes: TargetRole) -> Result<(), MemberError> {
        let replaced = match becomes {
            TargetRole::Instead(old) => {
                self.must_be_member(old)?;
                Some(old)
            }
            TargetRole::Voter | TargetRole::Learner => None,
        };
        // The new node may have the address of the member that it replaces.
        if let Some(node) = self.node_at(address, replaced) {
            return Err(format!("{address} is node {node}'s address: give the new node one of its own").into());
        }
        if let Some(old) = replaced
            && let Some(node) = self.learner_replacing(old)
        {
            return Err(MemberError::Refused(format!(
                "node {node} is about to replace node {old} already: start it, or remove it with `keelfs member remove {node}`"
            )));
        }
        self.must_not_be_changing()
    }

    fn learner_replacing(&self, old: NodeId) -> Option<NodeId> {
        let voters = self.voters.all();
        let mut learners = self.nodes.iter().filter(|(node, _)| !voters.contains(node));
        learners.find(|(_, member)| member.becomes == TargetRole::Instead(old)).map(|(node, _)| *node)
    }

    /// The kind of a new node for which the operator has chosen none.
    pub fn default_kind(&self, becomes: TargetRole) -> NodeKind {
        match becomes {
            TargetRole::Instead(old) if self.witnesses.contains(&old) => NodeKind::Witness,
            _ => NodeKind::Data,
        }
    }

    /// The data nodes must still outnumber the witnesses afterwards, or the new witness could never become a voter.
    pub fn may_add_witness(&self, becomes: TargetRole) -> Result<(), MemberError> {
        let replaces_witness = matches!(becomes, TargetRole::Instead(old) if self.witnesses.contains(&old));
        if replaces_witness {
            return Ok(());
        }

        let voters = self.future_voters_beside(becomes);
        let witnesses = voters.intersection(&self.witnesses).count();
        let data_nodes = voters.len() - witnesses;
        let no_more_advice = "";
        must_outnumber(data_nodes, witnesses + 1, "this witness", no_more_advice)
    }

    /// The other voters beside a new node with the role `becomes`, after all pending promotions and replacements.
    fn future_voters_beside(&self, becomes: TargetRole) -> BTreeSet<NodeId> {
        let mut voters = self.voters.all();
        let coming = self.nodes.iter().filter(|(_, member)| member.becomes != TargetRole::Learner);
        voters.extend(coming.map(|(node, _)| *node));
        for role in self.nodes.values().map(|member| member.becomes).chain([becomes]) {
            if let TargetRole::Instead(old) = role {
                voters.remove(&old);
            }
        }
        voters
    }

    /// Returns the member with its new address, or `None` if it has that already.
    ///
    /// The voters stay the same, so this needs no joint consensus. An address only says where to connect, and both ends
    /// of a connection check the other's node id. So the change is safe unless two processes run with the same id.
    pub fn may_move(&self, node: NodeId, address: &NodeAddress) -> Result<Option<Member>, MemberError> {
        let member = self.must_be_member(node)?;
        if let Some(other) = self.node_at(address, Some(node)) {
            return Err(format!("{address} is node {other}'s address: give node {node} one of its own").into());
        }
        if member.address.parse().as_ref() == Ok(address) {
            return Ok(None);
        }
        self.must_not_be_changing()?;
        // Without a majority, the entry of this change would wait in the log, and block all later changes.
        self.must_have_working_majority(&self.voters.all(), &format!("moving node {node}"))?;
        Ok(Some(Member { address: address.to_string(), ..member.clone() }))
    }

    pub fn may_promote(&self, node: NodeId) -> Result<(), MemberError> {
        self.must_be_promotable(node)?;
        self.must_keep_data(&self.voters_with(node, None), &format!("promoting node {node}"))
    }

    pub(super) fn must_be_promotable(&self, node: NodeId) -> Result<(), MemberError> {
        self.must_be_member(node)?;
        self.must_not_be_changing()?;
        if !self.responding.contains(&node) || !self.started.contains(&node) {
            return Err(format!("node {node} does not answer: start it, and promote it when it has caught up").into());
        }
        if !self.has_caught_up(node) {
            let lag = self.lags.get(&node).map_or("everything".into(), |lag| format!("{lag} entries"));
            return Err(format!("node {node} has not caught up: it lacks {lag}; see `keelfs member list`").into());
        }
        self.must_have_working_majority(&self.voters_with(node, None), &format!("promoting node {node}"))
    }

    pub fn may_lead(&self, node: NodeId) -> Result<(), MemberError> {
        self.must_be_member(node)?;
        self.must_not_be_changing()?;
        let fault = if !self.voters.all().contains(&node) {
            "has no vote: promote it first"
        } else if self.witnesses.contains(&node) {
            "is a witness, which would hand over to a data node at once"
        } else if !self.responding.contains(&node) {
            "does not answer: start it"
        } else if !self.has_caught_up(node) {
            "has not caught up: see `keelfs member list`"
        } else if !self.ready.contains(&node) {
            "cannot store changes: see `keelfs status`"
        } else {
            return self.must_have_working_majority(&self.voters.all(), &format!("electing node {node}"));
        };
        Err(format!("node {node} {fault}").into())
    }

    /// The members must be either only voters, or only learners.
    pub fn may_remove(&self, nodes: &BTreeSet<NodeId>) -> Result<(), MemberError> {
        for node in nodes {
            self.must_be_member(*node)?;
        }
        self.must_not_be_changing()?;
        let voters = self.voters.all();
        let are_all_learners = nodes.is_disjoint(&voters);
        if are_all_learners {
            return Ok(());
        }
        if let Some(learner) = nodes.difference(&voters).next() {
            return Err(format!("node {learner} is a learner: remove it with a command of its own").into());
        }
        let remaining = &voters - nodes;
        let what = format!("removing node {}", listed(nodes));
        self.must_keep_data(&remaining, &what)?;
        self.must_have_working_majority(&remaining, &what)
    }

    fn must_be_member(&self, node: NodeId) -> Result<&Member, MemberError> {
        let list = || listed(self.nodes.keys());
        self.nodes.get(&node).ok_or_else(|| format!("node {node} is not a member: the members are {}", list()).into())
    }

    fn must_not_be_changing(&self) -> Result<(), MemberError> {
        if self.voters.are_changing() || !self.committed { Err(MemberError::InProgress) } else { Ok(()) }
    }

    fn node_at(&self, address: &NodeAddress, except: Option<NodeId>) -> Option<NodeId> {
        let mut others = self.nodes.iter().filter(|(node, _)| Some(**node) != except);
        others.find(|(_, member)| member.address.parse().as_ref() == Ok(address)).map(|(node, _)| *node)
    }
}
