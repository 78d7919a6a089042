//! `keelfs cluster start`: creates a cluster on this machine, starts what is not running, and waits until it is ready.
//! So a start can be repeated after a failure.

mod create;
mod launch;
mod mount_points;
mod readiness;

pub use create::{check_directory, create, take_root_directory};
pub use launch::{bring_up, with_running_nodes};
pub use mount_points::{check_mount_point, remount};
