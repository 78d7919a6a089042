//! The addresses of the members, as the membership contains them.
//!
//! An address is an IP address ([`NodeAddress::At`]) or a host name, which each node resolves for itself. But nodes of
//! earlier releases cannot resolve names. So the membership may contain a name only when the state's *format*, a number
//! that rises once all members are upgraded, shows that no such node is left.

use crate::members::changes::MemberError;
use crate::replica::Replica;
use keelfs_net::{NodeAddress, NodeId};
use std::collections::BTreeMap;

/// From this format of the state on, all nodes can resolve host names in the addresses of members.
const NAMES_FORMAT: u32 = 3;

impl Replica {
    /// The form of `address` that the membership may contain. A host name is replaced with its present IP address,
    /// unless the state has [`NAMES_FORMAT`] or reaches it within a short wait.
    pub(super) async fn storable_address(&self, address: NodeAddress) -> Result<NodeAddress, MemberError> {
        if matches!(address, NodeAddress::At(_)) || self.reaches_format(NAMES_FORMAT).await {
            return Ok(address);
        }
        address.looked_up().await.map(NodeAddress::At).map_err(|e| MemberError::Refused(e.to_string()))
    }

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
