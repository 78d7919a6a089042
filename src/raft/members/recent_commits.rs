//! What a leader had committed some seconds ago, which every member should have by now.
//!
//! The size of a member's lag does not tell whether the member keeps up. Behind a link that drops large packets, a
//! member may lack a single write for ever. On a slow link, a few megabytes take minutes.

use keelfs_fs::LogIndex;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How long after its commit an entry is *due* on all members.
const DUE_TIME: Duration = Duration::from_secs(5);

/// Samples of the committed index, the oldest first.
#[derive(Default)]
pub struct RecentCommits(Mutex<VecDeque<(Instant, LogIndex)>>);

impl RecentCommits {
    pub fn record(&self, index: LogIndex, now: Instant) {
        let mut samples = self.0.lock();
        samples.push_back((now, index));
        // Of the samples that are due, only the newest matters.
        while samples.get(1).is_some_and(|(at, _)| now >= *at + DUE_TIME) {
            samples.pop_front();
        }
    }

    /// Call this while another node leads. A new leader does not know yet what the members have, so nothing is due
    /// until it has had the time to find out.
    pub fn forget(&self) {
        self.0.lock().clear();
    }

    /// The last entry that is due. 0: none.
    pub fn due(&self, now: Instant) -> LogIndex {
        let samples = self.0.lock();
        samples.iter().rfind(|(at, _)| now >= *at + DUE_TIME).map_or(LogIndex(0), |(_, index)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_due_five_seconds_after_its_commit() {
        let commits = RecentCommits::default();
        let start = Instant::now();
        let due = [0, 1, 4, 5, 6, 60].map(|second| {
            let now = start + Duration::from_secs(second);
            commits.record(LogIndex(100 + second), now);
            commits.due(now).0
        });
        assert_eq!(due, [0, 0, 0, 100, 101, 106]);
        commits.forget();
        assert_eq!(commits.due(start + Duration::from_secs(99)), LogIndex(0));
    }
}
