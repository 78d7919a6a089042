//! Finds out which clients have changed which files in the last seconds, for reports such as `keelfs top`.
//!
//! Decision: the node keeps no counters, but reads the last entries of its log when somebody asks. So a change costs
//! nothing more, and every node knows the changes of all clients, whatever their release. Cost: clients that only read
//! files are not shown.

use super::Replica;
use crate::base::blocking::compute;
use crate::base::payload::{Recorded, recorded};
use keelfs_fs::{Activity, Request};
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(5);
/// The window is shortened so that its commands have at most so many bytes.
const COMMAND_BYTES_MAX: usize = 1 << 20;

impl Replica {
    /// The changes within the last [`WINDOW`].
    pub fn activity(&self) -> Activity {
        let state = self.state();
        compute(|| {
            let (requests, window) = self.latest_requests(state.applied().0);
            state.activity(&requests, window.as_nanos() as u64)
        })
    }

    /// The requests within the window, from the entry `last` backwards, and the length of the window. The length is
    /// less than [`WINDOW`] if the entries are purged or have too many bytes.
    fn latest_requests(&self, last: u64) -> (Vec<Request>, Duration) {
        let Some(newest) = self.parts.published.last_stamp() else { return (Vec::new(), WINDOW) };
        // The cluster time advances only with entries, so the time since `newest` is added to each age.
        let newest_age = newest.at.elapsed();
        let age_of = |cluster_ns: u64| newest_age + Duration::from_nanos(newest.cluster.0.saturating_sub(cluster_ns));

        // The log returns at least one entry, whatever the limit of bytes.
        let bytes_max = 0;
        let with_bodies = false;
        let mut requests = Vec::new();
        let mut bytes = 0;
        let mut age = newest_age;
        for index in (0..=last).rev() {
            let mut entries = self.parts.log.entries(index, index + 1, bytes_max, with_bodies).unwrap_or_default();
            let Some(entry) = entries.pop() else {
                // This entry was purged or cannot be read, so the window ends here.
                return (requests, age);
            };
            let Ok(Recorded::Command(stamped)) = recorded(&entry.command) else { continue };
            age = age_of(stamped.cluster.0);
            bytes += entry.command.len();
            if age >= WINDOW || bytes > COMMAND_BYTES_MAX {
                return (requests, age.min(WINDOW));
            }
            requests.push(stamped.request);
        }
        (requests, WINDOW)
    }
}
