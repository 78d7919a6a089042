//! The shadow: the part of the state that a client has borrowed for write-behind.
//!
//! A mount with write-behind borrows inodes from the cluster, changes them without asking, and queues the changes. So
//! the mount must return the result of a change before the cluster has executed it. To find that result, the mount
//! executes the change on its *shadow*: a [`State`](crate::State) with only the borrowed inodes. In this way the rules
//! of the file system need no second implementation. For example:
//!
//! 1. A program creates `/a/f`. [`Shadow::plan`] says that the shadow lacks `/a`. So the mount sends a *grant*, the log
//!    entry that adds inodes to its delegation. The mount is the *holder* of these inodes.
//! 2. The node responds with a [`DelegationStatus`] that has an [`Image`] of `/a`. [`Shadow::take`] adds the image.
//! 3. An image does not list the entries of its directory. So the mount looks up `f` in the cluster, and tells the
//!    shadow by [`Shadow::note_free`] that the name is free.
//! 4. [`Shadow::execute`] creates the file, and returns the [`Change`](crate::Change) to queue.
//!
//! The shadow's results are those that the cluster will have, except for the values that follow from the index of a log
//! entry: versions, change indexes and fencing tokens. The entry does not exist yet, so the shadow's values are lower.
//!
//! [`status`] is what the node sends, and [`borrowed`] is what the shadow keeps of it. [`commands`] executes commands
//! on the shadow, and [`queries`] answers queries from it.

mod borrowed;
mod commands;
mod queries;
mod status;

pub use borrowed::Shadow;
pub use commands::Plan;
pub use status::{DelegationStatus, Image};
