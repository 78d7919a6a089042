//! State machine safety: all nodes apply the same entry at an index, also after a restart.
//!
//! Source: Ongaro and Ousterhout, figure 3. The content is compared as well as the term.

use super::{Check, Record};
use keelfs_net::NodeId;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct StateMachineSafety {
    applied: BTreeMap<u64, (NodeId, Record)>,
}

impl StateMachineSafety {
    pub fn applied(&mut self, node: NodeId, record: Record) -> Check {
        let (other, first) = *self.applied.entry(record.id.index).or_insert((node, record));
        if first == record {
            Ok(())
        } else {
            Err(format!("state machine safety: node {other} has applied {first:?}, and node {node} applies {record:?}"))
        }
    }

    pub fn at(&self, index: u64) -> Option<Record> {
        self.applied.get(&index).map(|(_, record)| *record)
    }

    pub fn entries(&self) -> usize {
        self.applied.len()
    }
}
