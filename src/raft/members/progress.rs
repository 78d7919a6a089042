//! What a leader knows about the progress of each member, from openraft's metrics. On a node that does not lead, the
//! metrics contain nothing about the other members.

use super::distances::Distances;
use super::voters::Voters;
use crate::base::types::Types;
use keelfs_base::timing::NEAR_TIME;
use keelfs_fs::LogIndex;
use keelfs_log::Log;
use keelfs_net::NodeId;
use openraft::{Instant, RaftMetrics};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Members whose lags differ by at most so many entries count as equally up to date.
const SMALL_LAG: u64 = 64;

/// The members that have responded within this time, and this node.
pub fn responding(metrics: &RaftMetrics<Types>, within: Duration) -> BTreeSet<NodeId> {
    let others = silences(metrics).filter(|(_, silence)| *silence <= within).map(|(node, _)| node);
    others.chain([metrics.id]).collect()
}

/// How long ago each other member last responded. Members that have never responded are left out.
pub fn silences(metrics: &RaftMetrics<Types>) -> impl Iterator<Item = (NodeId, Duration)> + '_ {
    let others = metrics.heartbeat.iter().flatten().filter(|(node, _)| **node != metrics.id);
    others.filter_map(|(node, responded_at)| Some((*node, responded_at.as_ref()?.elapsed())))
}

/// The index up to which another member is known to have this node's log on its disk. `None`: nothing is known.
pub fn matched(metrics: &RaftMetrics<Types>, node: NodeId) -> Option<u64> {
    let matched_by_node = metrics.replication.as_ref()?;
    let last_matched = matched_by_node.get(&node)?.as_ref()?;
    Some(last_matched.index)
}

/// The member's *lag*: how many of this node's entries it may still lack. `None`: it is not known to have any entry.
pub fn lag(metrics: &RaftMetrics<Types>, node: NodeId) -> Option<u64> {
    if node == metrics.id {
        return Some(0);
    }
    Some(metrics.last_log_index.unwrap_or(0).saturating_sub(matched(metrics, node)?))
}

/// For each other member, how many bytes it has to catch up: those of the entries that it lacks, up to this node's
/// `applied` index. A member of unknown progress counts as lacking all entries. Purged entries are not counted.
pub fn lacking_bytes(metrics: &RaftMetrics<Types>, log: &Log, applied: LogIndex) -> BTreeMap<NodeId, u64> {
    let Some(matched_by_node) = &metrics.replication else { return BTreeMap::new() };
    let others = matched_by_node.iter().filter(|(node, _)| **node != metrics.id);
    let applied_bytes_after = |index| log.bytes_since(index).saturating_sub(log.bytes_since(applied.0));
    others.map(|(node, matched)| (*node, applied_bytes_after(matched.map_or(0, |id| id.index)))).collect()
}

/// The voter that should lead after this node, among those that are `able` and have responded within the time `within`.
///
/// The successor should be up to date, because changes wait until it has all entries. Of such voters, it should be one
/// of the nearest, so that leadership stays at this site. A voter of unknown lag or distance is the last choice.
pub fn successor(
    metrics: &RaftMetrics<Types>,
    distances: &Distances,
    within: Duration,
    able: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let lag_of = |node: &NodeId| lag(metrics, *node).unwrap_or(u64::MAX);
    let round_trip_to = |node: &NodeId| distances.round_trip(*node).unwrap_or(Duration::MAX);
    let voters = Voters::of(&metrics.membership_config);
    let mut candidates = &voters.all() & &responding(metrics, within);
    candidates.retain(|node| *node != metrics.id && able(*node));

    let smallest_lag = candidates.iter().map(lag_of).min()?;
    candidates.retain(|node| lag_of(node) <= smallest_lag.saturating_add(SMALL_LAG));

    // If this site has no majority, another site may have one, so the candidates elsewhere come first.
    let is_elsewhere = |node: NodeId| distances.round_trip(node).is_some_and(|time| time > NEAR_TIME);
    let has_majority_here = voters.have_majority(|node| node == metrics.id || !is_elsewhere(node));
    if !has_majority_here && candidates.iter().any(|node| is_elsewhere(*node)) {
        candidates.retain(|node| is_elsewhere(*node));
    }

    let shortest_round_trip = candidates.iter().map(round_trip_to).min()?;
    candidates.retain(|node| round_trip_to(node) <= shortest_round_trip.saturating_add(NEAR_TIME));
    candidates.into_iter().min_by_key(lag_of)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::{Membership, StoredMembership, log_id};
    use keelfs_log::EntryId;
    use keelfs_protocol::Member;
    use openraft::type_config::alias::InstantOf;
    use std::sync::Arc;

    #[test]
    fn the_successor_is_a_near_voter_that_responds_and_is_up_to_date() {
        let second = Duration::from_secs(1);
        let mut metrics = RaftMetrics::<Types>::new_initial(1);
        metrics.last_log_index = Some(100);
        let members = [(2, 99, 0), (3, 100, 9), (4, 98, 1), (5, 100, 0), (7, 10, 0)];
        let entry = |index| Some(log_id(EntryId { term: 1, node: 1, index }));
        metrics.replication = Some(members.iter().map(|(node, matched, _)| (*node, entry(*matched))).collect());
        let at = |silent: u32| Some((InstantOf::<Types>::now() - silent * second).into());
        metrics.heartbeat = Some(members.iter().map(|(node, _, silent)| (*node, at(*silent))).collect());
        let distances = Distances::default();
        let successor = |voters: &[NodeId], able: &[NodeId]| {
            let nodes: BTreeMap<_, _> = voters.iter().map(|node| (*node, Member::default())).collect();
            let membership = Membership::new(vec![voters.iter().copied().collect()], nodes).unwrap();
            let membership_config = Arc::new(StoredMembership::new(None, membership));
            super::successor(&RaftMetrics { membership_config, ..metrics.clone() }, &distances, 2 * second, |node| {
                able.contains(&node)
            })
        };
        assert_eq!(successor(&[1, 2, 3, 4], &[1, 2, 3, 4, 5]), Some(2), "3 is silent, 5 is a learner");
        assert_eq!(successor(&[1, 2, 3, 4], &[1, 3, 4]), Some(4));
        assert_eq!(successor(&[1, 3], &[1, 3]), None);
        assert_eq!((lag(&metrics, 4), lag(&metrics, 6)), (Some(2), None));

        for (node, milliseconds) in [(2, 5), (4, 1), (5, 80), (7, 1), (8, 80), (9, 80)] {
            distances.record(node, Duration::from_millis(milliseconds));
        }
        assert_eq!(successor(&[1, 4, 5], &[4, 5]), Some(4), "5 lags less, but is far");
        assert_eq!(successor(&[1, 2, 4], &[2, 4]), Some(2), "both are near");
        assert_eq!(successor(&[1, 5, 7], &[5, 7]), Some(5), "7 is near, but far behind");
        assert_eq!(successor(&[1, 4, 5, 8, 9], &[4, 5]), Some(5), "the majority is at the far site");
    }
}
