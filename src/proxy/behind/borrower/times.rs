//! The file times (mtime and ctime) of queued changes.
//!
//! The estimate of the leader's wall clock may be behind. For example, `make` sees a source with the time 10.005 s, and
//! writes its output while the estimate is 10.002 s. The output would look older than the source. So a queued change
//! also gets a later time than programs have seen, except for times that are *far ahead*: further in the future than
//! clock skew can explain.

use super::delegation::Delegation;
use super::state::Borrower;
use keelfs_fs::{Attributes, Timestamp};

impl Borrower {
    /// Record that a program has seen these attributes, so that later changes get later times.
    pub(crate) fn advance_seen_time(&mut self, inode: &Attributes) {
        if inode.ctime <= self.latest_seen_time {
            return;
        }
        // Without a delegation, there is no estimate. `next_time` then checks the remembered time later.
        let now = self.delegation.as_ref().map(Delegation::time);
        let is_plausible = |time: &Timestamp| now.is_none_or(|now| !time.is_far_ahead_of(now));
        // A ctime never decreases, so it stays far ahead after one change under a wrong clock. Such a time must not
        // spread to other files.
        if let Some(time) = [inode.ctime, inode.mtime].into_iter().find(is_plausible) {
            self.latest_seen_time = self.latest_seen_time.max(time);
        }
    }

    /// The earliest time that the next queued change may have. `None`: there is no delegation.
    pub(crate) fn next_time(&mut self) -> Option<Timestamp> {
        let now = self.delegation.as_ref()?.time();
        if self.latest_seen_time.is_far_ahead_of(now) {
            self.latest_seen_time = Timestamp::default();
        }
        let one_nanosecond_later = self.latest_seen_time.after(1);
        Some(now.max(one_nanosecond_later))
    }
}
