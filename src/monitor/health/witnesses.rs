//! Which nodes are witnesses, and what they keep for data nodes that are away.

use super::series::{number, of_member};
use crate::names;
use keelfs_base::text::size;
use keelfs_net::NodeId;
use serde::Serialize;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct WitnessReport {
    /// The data of files that too few data nodes have confirmed. `None`: the witness does not respond.
    pub kept_bytes: Option<u64>,
    /// The data nodes that are away: down, cut off, full or far behind. The module `gather` fills this in.
    pub kept_for: Vec<NodeId>,
}

/// Whether this member is a witness, according to the metrics of any node.
pub fn is_witness(metrics: &str, member: NodeId) -> bool {
    of_member(metrics, names::WITNESS, member).is_some()
}

impl WitnessReport {
    /// From the metrics of the node itself. `None`: it is a data node.
    pub(super) fn parse(metrics: &str) -> Option<WitnessReport> {
        let kept_bytes = number(metrics, names::WITNESS_KEPT_BYTES)?;
        Some(WitnessReport { kept_bytes: Some(kept_bytes), kept_for: Vec::new() })
    }

    /// What the witness keeps, as in `keeps 3G for node 2`. `None`: no data node is away, or the witness does not
    /// respond.
    pub fn burden(&self) -> Option<String> {
        let kept = size(self.kept_bytes?);
        let nodes: Vec<String> = self.kept_for.iter().map(NodeId::to_string).collect();
        (!nodes.is_empty()).then(|| format!("keeps {kept} for node {}", nodes.join(", ")))
    }
}
