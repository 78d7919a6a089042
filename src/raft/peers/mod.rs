//! Communication between the nodes of a cluster.
//!
//! Each exchange is one request and one response. [`messages`] defines the requests and responses, and [`links`] keeps
//! the TCP connections that carry them. For example, to compare its state with that of another node, a node calls
//! [`Peers::ask`] with the kind `HASH_AT` and a log index. The other node handles the request in `replica::server`, and
//! responds with the hash of its state at that index. Raft's own requests use the same connections
//! (`transport::network`).

pub mod links;
pub mod messages;

pub use links::Peers;
