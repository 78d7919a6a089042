//! Communication between the nodes of a cluster.
//!
//! Each exchange is one request and one response. The receiver handles the request in `replica::server`. Raft's own
//! requests use the same connections (`transport::network`).

pub mod links;
pub mod messages;

pub use links::Peers;
