//! Entries that a log reported as durable are there when it is opened again.
//!
//! Source: Ongaro's thesis, section 3.8. A node that acknowledges entries and then loses them breaks all other
//! invariants too, but possibly much later.

use super::Check;
use keelfs_log::{EntryId, Log};
use keelfs_net::NodeId;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Durable {
    nodes: BTreeMap<NodeId, BTreeMap<u64, EntryId>>,
}

impl Durable {
    /// The log was truncated before `from`, and may continue with other entries there.
    pub fn truncated(&mut self, node: NodeId, from: u64) {
        self.nodes.entry(node).or_default().split_off(&from);
    }

    pub fn synced(&mut self, node: NodeId, log: &Log) {
        let durable = self.nodes.entry(node).or_default();
        let state = log.state();
        let first = state.last_purged.map_or(0, |id| id.index + 1);
        *durable = durable.split_off(&first);
        let next = durable.last_key_value().map_or(first, |(index, _)| index + 1);
        let end = state.durable.map_or(0, |id| id.index + 1);
        durable.extend((next..end).filter_map(|index| Some((index, log.entry_id(index)?))));
    }

    pub fn opened(&self, node: NodeId, log: &Log) -> Check {
        let Some(durable) = self.nodes.get(&node) else { return Ok(()) };
        // A log may end before its snapshot. Then the snapshot came from a peer, conflicting entries were truncated,
        // and the disk failed before the purge was written. The snapshot replaces missing entries up to its end.
        let end = log.state().last.map_or(0, |last| last.index + 1);
        let snapshot_end = log.newest_snapshot().ok().flatten().map_or(0, |snapshot| snapshot.last.index + 1);
        let is_covered = |index: u64| (end..snapshot_end).contains(&index);
        let first = log.state().last_purged.map_or(0, |id| id.index + 1);
        let is_lost = |index: u64, id: EntryId| log.entry_id(index) != Some(id) && !is_covered(index);
        match durable.range(first..).find(|(index, id)| is_lost(**index, **id)) {
            None => Ok(()),
            Some((index, id)) => Err(format!(
                "durability: node {node} had {id:?} on disk and after a restart has {:?}",
                log.entry_id(*index)
            )),
        }
    }
}
