//! The addresses of the members, as the membership contains them.

use crate::replica::Replica;
use keelfs_net::{NodeAddress, NodeId};
use std::collections::BTreeMap;

impl Replica {
    /// Some addresses may be host names, which each node resolves for itself.
    pub fn member_addresses(&self) -> BTreeMap<NodeId, NodeAddress> {
        let membership = self.parts.metrics.membership();
        membership.nodes().filter_map(|(node, member)| Some((*node, member.address.parse().ok()?))).collect()
    }

    /// The address of this node in the newest membership that it has heard of. After `keelfs member move`, this node
    /// may not listen there yet.
    pub fn own_address(&self) -> Option<NodeAddress> {
        self.parts.admission.newest_membership().get_node(&self.id())?.address.parse().ok()
    }
}
