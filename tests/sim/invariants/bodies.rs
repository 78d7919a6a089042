//! Every live body of a committed entry is on a majority of the voters, although witnesses free bodies.
//!
//! A node that is down, or whose data the nemesis has damaged, counts as having every body. The node is checked again
//! when it runs.
//!
//! Source: promise D1 in SEMANTICS.md.

use super::Check;
use crate::node::Node;
use keelfs_fs::{LogIndex, State};
use keelfs_log::Log;
use keelfs_net::NodeId;
use keelfs_raft::{Replica, Roster};
use std::sync::Arc;

#[derive(Default)]
pub struct Bodies {
    /// The newest state that any node has had, and the members that this node knew.
    newest: Option<(Arc<State>, Roster)>,
}

/// A running node with intact data.
struct Store<'a> {
    node: NodeId,
    log: &'a Log,
    applied: u64,
    snapshot: u64,
}

impl Store<'_> {
    fn of(node: &Node) -> Option<Store<'_>> {
        let log = &node.process().filter(|_| !node.corrupted)?.log;
        let snapshot = log.newest_snapshot().ok()?.map_or(0, |snapshot| snapshot.last.index);
        Some(Store { node: node.id, log, applied: node.replica()?.state().applied().0, snapshot })
    }

    fn has_dropped(&self, index: u64) -> bool {
        index <= self.applied && !self.log.has_body(index)
    }
}

impl Bodies {
    pub fn look_at(&mut self, replica: &Replica) {
        let state = replica.state();
        if self.newest.as_ref().is_none_or(|(newest, _)| newest.applied() < state.applied()) {
            self.newest = Some((state, replica.roster()));
        }
    }

    /// Returns whether a witness has freed a live body.
    pub fn hold(&mut self, nodes: &[Node]) -> Result<bool, String> {
        nodes.iter().filter_map(Node::replica).for_each(|replica| self.look_at(&replica));
        let Some((state, roster)) = &self.newest else { return Ok(false) };
        let stores: Vec<Store> = nodes.iter().filter_map(Store::of).collect();
        let mut has_freed = false;
        for LogIndex(index) in state.live_bodies(LogIndex(0)) {
            for Store { node, .. } in stores.iter().filter(|store| store.has_dropped(index)) {
                if !state.is_witness(*node) {
                    return Err(format!("bodies: data node {node} lacks the live body of entry {index}"));
                }
                has_freed = true;
            }
            // The roster does not tell the two sets of voters apart.
            if !roster.changing {
                is_on_majority(index, roster, &stores)?;
            }
        }
        Ok(has_freed)
    }
}

/// Once a voter has freed a body, only copies below a snapshot count: after a restart, a node may discard the others.
fn is_on_majority(index: u64, roster: &Roster, stores: &[Store]) -> Check {
    let voting = || stores.iter().filter(|store| roster.nodes.get(&store.node).is_some_and(|entry| entry.voter));
    let is_freed = voting().any(|store| store.has_dropped(index));
    let lacks = |store: &&Store| !store.log.has_body(index) || (is_freed && store.snapshot < index);
    let lacking: Vec<NodeId> = voting().filter(lacks).map(|store| store.node).collect();
    let voters = roster.nodes.values().filter(|entry| entry.voter).count();
    if voters - lacking.len() > voters / 2 {
        return Ok(());
    }
    Err(format!("bodies: of {voters} voters, {lacking:?} have no safe copy of the live body of entry {index}"))
}
