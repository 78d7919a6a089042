//! Communication between the nodes of a cluster.
//!
//! Each exchange is one request and one response, on a TCP connection that [`links`] keeps. [`messages`] defines both.
//! For example, a node that compares states calls [`Peers::ask`] with the kind `HASH_AT` and an index, and the other
//! node responds with its hash in `replica::server`. Raft's own requests use the same connections
//! (`transport::network`).

pub mod links;
pub mod messages;

pub use links::Peers;
