//! Who has changed what in the last seconds.
//!
//! Decision: this is read from the log when somebody asks. So a change costs nothing more, and every node knows the
//! changes of all clients, whatever their release. Cost: reads are unknown.

use super::Replica;
use crate::base::blocking::compute;
use crate::base::payload::{Recorded, recorded};
use keelfs_fs::{Activity, Request};
use std::time::Duration;

/// The changes of this time count, …
const WINDOW: Duration = Duration::from_secs(5);
/// … or of a shorter one, if their commands have more bytes than this.
const COMMAND_BYTES_MAX: usize = 1 << 20;

impl Replica {
    pub fn activity(&self) -> Activity {
        let state = self.state();
        compute(|| {
            let (requests, window) = self.latest_requests(state.applied().0);
            state.activity(&requests, window.as_nanos() as u64)
        })
    }

    /// The requests up to this entry, and the time in which they were made.
    fn latest_requests(&self, last: u64) -> (Vec<Request>, Duration) {
        let Some(newest) = self.parts.published.stamped() else { return (Vec::new(), WINDOW) };
        let idle = newest.at.elapsed();
        let (mut requests, mut bytes, mut age) = (Vec::new(), 0, idle);
        for index in (0..=last).rev() {
            // The older entries were purged.
            let Some(entry) = self.parts.log.entries(index, index + 1, 0, false).unwrap_or_default().pop() else {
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
