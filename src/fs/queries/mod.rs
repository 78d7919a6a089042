//! How the state is read.
//!
//! [`answers`] executes a query, and calls the file for its kind. For example, a `read(2)` becomes `Query::Content`,
//! whose answer says which bodies in the log have the bytes. A query reads one state, changes nothing, and adds nothing
//! to the log.
//!
//! Before a node answers, [`delegated`] tells it whether a client has queued changes that the answer needs. For a
//! client with a scoped certificate, the node asks through [`subtree`]. The other files also compute what nodes need to
//! know about the state for their own decisions, such as the [`cost`] of a command.

pub mod activity;
pub mod answers;
pub mod cost;
pub mod delegated;
pub mod differences;
pub mod listings;
pub mod paths;
pub mod snapshot_sizes;
pub mod snapshots;
pub mod space;
pub mod subtree;
pub mod virtuals;
