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

/// The changes within this time before now count. That time is the *window*.
const WINDOW: Duration = Duration::from_secs(5);
/// The window is shortened so that its commands have at most so many bytes.
const COMMAND_BYTES_MAX: usize = 1 << 20;

impl Replica {
    /// The changes within the window, summed up by [`keelfs_fs::State::activity`].
    pub fn activity(&self) -> Activity {
        let state = self.state();
        compute(|| {
            let (requests, window) = self.latest_requests(state.applied().0);
            state.activity(&requests, window.as_nanos() as u64)
        })
    }

    /// The requests within the window, newest first, from the entry `last` backwards. Also returns the length of the
    /// window, so that the sums can be turned into rates. The length is less than [`WINDOW`] if the entries are purged
    /// or have too many bytes.
    fn latest_requests(&self, last: u64) -> (Vec<Request>, Duration) {
        // `newest` has the cluster time of the last applied command, and the instant at which this node applied it.
        let Some(newest) = self.parts.published.last_stamp() else { return (Vec::new(), WINDOW) };
        // An entry's age has two parts, because the cluster time advances only with entries: the cluster time from the
        // entry to `newest`, and the time on this node's clock since `newest`. For example, if `newest` was applied 2 s
        // ago, an entry stamped 1 s before `newest` is 3 s old.
        let newest_age = newest.at.elapsed();
        let age_of = |cluster_ns: u64| newest_age + Duration::from_nanos(newest.cluster.0.saturating_sub(cluster_ns));

        // The log returns at least one entry, whatever the limit of bytes.
        let bytes_max = 0;
        let with_bodies = false;
        let mut requests = Vec::new();
        let mut bytes = 0;
        // The age of the oldest entry that the loop has read so far.
        let mut age = newest_age;
        for index in (0..=last).rev() {
            let mut entries = self.parts.log.entries(index, index + 1, bytes_max, with_bodies).unwrap_or_default();
            let Some(entry) = entries.pop() else {
                // This entry was purged or cannot be read, so the window ends here.
                return (requests, age);
            };
            // Raft's own entries contain no command.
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
