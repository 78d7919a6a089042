//! The addresses of the members, as the membership contains them.
//!
//! An address is an IP address ([`NodeAddress::At`]) or a host name, which each node resolves for itself.

use crate::replica::Replica;
use keelfs_net::{NodeAddress, NodeId};
use std::collections::BTreeMap;

impl Replica {
    /// The members' addresses as the membership contains them. Some may be host names.
    pub fn member_addresses(&self) -> BTreeMap<NodeId, NodeAddress> {
        let membership = self.parts.metrics.membership();
        membership.nodes().filter_map(|(node, member)| Some((*node, member.address.parse().ok()?))).collect()
    }

    /// The address of this node in the newest membership that it knows: that of its own log, or a newer one that a peer
    /// has sent. After `keelfs member move`, this node may not listen there yet, so the leader may not reach it there.
    pub fn own_address(&self) -> Option<NodeAddress> {
        self.parts.admission.newest_membership().get_node(&self.id())?.address.parse().ok()
    }
}
