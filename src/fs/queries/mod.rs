//! How the state is read. A query reads one state, changes nothing, and adds nothing to the log.
//!
//! Before a node calls [`answers`], [`delegated`] tells it whether the answer must wait for queued changes. If the
//! client's certificate is scoped to a directory, the node asks through [`subtree`], which hides the rest of the tree.
//!
//! Some files here also compute what a node needs for its own decisions, such as the [`cost`] of a command.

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
