//! Fetches the cluster's events, and has them *raised* as inotify events on this mount, one after the other.
//!
//! [`task`] is the loop that fetches the events. For each event, [`raise`] gets a plan, and [`execute`] has the replay
//! process make its calls.

mod execute;
mod follower;
mod raise;
mod task;

pub use follower::Follower;
