//! `keelfs cluster start`: creates a cluster on this machine, starts what is not running, and waits until it is ready.
//!
//! The nodes start first, and the mounts once the nodes know a leader. A start skips what runs already, so it can be
//! repeated after a failure. The processes are detached, and log to files. So if one ends early, or the time runs out,
//! the error quotes the end of its log.
//!
//! `create` makes a new cluster, and `mount_points` checks and changes its mount points. `launch` starts the processes,
//! and `readiness` waits for them.

mod create;
mod launch;
mod mount_points;
mod readiness;

pub use create::{check_directory, create, take_root_directory};
pub use launch::{bring_up, with_running_nodes};
pub use mount_points::{check_mount_point, remount};
