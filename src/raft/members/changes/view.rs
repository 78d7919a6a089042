//! What the leader knows about the members when it decides about a change of the membership. The facts are collected
//! once, so all checks of a change see the same facts.

use crate::base::types::{LogId, Types};
use crate::members::catching_up::{BEHIND_BYTES, CLOSE_BYTES};
use crate::members::disks::Disks;
use crate::members::progress::{lacking_bytes, lag, responding};
use crate::members::voters::Voters;
use keelfs_fs::{LogIndex, State};
use keelfs_log::Log;
use keelfs_net::NodeId;
use keelfs_protocol::Member;
use openraft::RaftMetrics;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A learner that lacks at most so many entries has caught up, unless they are large. A busy cluster always has some
/// entries in flight, so the lag may never reach 0.
pub(super) const LAG_ENTRIES_MAX: u64 = 256;
/// A member that lacks so many entries is far behind. With fewer, it may be only a moment behind.
const BEHIND_ENTRIES: u64 = 5000;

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
    /// Members of unknown progress are not listed.
    pub lags: BTreeMap<NodeId, u64>,
    /// How many bytes of applied entries each other member lacks.
    pub lacking_bytes: BTreeMap<NodeId, u64>,
    /// The members that have run at least once: the state has recorded a start of their process.
    pub started: BTreeSet<NodeId>,
    pub witnesses: BTreeSet<NodeId>,
    /// The data nodes that are known to have all needed bodies up to the horizon.
    pub covering: BTreeSet<NodeId>,
}

impl MembershipView {
    /// A member counts as responding if its last response is at most `within` old. It counts as behind if it lacks the
    /// entry `due`.
    pub fn new(
        metrics: &RaftMetrics<Types>,
        state: &State,
        log: &Log,
        disks: &Disks,
        within: Duration,
        due: LogIndex,
    ) -> Self {
        let membership = &metrics.membership_config;
        let nodes: BTreeMap<_, _> = membership.nodes().map(|(node, member)| (*node, member.clone())).collect();
        let is_applied = membership.log_id().is_none_or(|entry| entry.index <= state.applied().0);
        let responding = responding(metrics, within);
        let lacking_bytes = lacking_bytes(metrics, log, state.applied());
        let is_ready = |node: &NodeId| disks.has_space(*node) && !is_far_behind(metrics, &lacking_bytes, due, *node);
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
            // For a witness, `covered_by` is `None`.
            covering: nodes.keys().copied().filter(|node| state.covered_by(*node) >= Some(state.horizon())).collect(),
            nodes,
        }
    }

    /// A member with a full disk can store that entry in its reserve, but only if it lacks no earlier entry.
    pub fn can_store_membership(&self, node: NodeId) -> bool {
        self.ready.contains(&node) || (self.responding.contains(&node) && self.lags.get(&node) == Some(&0))
    }

    pub fn has_caught_up(&self, node: NodeId) -> bool {
        let lacks_few_entries = self.lags.get(&node).is_some_and(|lag| *lag <= LAG_ENTRIES_MAX);
        let lacks_few_bytes = self.lacking_bytes.get(&node).is_none_or(|bytes| *bytes < CLOSE_BYTES);
        lacks_few_entries && lacks_few_bytes
    }

    pub fn voters_with(&self, node: NodeId, instead: Option<NodeId>) -> BTreeSet<NodeId> {
        self.voters.all().into_iter().filter(|voter| Some(*voter) != instead).chain([node]).collect()
    }
}

fn is_far_behind(
    metrics: &RaftMetrics<Types>,
    lacking_bytes: &BTreeMap<NodeId, u64>,
    due: LogIndex,
    node: NodeId,
) -> bool {
    let last = metrics.last_log_index.unwrap_or(0);
    // A member of unknown progress counts as lacking all entries. A lag counts this node's entries, so it is at most
    // `last`.
    let lag = lag(metrics, node).unwrap_or(last);
    let last_on_member = last - lag;
    let needs_snapshot = metrics.purged.is_some_and(|purged| purged.index > last_on_member);
    let lacks_many_bytes = lacking_bytes.get(&node).is_some_and(|bytes| *bytes >= BEHIND_BYTES);
    needs_snapshot || lag >= BEHIND_ENTRIES || lacks_many_bytes || last_on_member < due.0
}
