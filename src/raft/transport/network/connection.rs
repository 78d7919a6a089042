//! How a request of openraft reaches one peer, and how a failure is reported to openraft.

use crate::base::types::Types;
use crate::parts::Parts;
use crate::peers::links::call;
use crate::transport::pipeline::Rpc;
use bytes::Bytes;
use keelfs_net::{Link, NetError, NodeId, Purpose};
use openraft::errors::{NetworkError, RPCError, Unreachable};
use serde::{Serialize, de::DeserializeOwned};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// openraft's client for one peer and one purpose. It owns no socket, but looks up the peer's [`Link`] when it sends.
#[derive(Clone)]
pub struct Connection {
    pub(super) node: NodeId,
    /// The peer's address when this client was made. It is used if the current membership lacks the peer.
    pub(super) first_address: String,
    /// Which link this client uses. Votes always use `Control`, although openraft sends them through the client for
    /// entries.
    pub(super) purpose: Purpose,
    pub(super) parts: Arc<Parts>,
}

impl Connection {
    /// The address is looked up for each call, because a host name may resolve to another address at any time.
    pub(super) fn link(&self, purpose: Purpose) -> Rpc<Link> {
        let peers = &self.parts.peers;
        let membership = self.parts.metrics.membership();
        let at = membership.get_node(&self.node).map_or(&self.first_address, |member| &member.address);
        match peers.address(self.node, at) {
            Some(address) => Ok(peers.link(self.node, address, purpose)),
            None => Err(unreachable(format!("the address {at:?} of node {} is unknown", self.node))),
        }
    }

    pub(super) async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        purpose: Purpose,
        kind: u8,
        request: &Q,
        time: Duration,
    ) -> Rpc<A> {
        let response = call(&self.link(purpose)?, kind, request, Bytes::new(), time).await;
        response.map(|(answer, _)| answer).map_err(rpc_error)
    }
}

/// openraft tries again at once after `Network`, and backs off after `Unreachable`.
pub(super) fn rpc_error(error: io::Error) -> RPCError<Types> {
    match error.get_ref().and_then(|error| error.downcast_ref::<NetError>()) {
        Some(lost) if lost.may_have_arrived() => RPCError::Network(NetworkError::new(lost)),
        _ => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

pub(super) fn unreachable(why: impl ToString) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(why))
}
