//! A durable vote never goes back, not even after a crash.
//!
//! Source: Ongaro's thesis, section 3.8: the current term and the vote are persistent state, updated on stable storage
//! before a message is answered.

use super::Check;
use keelfs_log::Log;
use keelfs_net::NodeId;
use keelfs_raft::{StoredVote, decode_vote};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Votes {
    durable: BTreeMap<NodeId, StoredVote>,
}

fn vote(node: NodeId, log: &Log) -> Result<Option<StoredVote>, String> {
    let Some(bytes) = log.vote() else { return Ok(None) };
    decode_vote(&bytes).map(Some).map_err(|e| format!("votes: the vote of node {node} cannot be decoded: {e}"))
}

impl Votes {
    pub fn durable(&mut self, node: NodeId, log: &Log) -> Check {
        if let Some(vote) = vote(node, log)? {
            self.durable.insert(node, vote);
        }
        Ok(())
    }

    pub fn opened(&self, node: NodeId, log: &Log) -> Check {
        let (promised, found) = (self.durable.get(&node).copied(), vote(node, log)?);
        if found >= promised {
            Ok(())
        } else {
            Err(format!("votes: node {node} had {promised:?} on disk and after a restart has {found:?}"))
        }
    }
}
