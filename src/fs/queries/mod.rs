//! How the state is read.
//!
//! [`answers`] executes a query, and calls the file for its kind. For example, a `read(2)` becomes `Query::Content`,
//! whose answer says which bodies in the log have the bytes. A query reads one state, changes nothing, and adds nothing
//! to the log.
//!
//! A node takes two further steps before it answers:
//!
//! * A mount with write-behind may have queued changes that the state lacks. [`delegated`] tells the node whether the
//!   answer must wait for such changes.
//! * If the client's certificate is scoped to a directory, the node asks through [`subtree`], which hides the rest of
//!   the tree.
//!
//! Some files here also compute what a node needs to know for its own decisions, such as the [`cost`] of a command.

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
