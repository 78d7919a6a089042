//! How a node answers the requests of clients, and those that other nodes pass on.
//!
//! For example, a mount sends `Submit` with a write. `dispatch` passes the message to the [`Server`], and `requests`
//! checks it. `leader` then proposes the command if this node leads, and otherwise forwards it to the leader. A query
//! goes to `reading` instead, which answers from this node's state. With a scoped certificate, requests first pass
//! through `scoped`.
//!
//! Invariants:
//!
//! * A node reports a failure at once, and the client decides whether and where to try again. The node itself repeats
//!   only three things. A query, and a command to take a snapshot, are repeated after they have waited for a
//!   delegation. A read is repeated if its data was freed meanwhile.
//! * Requests that no correct client sends are refused here, before they reach the log: commands that only leaders
//!   propose, a body whose length is not the command's, and sizes beyond the limits.
//!
//! Some methods return a boxed future and are `#[inline(never)]`, so that other crates do not compile these futures
//! again.
//!
//! Each layer uses only itself and the layers above it.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `leader` `gate` `open_files` | requests of this node to the leader; one read index for many reads; the poll of open files |
//! | 2 | `delegations` `reading` | recalls and queued entries of write-behind; queries and reads from this node's state |
//! | 3 | `requests` | the response to each request |
//! | 4 | `scoped` | the checks for certificates that are restricted to a directory, or to reading |
//! | 5 | `dispatch` | where the messages that arrive at a node go |

mod delegations;
mod dispatch;
mod gate;
mod leader;
mod open_files;
mod reading;
mod requests;
mod scoped;

pub use dispatch::Dispatch;
pub use requests::{Server, Traffic, report_units_down};
pub use scoped::ScopedServer;
