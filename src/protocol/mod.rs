//! Requests and responses between clients and nodes. A node also uses them to pass a request on to the leader.
//!
//! A message has a header and a body. The header is the encoded request or response, and the body has the data, such as
//! the bytes of a file. Each request has a type of its own, and [`Call`] ties it to the type of its response.
//!
//! Invariants:
//!
//! * Nodes and clients of different releases work together. So the order of requests, responses and their fields is
//!   fixed, and new requests and responses are added at the end.
//! * A deadline travels as the milliseconds that are left (`wait_ms`), because the clocks of machines differ.
//!
//! A module uses only its own layer and those with lower numbers.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `envelope` `errors` `members` `status` `values` | the parts of messages |
//! | 2 | `response` `request` `submit` | the messages, and their encoding |
//! | 3 | `links` `local` | one try of a request, through a connection or through memory |
//! | 4 | `scripted` | nodes for the tests of the client and the server |
//!
//! Deliberately absent: retries, and the messages of Raft (`raft::peers`).

mod envelope;
mod errors;
pub mod links;
mod local;
mod members;
mod request;
mod response;
pub mod scripted;
mod status;
mod submit;
mod values;

pub use envelope::{KIND_FIRST, deadline, wait_ms};
pub use errors::*;
pub use local::LocalNode;
pub use members::*;
pub use request::*;
pub use response::*;
pub use status::*;
pub use submit::*;
pub use values::*;

/// For fuzz tests: whether the message is a request or a response of this protocol.
#[doc(hidden)]
pub fn fuzz_message(message: &keelfs_net::Message) -> bool {
    Request::from_message(message).is_ok() || Response::from_message(message).is_ok()
}

#[cfg(test)]
mod tests;
