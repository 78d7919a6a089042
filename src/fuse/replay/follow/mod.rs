//! Fetches the cluster's *events*, which describe the changes of other clients, and has them *raised* as inotify events
//! on this mount, one after the other.
//!
//! The kernel raises inotify events only for local system calls. So a child of the mount, the [replay process](super),
//! repeats each change as system calls, which the mount answers without changing anything.
//!
//! [`task`] is the loop that fetches the events. For each event, [`raise`] gets a plan of such calls, or *steps*.
//! [`execute`] has the replay process make them.

mod execute;
mod follower;
mod raise;
mod task;

pub use follower::Follower;
