//! How a client reaches the node of its own process, without a connection.

use crate::request::Request;
use crate::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_net::Identity;
use std::net::SocketAddr;

/// Only the server implements this trait. It exists so that clients do not depend on the server, or on Raft.
pub trait LocalNode: Send + Sync + 'static {
    fn identity(&self) -> &Identity;

    /// If this node is a witness, which serves no reads: the address of a node to ask instead.
    fn data_node(&self) -> Option<SocketAddr>;

    fn answer_client(&self, request: Request, body: Bytes) -> BoxFuture<'_, (Response, Bytes)>;
}
