//! Lets a mount compute the result of a change without asking the cluster.
//!
//! A borrower must return the result of a change before the cluster has executed it. So it executes the change on its
//! *shadow*: a [`State`](crate::State) with only the borrowed inodes. In this way the rules of the file system need no
//! second implementation. For example:
//!
//! 1. A program creates `/a/f`. [`Shadow::plan`] says that the shadow lacks `/a`, so the mount sends a grant.
//! 2. The node responds with a [`DelegationStatus`] that has a copy of the inode `/a`, its [`Image`]. [`Shadow::take`]
//!    adds the image.
//! 3. An image does not list the entries of its directory. So the mount looks up `f` in the cluster, and tells the
//!    shadow by [`Shadow::note_free`] that the name is free.
//! 4. [`Shadow::execute`] creates the file, and returns the [`Change`](crate::Change) to queue.
//!
//! The shadow's results are those that the cluster will have, except that versions, change indexes and fencing tokens
//! are provisional. These follow from the index of the change's log entry, which does not exist yet. The shadow's
//! values are lower than the final ones.

mod borrowed;
mod commands;
mod queries;
mod status;

pub use borrowed::Shadow;
pub use commands::Plan;
pub use status::{DelegationStatus, Image};
