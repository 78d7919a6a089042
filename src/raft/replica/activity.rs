//! Who has changed what in the last seconds.
//!
//! Decision: this is read from the log when somebody asks. So a change costs nothing more, and every node knows the
//! changes of all clients, whatever their release. Cost: reads are unknown.

use super::Replica;
use crate::base::blocking::compute;
use crate::base::payload::{Recorded, recorded};
use keelfs_fs::{Activity, Request};
use std::time::Duration;

/// The changes within this time count.
const WINDOW: Duration = Duration::from_secs(5);
/// The window is shortened so that its commands have at most so many bytes.
const COMMAND_BYTES_MAX: usize = 1 << 20;

impl Replica {
    /// The changes of the last seconds, summed up by the state machine.
    pub fn activity(&self) -> Activity {
        let state = self.state();
        compute(|| {
            let (requests, window) = self.latest_requests(state.applied().0);
            state.activity(&requests, window.as_nanos() as u64)
        })
    }

    /// The requests within the window that ends now, newest first, beginning at the entry `last`. Also returns the
    /// length of the window.
    fn latest_requests(&self, last: u64) -> (Vec<Request>, Duration) {
        let Some(newest) = self.parts.published.stamped() else { return (Vec::new(), WINDOW) };
        let idle = newest.at.elapsed();
        let with_bodies = false;
        let mut requests = Vec::new();
        let mut bytes = 0;
        // How long ago the entry was stamped that was read last.
        let mut age = idle;
        for index in (0..=last).rev() {
            let Some(entry) = self.parts.log.entries(index, index + 1, 0, with_bodies).unwrap_or_default().pop() else {
                // The older entries were purged, so the window ends here.
                return (requests, age);
            };
            let Ok(Recorded::Command(stamped)) = recorded(&entry.command) else { continue };
            age = idle + Duration::from_nanos(newest.cluster.0.saturating_sub(stamped.cluster.0));
            bytes += entry.command.len();
            if age >= WINDOW || bytes > COMMAND_BYTES_MAX {
                return (requests, age.min(WINDOW));
            }
            requests.push(stamped.request);
        }
        (requests, WINDOW)
    }
}
