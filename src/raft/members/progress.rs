//! What a leader knows about the progress of each member, from openraft's metrics. On a node that does not lead, the
//! metrics contain nothing about the other members.

use super::voters::Voters;
use crate::base::types::Types;
use keelfs_fs::LogIndex;
use keelfs_log::Log;
use keelfs_net::NodeId;
use openraft::{Instant, RaftMetrics};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The members that have responded within this time, and this node.
pub fn responding(metrics: &RaftMetrics<Types>, within: Duration) -> BTreeSet<NodeId> {
    let others = silences(metrics).filter(|(_, silence)| *silence <= within).map(|(node, _)| node);
    others.chain([metrics.id]).collect()
}

/// How long ago each other member has responded, if it ever has.
pub fn silences(metrics: &RaftMetrics<Types>) -> impl Iterator<Item = (NodeId, Duration)> + '_ {
    let others = metrics.heartbeat.iter().flatten().filter(|(node, _)| **node != metrics.id);
    others.filter_map(|(node, at)| Some((*node, at.as_ref()?.elapsed())))
}

/// The index up to which another member is known to have this log on its disk.
pub fn matched(metrics: &RaftMetrics<Types>, node: NodeId) -> Option<u64> {
    Some(metrics.replication.as_ref()?.get(&node)?.as_ref()?.index)
}

/// How many entries of this log the member is not known to have. `None`: it is not known to have any.
pub fn lag(metrics: &RaftMetrics<Types>, node: NodeId) -> Option<u64> {
    if node == metrics.id {
        return Some(0);
    }
    Some(metrics.last_log_index.unwrap_or(0).saturating_sub(matched(metrics, node)?))
}

/// The bytes of the entries up to `applied` that each other member lacks, as far as this log has them.
pub fn lacking_bytes(metrics: &RaftMetrics<Types>, log: &Log, applied: LogIndex) -> BTreeMap<NodeId, u64> {
    let others = metrics.replication.iter().flatten().filter(|(node, _)| **node != metrics.id);
    let lacking = |matched| log.bytes_since(matched).saturating_sub(log.bytes_since(applied.0));
    others.map(|(node, matched)| (*node, lacking(matched.map_or(0, |id| id.index)))).collect()
}

/// The voter that should lead after this node: one of the `able` ones that has responded within this time, and of these
/// the one with the smallest lag.
pub fn successor(metrics: &RaftMetrics<Types>, within: Duration, able: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    let voters = Voters::of(&metrics.membership_config).all();
    let responding = responding(metrics, within);
    let candidates = voters.intersection(&responding).filter(|node| **node != metrics.id && able(**node));
    candidates.min_by_key(|node| lag(metrics, **node).unwrap_or(u64::MAX)).copied()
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
    fn the_successor_is_the_voter_with_the_smallest_lag_that_responds() {
        let second = Duration::from_secs(1);
        let mut metrics = RaftMetrics::<Types>::new_initial(1);
        metrics.last_log_index = Some(100);
        let members = [(2, 99, 0), (3, 100, 9), (4, 98, 1), (5, 100, 0)];
        let entry = |index| Some(log_id(EntryId { term: 1, node: 1, index }));
        metrics.replication = Some(members.iter().map(|(node, matched, _)| (*node, entry(*matched))).collect());
        let at = |silent: u32| Some((InstantOf::<Types>::now() - silent * second).into());
        metrics.heartbeat = Some(members.iter().map(|(node, _, silent)| (*node, at(*silent))).collect());
        let successor = |voters: &[NodeId], able: &[NodeId]| {
            let nodes: BTreeMap<_, _> = voters.iter().map(|node| (*node, Member::default())).collect();
            let membership = Membership::new(vec![voters.iter().copied().collect()], nodes).unwrap();
            let membership_config = Arc::new(StoredMembership::new(None, membership));
            super::successor(&RaftMetrics { membership_config, ..metrics.clone() }, 2 * second, |node| {
                able.contains(&node)
            })
        };
        assert_eq!(successor(&[1, 2, 3, 4], &[1, 2, 3, 4, 5]), Some(2), "3 is silent, 5 is a learner");
        assert_eq!(successor(&[1, 2, 3, 4], &[1, 3, 4]), Some(4));
        assert_eq!(successor(&[1, 3], &[1, 3]), None);
        assert_eq!((lag(&metrics, 4), lag(&metrics, 6)), (Some(2), None));
    }
}
