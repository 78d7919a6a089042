//! The file times (mtime and ctime) of the changes that [write-behind](crate::behind) queues.
//!
//! Normally, a change gets its time from the leader's clock. But a queued change completes before the leader sees it,
//! so the client must choose the time. It uses an estimate of the leader's clock, `Delegation::time`, which exists only
//! while inodes are delegated to the client.
//!
//! The estimate may be behind. For example, `make` sees a source with the time 10.005 s, and writes its output while
//! the estimate is 10.002 s. The output would look older than the source. So a queued change also gets a later time
//! than programs have seen, except for times that are *far ahead*: further in the future than clock skew can explain.

use super::delegation::Delegation;
use super::state::Borrower;
use keelfs_fs::{Attributes, Timestamp};

impl Borrower {
    /// Record that a program has seen these attributes, so that later changes get later times.
    pub(crate) fn advance_seen_time(&mut self, inode: &Attributes) {
        if inode.ctime <= self.latest_seen_time {
            return;
        }
        // Without a delegation, the leader's time is unknown. `next_time` then checks the remembered time later.
        let now = self.delegation.as_ref().map(Delegation::time);
        let is_plausible = |time: &Timestamp| now.is_none_or(|now| !time.is_far_ahead_of(now));
        // Remember the ctime, or the mtime if the ctime is far ahead. A ctime never decreases, so it stays far ahead
        // after one change under a wrong clock, and such a time must not spread to other files.
        if let Some(time) = [inode.ctime, inode.mtime].into_iter().find(is_plausible) {
            self.latest_seen_time = self.latest_seen_time.max(time);
        }
    }

    /// The earliest time that the next queued change may have: the estimate of the leader's clock, or just after the
    /// latest time that programs have seen, whichever is later. `None`: there is no delegation.
    pub(crate) fn next_time(&mut self) -> Option<Timestamp> {
        let now = self.delegation.as_ref()?.time();
        // A time far in the future comes from a wrong clock, and must not spread to further files.
        if self.latest_seen_time.is_far_ahead_of(now) {
            self.latest_seen_time = Timestamp::default();
        }
        let one_nanosecond_later = self.latest_seen_time.after(1);
        Some(now.max(one_nanosecond_later))
    }
}
