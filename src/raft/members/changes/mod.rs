//! The rules for changes of the membership.
//!
//! A new node is a *learner* first: it receives the log and does not vote. When it has caught up, the leader makes it a
//! *voter*, if that is its purpose. A node that replaces another one takes its place in the same step. While voters
//! change, two sets of voters count (joint consensus), so any number of them may change together, and two majorities
//! always have a common node. (Ongaro's thesis, chapter 4; openraft, `docs/cluster_control/joint-consensus.md`.)
//!
//! Refusals are decided here, before openraft is asked. openraft would begin a change that the remaining voters cannot
//! finish, and until they can, nothing else would be committed either. So only members that have responded since the
//! request count as alive.
//!
//! Decision: the membership itself contains what a learner becomes, and every leader acts on it. So `join` does not
//! wait until the new node has caught up, and a change of leaders does not matter. A change that was interrupted, with
//! two sets of voters, is finished by the next leader.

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

/// A learner that lacks at most so many entries has caught up, unless they are large. The rest is in flight.
const LAG_ENTRIES_MAX: u64 = 256;
/// A member that lacks fewer entries than this may only be a moment behind.
const BEHIND_ENTRIES: u64 = 5000;
/// The refusal that ends by itself, usually within a second.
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

/// On the wire, a refusal is its text.
impl From<String> for MemberError {
    fn from(why: String) -> MemberError {
        if why == IN_PROGRESS { MemberError::InProgress } else { MemberError::Refused(why) }
    }
}

/// Check the name of a member. It must fit on one line.
pub fn member_name(text: &str) -> Result<String, String> {
    match (text.len() <= MEMBER_NAME_BYTES_MAX, text.chars().any(char::is_control)) {
        (true, false) => Ok(text.into()),
        (false, _) => Err(format!("a node's name has at most {MEMBER_NAME_BYTES_MAX} bytes, not {}", text.len())),
        (true, true) => Err("a node's name cannot contain control characters".into()),
    }
}

/// What a decision about a change depends on.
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
    /// Those of them that can store the next change now: they are neither full nor far behind. The others still vote,
    /// but a majority that depends on them commits no data.
    pub ready: BTreeSet<NodeId>,
    /// Entries of this log that each member is not known to have.
    pub lags: BTreeMap<NodeId, u64>,
    pub lacking_bytes: BTreeMap<NodeId, u64>,
    /// The members whose start is known to the cluster.
    pub started: BTreeSet<NodeId>,
    pub witnesses: BTreeSet<NodeId>,
    /// The data nodes that are known to have all bodies that witnesses may free.
    pub covering: BTreeSet<NodeId>,
}

/// A step that a leader makes without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// Finish a change of the voters.
    Finish,
    Promote {
        node: NodeId,
        instead: Option<NodeId>,
    },
}

impl MembershipView {
    /// `within`: members that have responded within this time count as alive.
    pub fn new(metrics: &RaftMetrics<Types>, state: &State, log: &Log, disks: &Disks, within: Duration) -> Self {
        let membership = &metrics.membership_config;
        let nodes: BTreeMap<_, _> = membership.nodes().map(|(node, member)| (*node, member.clone())).collect();
        let is_applied = membership.log_id().is_none_or(|entry| entry.index <= state.applied().0);
        let responding = responding(metrics, within);
        let lacking_bytes = lacking_bytes(metrics, log, state.applied());
        let is_behind = |node| {
            let last = metrics.last_log_index.unwrap_or(0);
            let lag = lag(metrics, node).unwrap_or(last);
            let needs_snapshot = metrics.purged.is_some_and(|purged| purged.index > last - lag);
            needs_snapshot || lag >= BEHIND_ENTRIES || lacking_bytes.get(&node) >= Some(&BEHIND_BYTES)
        };
        MembershipView {
            own: metrics.id,
            voters: Voters::of(membership),
            entry: *membership.log_id(),
            committed: metrics.committed_membership_config == *membership && is_applied,
            ready: responding.iter().copied().filter(|node| disks.has_space(*node) && !is_behind(*node)).collect(),
            responding,
            lags: nodes.keys().filter_map(|node| Some((*node, lag(metrics, *node)?))).collect(),
            lacking_bytes,
            started: nodes.keys().copied().filter(|node| state.node_start(*node).is_some()).collect(),
            witnesses: nodes.keys().copied().filter(|node| state.is_witness(*node)).collect(),
            covering: nodes.keys().copied().filter(|node| state.covered_by(*node) >= Some(state.horizon())).collect(),
            nodes,
        }
    }

    fn known(&self, node: NodeId) -> Result<&Member, MemberError> {
        let list = || listed(self.nodes.keys());
        self.nodes.get(&node).ok_or_else(|| format!("node {node} is not a member: the members are {}", list()).into())
    }

    /// Check that a majority of these voters would respond, and store changes.
    pub fn must_live(&self, voters: &BTreeSet<NodeId>, what: &str) -> Result<(), MemberError> {
        let silent: Vec<_> = voters.difference(&self.responding).map(u64::to_string).collect();
        let (all, responding) = (voters.len(), voters.len() - silent.len());
        match Voters::from([voters.clone()]).have_majority(|node| self.responding.contains(&node)) {
            _ if all == 0 => Err(format!("{what} would leave the cluster without a voter").into()),
            true => self.must_stay_ready(voters, what),
            false => Err(format!(
                "{what} would leave {all} voters of which only {responding} answer, and nothing could be changed any more: first \
                 start node {}, or replace it",
                silent.join(", ")
            ).into()),
        }
    }

    /// Whether the member can store a change of the membership. A full node has a reserve for that, unless it is behind.
    pub fn can_follow(&self, node: NodeId) -> bool {
        self.ready.contains(&node) || (self.responding.contains(&node) && self.lags.get(&node) == Some(&0))
    }

    /// A cluster that is full anyway may change, if the change can be committed.
    fn must_stay_ready(&self, voters: &BTreeSet<NodeId>, what: &str) -> Result<(), MemberError> {
        let ready = voters.intersection(&self.ready).count();
        let is_full_anyway = !self.voters.have_majority(|node| self.ready.contains(&node));
        let following = voters.iter().filter(|node| self.can_follow(**node)).count();
        if ready > voters.len() / 2 || (is_full_anyway && following > voters.len() / 2) {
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
        if data_nodes == *voters {
            return Ok(());
        }
        must_outnumber(data_nodes.len(), voters.len() - data_nodes.len(), what, SHRINK_ADVICE)?;
        let lacking = &(&data_nodes - &self.covering) - &self.responding;
        if data_nodes.len() - lacking.len() > voters.len() / 2 {
            return Ok(());
        }
        let lacking = listed(&lacking);
        Err(format!("{what} would leave too few copies of older data: first start node {lacking}, or replace it")
            .into())
    }

    /// The voters once this learner is one of them.
    pub fn voters_with(&self, node: NodeId, instead: Option<NodeId>) -> BTreeSet<NodeId> {
        self.voters.all().into_iter().filter(|voter| Some(*voter) != instead).chain([node]).collect()
    }

    /// The kind of a new node for which none was chosen.
    pub fn default_kind(&self, becomes: TargetRole) -> NodeKind {
        match becomes {
            TargetRole::Instead(old) if self.witnesses.contains(&old) => NodeKind::Witness,
            _ => NodeKind::Data,
        }
    }

    /// Refuse a witness that could never vote. Learners that will become voters count already.
    pub fn may_add_witness(&self, becomes: TargetRole) -> Result<(), MemberError> {
        if self.default_kind(becomes) == NodeKind::Witness {
            return Ok(());
        }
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
        self.lags.get(&node).is_some_and(|lag| *lag <= LAG_ENTRIES_MAX)
            && self.lacking_bytes.get(&node) < Some(&CLOSE_BYTES)
    }

    fn must_be_settled(&self) -> Result<(), MemberError> {
        if self.voters.are_changing() || !self.committed { Err(MemberError::InProgress) } else { Ok(()) }
    }

    /// The node with this address, other than `except`.
    fn node_at(&self, address: &NodeAddress, except: Option<NodeId>) -> Option<NodeId> {
        let is_there = |(node, member): &(&NodeId, &Member)| {
            Some(**node) != except && member.address.parse().as_ref() == Ok(address)
        };
        self.nodes.iter().find(is_there).map(|(node, _)| *node)
    }

    /// The member with its new address. `None`: it has this address already.
    ///
    /// The voters stay the same, so this needs no second set of them. It is as safe as the rule that nobody starts a
    /// node twice: an address is only where to connect, and both ends check which node responds there.
    pub fn may_move(&self, node: NodeId, address: &NodeAddress) -> Result<Option<Member>, MemberError> {
        let member = self.known(node)?;
        if let Some(other) = self.node_at(address, Some(node)) {
            return Err(format!("{address} is node {other}'s address: give node {node} one of its own").into());
        }
        if member.address.parse().as_ref() == Ok(address) {
            return Ok(None);
        }
        self.must_be_settled()?;
        // Otherwise the change would wait in the log, and block all others.
        self.must_live(&self.voters.all(), &format!("moving node {node}"))?;
        Ok(Some(Member { address: address.to_string(), ..member.clone() }))
    }

    pub fn may_add(&self, address: &NodeAddress, becomes: TargetRole) -> Result<(), MemberError> {
        let replaced = match becomes {
            TargetRole::Instead(node) => Some(self.known(node).map(|_| node)?),
            TargetRole::Voter | TargetRole::Learner => None,
        };
        if let Some(node) = self.node_at(address, replaced) {
            return Err(format!("{address} is node {node}'s address: give the new node one of its own").into());
        }
        let voters = self.voters.all();
        let is_rival = |(node, member): &(&NodeId, &Member)| {
            replaced.is_some() && member.becomes == becomes && !voters.contains(node)
        };
        match (self.nodes.iter().find(is_rival), replaced) {
            (Some((node, _)), Some(old)) => Err(format!(
                "node {node} is about to replace node {old} already: start it, or remove it with `keelfs member remove {node}`"
            ).into()),
            _ => self.must_be_settled(),
        }
    }

    pub fn may_promote(&self, node: NodeId) -> Result<(), MemberError> {
        self.must_be_ready(node)?;
        self.must_keep_data(&self.voters_with(node, None), &format!("promoting node {node}"))
    }

    fn must_be_ready(&self, node: NodeId) -> Result<(), MemberError> {
        self.known(node)?;
        self.must_be_settled()?;
        if !self.responding.contains(&node) || !self.started.contains(&node) {
            return Err(format!("node {node} does not answer: start it, and promote it when it has caught up").into());
        }
        if !self.has_caught_up(node) {
            let lag = self.lags.get(&node).map_or("everything".into(), |lag| format!("{lag} entries"));
            return Err(format!("node {node} has not caught up: it lacks {lag}; see `keelfs member list`").into());
        }
        self.must_live(&self.voters_with(node, None), &format!("promoting node {node}"))
    }

    pub fn may_remove(&self, nodes: &BTreeSet<NodeId>) -> Result<(), MemberError> {
        nodes.iter().try_for_each(|node| self.known(*node).map(drop))?;
        self.must_be_settled()?;
        let voters = self.voters.all();
        if nodes.is_disjoint(&voters) {
            return Ok(());
        }
        if let Some(learner) = nodes.difference(&voters).next() {
            return Err(format!("node {learner} is a learner: remove it with a command of its own").into());
        }
        let (remaining, what) = (&voters - nodes, format!("removing node {}", listed(nodes)));
        self.must_keep_data(&remaining, &what)?;
        self.must_live(&remaining, &what)
    }

    /// The next step without a request.
    pub fn due(&self) -> Option<MembershipStep> {
        if !self.committed {
            return None;
        }
        if self.voters.are_changing() {
            return Some(MembershipStep::Finish);
        }
        let voters = self.voters.all();
        let learners = self.nodes.iter().filter(|(node, _)| !voters.contains(node));
        let mut steps = learners.filter_map(|(node, member)| {
            let instead = match member.becomes {
                TargetRole::Learner => return None,
                TargetRole::Voter => None,
                // The old node may have been removed meanwhile.
                TargetRole::Instead(old) => Some(old).filter(|old| self.nodes.contains_key(old)),
            };
            let after = self.voters_with(*node, instead);
            self.must_be_ready(*node).ok()?;
            self.must_live(&after, "this").ok()?;
            self.must_keep_data(&after, "this").ok()?;
            Some(MembershipStep::Promote { node: *node, instead })
        });
        steps.next()
    }
}

/// Every majority must contain a data node.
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

/// Why openraft did not make a change, or may have made it. `checked`: the entry of the membership that was checked;
/// `now`: the entry of the current membership, which may be the first step of this change.
pub fn why_not(
    error: RaftError<Types, ClientWriteError<Types>>,
    checked: Option<LogId>,
    now: Option<LogId>,
) -> MemberError {
    let error = match error {
        RaftError::Fatal(fatal) => return TryError::Stopped { why: fatal.to_string() }.into(),
        RaftError::APIError(error) => error,
    };
    match error {
        // It was appended, and may be committed under another leader.
        ClientWriteError::LogEntryDiscarded(_) => TryError::Unknown.into(),
        ClientWriteError::PreconditionFailed(PreconditionFailed::LastMembershipLogIdMismatch { expected, .. })
            if expected == checked =>
        {
            MemberError::InProgress
        }
        ClientWriteError::ForwardToLeader(_) if now == checked => TryError::NotLeader { leader: None }.into(),
        ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_)) if now == checked => {
            MemberError::InProgress
        }
        // The second step failed. The first one was made, and this leader or the next one continues from there.
        ClientWriteError::ForwardToLeader(_)
        | ClientWriteError::PreconditionFailed(_)
        | ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_)) => TryError::Unknown.into(),
        other => MemberError::Refused(other.to_string()),
    }
}

#[cfg(test)]
mod tests;
