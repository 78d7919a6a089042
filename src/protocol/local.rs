//! How a client reaches the node of its own process, without a connection.

use crate::request::Request;
use crate::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_net::Identity;
use std::net::SocketAddr;

/// The node that runs in the process of a client.
///
/// Only the server implements this trait. The trait exists so that clients do not depend on the server, or on Raft.
pub trait LocalNode: Send + Sync + 'static {
    fn identity(&self) -> &Identity;

    /// A witness serves no reads. So if this node is a witness, this returns the address of a node to ask instead.
    fn data_node(&self) -> Option<SocketAddr>;

    /// Answer one request of a client. Returns the response and its body.
    fn answer_client(&self, request: Request, body: Bytes) -> BoxFuture<'_, (Response, Bytes)>;
}
