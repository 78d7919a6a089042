//! The rules for changes of the membership.
//!
//! A new node is a *learner* first: it receives the log and does not vote. When it has caught up, the leader makes it a
//! *voter*, if that is its purpose. A node that replaces another one takes its place in the same step. While voters
//! change, two sets of voters count (joint consensus), so any number of them may change together, and two majorities
//! always have a common node. (Ongaro's thesis, chapter 4; openraft, `docs/cluster_control/joint-consensus.md`.)
//!
//! This module refuses unsafe changes before openraft is asked. For example, one of three voters is down, and the
//! operator removes another one. openraft would begin that change, but finishing it needs both remaining voters, and
//! one of them is down. No other entry could be committed either until the failed node is back. To prevent that, a
//! member counts as alive only if it has responded since the change was requested.
//!
//! Witnesses add a second rule. They vote, but free old bodies. Every majority must contain a node that has those
//! bodies, so the data nodes must remain a majority of the voters.
//!
//! Decision: the membership itself records what each learner is to become, its *target role*, and every leader acts on
//! that. So `join` need not wait until the new node has caught up, and a change of leaders does not matter. If a leader
//! fails while there are two sets of voters, the next leader finishes the change.

use super::catching_up::{BEHIND_BYTES, CLOSE_BYTES};
use super::disks::Disks;
use super::progress::{lacking_bytes, lag, responding};
use super::voters::Voters;
use crate::base::types::{LogId, Types};
use keelfs_base::limits::MEMBER_NAME_BYTES_MAX;
use keelfs_fs::State;
use keelfs_log::Log;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_protocol::{Member, NodeKind, TargetRole, TryError};
use openraft::errors::ChangeMembershipError::{InProgress, UncommittedLeaderLog};
use openraft::errors::{ClientWriteError, PreconditionFailed, RaftError};
use openraft::{ChangeMembers, RaftMetrics};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A learner that lacks at most so many entries has caught up, unless they are large. A busy cluster always has some
/// entries in flight, so the lag may never reach 0.
const LAG_ENTRIES_MAX: u64 = 256;
/// A member that lacks so many entries is far behind. With fewer, it may be only a moment behind.
const BEHIND_ENTRIES: u64 = 5000;
/// The text of [`MemberError::InProgress`]. That condition ends by itself, usually within a second.
pub const IN_PROGRESS: &str = "another change of the membership is in progress: wait a moment and try again";
const SHRINK_ADVICE: &str = ". To shrink the cluster, name a data node and a witness in one `keelfs member remove`";

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    #[error(transparent)]
    Failed(#[from] TryError),
    /// The change would harm the cluster, or makes no sense. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// Nothing was changed, and the same request may succeed in a moment.
    #[error("{IN_PROGRESS}")]
    InProgress,
}

/// Between nodes, a refusal travels as its text, so `InProgress` is recognized by its text too.
impl From<String> for MemberError {
    fn from(why: String) -> MemberError {
        if why == IN_PROGRESS { MemberError::InProgress } else { MemberError::Refused(why) }
    }
}

/// Check the name of a member. It must fit on one line.
pub fn member_name(text: &str) -> Result<String, String> {
    if text.len() > MEMBER_NAME_BYTES_MAX {
        return Err(format!("a node's name has at most {MEMBER_NAME_BYTES_MAX} bytes, not {}", text.len()));
    }
    if text.chars().any(char::is_control) {
        return Err("a node's name cannot contain control characters".into());
    }
    Ok(text.into())
}

/// The membership and the condition of each member at one moment, as the leader sees them.
///
/// The methods `may_…` check a requested change, with the help of the methods `must_…`. Their parameter `what`
/// describes the change for the text of a refusal, as in "removing node 3".
#[derive(Clone, Debug)]
pub struct MembershipView {
    pub own: NodeId,
    pub voters: Voters,
    pub nodes: BTreeMap<NodeId, Member>,
    /// The log entry of this membership.
    pub entry: Option<LogId>,
    /// That entry is committed, and applied here.
    pub committed: bool,
    /// The members that respond, this node included.
    pub responding: BTreeSet<NodeId>,
    /// The responding members that can store the next change now: they are neither full nor far behind. The others
    /// still vote, but a majority that depends on them commits no data.
    pub ready: BTreeSet<NodeId>,
    /// How many of the leader's entries each member may still lack. Not listed: members of unknown progress.
    pub lags: BTreeMap<NodeId, u64>,
    /// How many bytes of applied entries each other member lacks.
    pub lacking_bytes: BTreeMap<NodeId, u64>,
    /// The members that have run at least once: the state has recorded a start of their process.
    pub started: BTreeSet<NodeId>,
    pub witnesses: BTreeSet<NodeId>,
    /// The data nodes that *cover* the bodies that witnesses may free: they are known to have all of these bodies.
    pub covering: BTreeSet<NodeId>,
}

/// A step that a leader makes without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// Finish a change of the voters.
    Finish,
    /// Make the learner `node` a voter, and remove the member `instead` that it replaces.
    Promote { node: NodeId, instead: Option<NodeId> },
}

impl MembershipView {
    /// `within`: members that have responded within this time count as alive.
    pub fn new(metrics: &RaftMetrics<Types>, state: &State, log: &Log, disks: &Disks, within: Duration) -> Self {
        let membership = &metrics.membership_config;
        let nodes: BTreeMap<_, _> = membership.nodes().map(|(node, member)| (*node, member.clone())).collect();
        let is_applied = membership.log_id().is_none_or(|entry| entry.index <= state.applied().0);
        let responding = responding(metrics, within);
        let lacking_bytes = lacking_bytes(metrics, log, state.applied());
        let is_ready = |node: &NodeId| disks.has_space(*node) && !is_far_behind(metrics, &lacking_bytes, *node);
        MembershipView {
            own: metrics.id,
            voters: Voters::of(membership),
            entry: *membership.log_id(),
            committed: metrics.committed_membership_config == *membership && is_applied,
            ready: responding.iter().copied().filter(is_ready).collect(),
            responding,
            lags: nodes.keys().filter_map(|node| Some((*node, lag(metrics, *node)?))).collect(),
            lacking_bytes,
            started: nodes.keys().copied().filter(|node| state.node_start(*node).is_some()).collect(),
            witnesses: nodes.keys().copied().filter(|node| state.is_witness(*node)).collect(),
            // Witnesses may free the bodies up to the index `horizon`. `covered_by` is the index up to which a data
            // node has all bodies. For a witness, it is `None`, which is less than every `Some`.
            covering: nodes.keys().copied().filter(|node| state.covered_by(*node) >= Some(state.horizon())).collect(),
            nodes,
        }
    }

    /// The member with this id, or a refusal that lists the members.
    fn must_be_member(&self, node: NodeId) -> Result<&Member, MemberError> {
        let list = || listed(self.nodes.keys());
        self.nodes.get(&node).ok_or_else(|| format!("node {node} is not a member: the members are {}", list()).into())
    }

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

    /// Whether the member can store the entry that changes the membership. A member with a full disk can do so too,
    /// because it has a reserve for such entries, but only if it lacks no earlier entry.
    pub fn can_store_membership(&self, node: NodeId) -> bool {
        self.ready.contains(&node) || (self.responding.contains(&node) && self.lags.get(&node) == Some(&0))
    }

    /// Check that a majority of these future voters is ready: neither full nor far behind.
    fn must_stay_ready(&self, voters: &BTreeSet<NodeId>, what: &str) -> Result<(), MemberError> {
        let ready = voters.intersection(&self.ready).count();
        if ready > voters.len() / 2 {
            return Ok(());
        }
        // If the present voters have no ready majority either, the change makes nothing worse. It is then enough that
        // a majority of the future voters can store the change itself.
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
    fn must_keep_data(&self, voters: &BTreeSet<NodeId>, what: &str) -> Result<(), MemberError> {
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

    /// The voters after the learner `node` has become one of them, in place of `instead`.
    pub fn voters_with(&self, node: NodeId, instead: Option<NodeId>) -> BTreeSet<NodeId> {
        self.voters.all().into_iter().filter(|voter| Some(*voter) != instead).chain([node]).collect()
    }

    /// The kind of a new node for which the operator has chosen none: a witness if it replaces a witness, and otherwise
    /// a data node.
    pub fn default_kind(&self, becomes: TargetRole) -> NodeKind {
        match becomes {
            TargetRole::Instead(old) if self.witnesses.contains(&old) => NodeKind::Witness,
            _ => NodeKind::Data,
        }
    }

    /// Check the addition of a witness with this target role. The data nodes must still outnumber the witnesses
    /// afterwards, or the new witness could never become a voter.
    pub fn may_add_witness(&self, becomes: TargetRole) -> Result<(), MemberError> {
        // A witness that replaces a witness changes neither number.
        let replaces_witness = matches!(becomes, TargetRole::Instead(old) if self.witnesses.contains(&old));
        if replaces_witness {
            return Ok(());
        }

        // The voters after all pending promotions and replacements, without the new witness.
        let mut voters = self.voters.all();
        let coming = self.nodes.iter().filter(|(_, member)| member.becomes != TargetRole::Learner);
        voters.extend(coming.map(|(node, _)| *node));
        for role in self.nodes.values().map(|member| member.becomes).chain([becomes]) {
            if let TargetRole::Instead(old) = role {
                voters.remove(&old);
            }
        }
        let witnesses = voters.intersection(&self.witnesses).count();
        must_outnumber(voters.len() - witnesses, witnesses + 1, "this witness", "")
    }

    pub fn has_caught_up(&self, node: NodeId) -> bool {
        let lacks_few_entries = self.lags.get(&node).is_some_and(|lag| *lag <= LAG_ENTRIES_MAX);
        let lacks_few_bytes = self.lacking_bytes.get(&node).is_none_or(|bytes| *bytes < CLOSE_BYTES);
        lacks_few_entries && lacks_few_bytes
    }

    /// Check that no other change is in progress.
    fn must_be_settled(&self) -> Result<(), MemberError> {
        if self.voters.are_changing() || !self.committed { Err(MemberError::InProgress) } else { Ok(()) }
    }

    /// The node with this address, other than `except`.
    fn node_at(&self, address: &NodeAddress, except: Option<NodeId>) -> Option<NodeId> {
        let mut others = self.nodes.iter().filter(|(node, _)| Some(**node) != except);
        others.find(|(_, member)| member.address.parse().as_ref() == Ok(address)).map(|(node, _)| *node)
    }

    /// Check a change of a member's address. Returns the member with its new address, or `None` if it has that already.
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
        self.must_be_settled()?;
        // Without a majority, the entry of this change would wait in the log, and block all later changes.
        self.must_have_working_majority(&self.voters.all(), &format!("moving node {node}"))?;
        Ok(Some(Member { address: address.to_string(), ..member.clone() }))
    }

    /// Check the addition of a learner at this address, with this target role.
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
        self.must_be_settled()
    }

    /// The learner that is about to replace the member `old`.
    fn learner_replacing(&self, old: NodeId) -> Option<NodeId> {
        let voters = self.voters.all();
        let mut learners = self.nodes.iter().filter(|(node, _)| !voters.contains(node));
        learners.find(|(_, member)| member.becomes == TargetRole::Instead(old)).map(|(node, _)| *node)
    }

    /// Check the promotion of a learner to a voter.
    pub fn may_promote(&self, node: NodeId) -> Result<(), MemberError> {
        self.must_be_promotable(node)?;
        self.must_keep_data(&self.voters_with(node, None), &format!("promoting node {node}"))
    }

    /// Check that this learner runs and has caught up, and that the voters would work with it.
    fn must_be_promotable(&self, node: NodeId) -> Result<(), MemberError> {
        self.must_be_member(node)?;
        self.must_be_settled()?;
        if !self.responding.contains(&node) || !self.started.contains(&node) {
            return Err(format!("node {node} does not answer: start it, and promote it when it has caught up").into());
        }
        if !self.has_caught_up(node) {
            let lag = self.lags.get(&node).map_or("everything".into(), |lag| format!("{lag} entries"));
            return Err(format!("node {node} has not caught up: it lacks {lag}; see `keelfs member list`").into());
        }
        self.must_have_working_majority(&self.voters_with(node, None), &format!("promoting node {node}"))
    }

    /// Check the removal of these members: either only voters, or only learners.
    pub fn may_remove(&self, nodes: &BTreeSet<NodeId>) -> Result<(), MemberError> {
        for node in nodes {
            self.must_be_member(*node)?;
        }
        self.must_be_settled()?;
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

    /// The step that the leader should make now by itself, if there is one.
    pub fn due(&self) -> Option<MembershipStep> {
        if !self.committed {
            return None;
        }
        if self.voters.are_changing() {
            return Some(MembershipStep::Finish);
        }
        let voters = self.voters.all();
        let mut learners = self.nodes.iter().filter(|(node, _)| !voters.contains(node));
        learners.find_map(|(node, member)| self.due_promotion(*node, member.becomes))
    }

    /// The promotion of this learner, if its target role asks for one and the promotion is safe now.
    fn due_promotion(&self, node: NodeId, becomes: TargetRole) -> Option<MembershipStep> {
        let instead = match becomes {
            TargetRole::Learner => return None,
            TargetRole::Voter => None,
            // The old node may have been removed meanwhile.
            TargetRole::Instead(old) => Some(old).filter(|old| self.nodes.contains_key(old)),
        };
        let after = self.voters_with(node, instead);
        // Nobody sees the text of these refusals.
        let what = "this";
        // `must_be_promotable` checks the present voters plus the learner. But the member that the learner replaces
        // leaves in the same change, so the voters `after` must have a working majority without that member.
        let is_safe = self.must_be_promotable(node).is_ok()
            && self.must_have_working_majority(&after, what).is_ok()
            && self.must_keep_data(&after, what).is_ok();
        is_safe.then_some(MembershipStep::Promote { node, instead })
    }
}

/// Whether a member needs a Raft snapshot, or lacks many entries or many bytes.
fn is_far_behind(metrics: &RaftMetrics<Types>, lacking_bytes: &BTreeMap<NodeId, u64>, node: NodeId) -> bool {
    let last = metrics.last_log_index.unwrap_or(0);
    // A member of unknown progress counts as lacking all entries.
    let lag = lag(metrics, node).unwrap_or(last);
    let last_on_member = last - lag;
    // The member lacks entries that this node has purged, and can no longer send.
    let needs_snapshot = metrics.purged.is_some_and(|purged| purged.index > last_on_member);
    let lacks_many_bytes = lacking_bytes.get(&node).is_some_and(|bytes| *bytes >= BEHIND_BYTES);
    needs_snapshot || lag >= BEHIND_ENTRIES || lacks_many_bytes
}

/// Check that the data nodes outnumber the witnesses, so that every majority contains a data node.
fn must_outnumber(data_nodes: usize, witnesses: usize, what: &str, more_advice: &str) -> Result<(), MemberError> {
    if data_nodes > witnesses {
        return Ok(());
    }
    Err(MemberError::Refused(format!(
        "{what} would leave the data nodes without a majority ({data_nodes} of {} voters), and older data on too few \
         disks: first add a data node{more_advice}",
        data_nodes + witnesses
    )))
}

fn listed<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    nodes.into_iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

pub type Changes = ChangeMembers<NodeId, Member>;

/// Translate openraft's error about a change of the membership. The main question is whether anything was changed.
///
/// A change of the voters has two steps: one entry with both sets of voters, and then one with only the new set. Each
/// step names the membership that it expects to replace. An error may come from either step.
///
/// `checked` is the entry of the membership for which the change was checked, and which the first step expects. `now`
/// is the entry of the current membership. If the two are equal, nothing was changed. If they differ, the first step
/// may have been made.
pub fn to_member_error(
    error: RaftError<Types, ClientWriteError<Types>>,
    checked: Option<LogId>,
    now: Option<LogId>,
) -> MemberError {
    let error = match error {
        RaftError::Fatal(fatal) => return TryError::Stopped { why: fatal.to_string() }.into(),
        RaftError::APIError(error) => error,
    };
    match error {
        // The entry was appended, and may be committed under another leader.
        ClientWriteError::LogEntryDiscarded(_) => TryError::Unknown.into(),
        // The first step expected the checked membership, and another change had replaced that.
        ClientWriteError::PreconditionFailed(PreconditionFailed::LastMembershipLogIdMismatch { expected, .. })
            if expected == checked =>
        {
            MemberError::InProgress
        }
        ClientWriteError::ForwardToLeader(_) if now == checked => TryError::NotLeader { leader: None }.into(),
        ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_)) if now == checked => {
            MemberError::InProgress
        }
        // The error may come from the second step. If so, this leader or the next one will finish the change.
        ClientWriteError::ForwardToLeader(_)
        | ClientWriteError::PreconditionFailed(_)
        | ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_)) => TryError::Unknown.into(),
        other => MemberError::Refused(other.to_string()),
    }
}

#[cfg(test)]
mod tests;
