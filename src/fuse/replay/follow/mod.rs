//! Fetches the cluster's *events*, which describe the changes of other clients, and has them *raised* as inotify events
//! on this mount, one after the other.
//!
//! [`task`] is the loop that fetches the events. For each event, [`raise`] gets a plan of system calls, or *steps*.
//! [`execute`] has a child of the mount, the [replay process](super), make those calls.

mod execute;
mod follower;
mod raise;
mod task;

pub use follower::Follower;
