//! A cluster across sites: with `--far`, the last node and its mount are 80 ms away from all others.
//!
//! A far mount returns a lease that it does not use, and takes a new one with its next read. A mistake there would show
//! as a stale read. So the clients use the far mount and let it rest in turns.

mod link;
mod observer;

pub use link::Link;
pub use observer::Observer;

use crate::history::Nanos;
use std::time::Duration;

pub const ROUND_TRIP: Duration = Duration::from_millis(80);
/// The far client runs only these workloads. With all, one of its slow calls would nearly always use the lease. The
/// other clients still read through the far mount.
pub const WORKLOADS: &[&str] = &["register", "warm"];

/// How long the far mount is used in each turn.
const BUSY_TIME: Duration = Duration::from_millis(500);
/// How long it rests afterwards. The calls that have begun must end in this time, and a mount in steady use returns its
/// lease only after a pause of two seconds.
const REST_TIME: Duration = Duration::from_secs(3);

/// Whether the far mount rests at this time of a run. All clients compute the same turns, without talking.
pub fn rests(since_start: Nanos) -> bool {
    let turn = (BUSY_TIME + REST_TIME).as_nanos() as Nanos;
    since_start % turn >= BUSY_TIME.as_nanos() as Nanos
}
