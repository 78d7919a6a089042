//! Election safety: at most one leader in a term.
//!
//! Source: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", figure 3. openraft's term is a
//! pair of term and node, so no other node can lead in it. The same node could, after a restart with a log that has
//! lost its end. So each pair must have one process only.

use keelfs_net::NodeId;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct ElectionSafety {
    led: BTreeMap<(u64, NodeId), u64>,
}

impl ElectionSafety {
    /// Returns `true` if this leader is new.
    pub fn leads(&mut self, node: NodeId, incarnation: u64, term: u64) -> Result<bool, String> {
        match self.led.insert((term, node), incarnation) {
            None => Ok(true),
            Some(before) if before == incarnation => Ok(false),
            Some(before) => Err(format!(
                "election safety: node {node} leads in term {term} with process {incarnation}, after process {before} did"
            )),
        }
    }

    pub fn leaders(&self) -> usize {
        self.led.len()
    }
}
