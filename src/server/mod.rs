//! How a node answers the requests of clients, and those that other nodes pass on.
//!
//! A node reports a failure at once, and the client decides whether and where to try again. The node itself repeats
//! only a query or a snapshot that a delegation has blocked, and a read whose data was freed meanwhile.
//!
//! Requests that no client could mean are refused here, before the log: commands that only leaders propose, a body
//! whose length is not the command's, sizes beyond the limits.
//!
//! Each layer uses only itself and the layers above it.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `leader` `gate` `open_files` | requests of this node to the leader; one read index serves many reads; the open files of mounts |
//! | 2 | `delegations` `reading` | recalls and queued entries of write-behind; queries and reads from this node's state |
//! | 3 | `requests` | the response to each request |
//! | 4 | `scoped` | the checks for keys that are limited to a directory, or to reading |
//! | 5 | `dispatch` | where the messages that arrive at a node go |

mod open_files;
mod delegations;
mod dispatch;
mod gate;
mod leader;
mod scoped;
mod reading;
mod requests;

pub use dispatch::Dispatch;
pub use scoped::ScopedServer;
pub use requests::{Server, Traffic};

// Released names.
#[doc(hidden)]
pub use ScopedServer as Limited;
