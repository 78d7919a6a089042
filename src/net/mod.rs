//! Connections between nodes, and from clients to nodes: frames, handshake, encryption and timeouts.
//!
//! A *link* ([`Link`]) is the calling end of a TCP connection that carries many calls at once. In a *call*, one request
//! gets one response with the same call number, in any order. A [`Server`] accepts links, checks the callers, and
//! passes each message to a [`Handler`]. Messages are opaque here. A node keeps one link to each other node for each
//! [`Purpose`], so that bulk data never delays a heartbeat.
//!
//! | file | what it holds |
//! |---|---|
//! | `message` | messages, what links are for, and why a call can fail |
//! | `identity`, `release` | who a process is, and whether it may take part |
//! | `lineage` | which cluster a recovered one replaces |
//! | `address`, `reach` | node addresses, their lookup, and the test that members reach a new node |
//! | `dial` | which of a name's IP addresses a connection uses |
//! | `users` | which users of this machine may call without a certificate |
//! | `wire`, `frame` | sockets, and how a message is laid out on them |
//! | `keys`, `tls_error`, `tls` | certificates, and encryption with them |
//! | `handshake` | what both ends check before the first message |
//! | `link`, `writer` | the calling end of a connection |
//! | `gossip` | how machines learn which certificates were invited and revoked |
//! | `server`, `responses` | the accepting end |
//!
//! Deliberately absent: retries. A link reports whether a message may have arrived ([`NetError::may_have_arrived`]);
//! the caller decides what to do.
//!
//! Decisions:
//!
//! * Lengths are checked against limits before memory is allocated, and a frame that has begun must keep moving.
//! * The bytes in flight are bounded for each link, and for all clients together. A server reserves space for the
//!   response that a request is expected to get, and makes the response only when that space is free.
//! * Every call has a deadline. It is postponed while a slow link delivers large responses (`link/arrivals.rs`).
//! * This module does not know the members of the cluster. Its user supplies an [`AdmissionCheck`].
//! * A client that does not know the cluster id yet (the CLI) may connect without it. A node may not.
//! * With [`Keys`], links are encrypted (TLS 1.3), and both ends prove by certificates of the cluster's own CA whether
//!   they are nodes or clients. A certificate names a role but no node id, because a node needs its certificate before
//!   the cluster assigns its id. Cost: a thief with the private key of one node can impersonate all nodes. That is
//!   accepted, because the thief could do serious damage even as a single node.

mod address;
mod dial;
mod frame;
pub mod gossip;
mod handshake;
mod identity;
pub mod keys;
pub mod lineage;
mod link;
mod message;
mod reach;
mod release;
mod responses;
mod server;
mod tls;
mod tls_error;
mod users;
mod wire;
mod writer;

pub use address::{LookupError, NodeAddress, NodeList, Resolver};
pub use dial::{all_addresses, distinct_addresses};
pub use frame::PROTOCOL;
pub use identity::{AdmissionCheck, Caller, Identity, NodeId, Rejection, Start};
pub use keys::{Keys, Limit, Role};
pub use link::Link;
pub use message::{Message, NetError, Purpose};
pub use reach::{answer_at, is_hopeless, reaches};
pub use release::Release;
pub use server::{Handler, Server};
pub use tls_error::{DateError, is_revocation};
pub use users::Users;
pub use wire::{Dialer, Listener, Port, Unsent, Wire, dial_through, listen};

/// For fuzzing: do these bytes begin with a complete frame?
#[doc(hidden)]
pub async fn fuzz_frame(mut bytes: &[u8]) -> bool {
    frame::read_frame(&mut bytes).await.is_ok()
}

#[cfg(test)]
mod tests;
