//! The file times of queued changes.
//!
//! The leader stamps a synchronous command with its clock. A queued change completes before the leader sees it, so the
//! client chooses the time: its estimate of the leader's clock, but later than the times that programs have seen.

use super::delegation::Delegation;
use super::state::Holder;
use keelfs_fs::{Attributes, Timestamp};

impl Holder {
    /// Note that a program has got these attributes. Its later changes must get later times than it has seen here,
    /// because `make` compares the times of files.
    pub fn note_seen(&mut self, inode: &Attributes) {
        if inode.ctime <= self.latest_seen_time {
            return;
        }
        // The time to remember is normally the ctime. But a file that was changed while a clock was far ahead keeps
        // that ctime, because a ctime never decreases. Such a time must not spread to other files, so the mtime is
        // taken instead, or nothing if the mtime is far ahead too. Without a delegation, the leader's time is unknown,
        // and any time counts as plausible here; `next_time` checks it later.
        let now = self.delegation.as_ref().map(Delegation::time);
        let is_plausible = |time: &Timestamp| now.is_none_or(|now| !time.is_far_ahead_of(now));
        if let Some(time) = [inode.ctime, inode.mtime].into_iter().find(is_plausible) {
            self.latest_seen_time = self.latest_seen_time.max(time);
        }
    }

    /// The earliest time for the next queued change. `None`: there is no delegation.
    pub fn next_time(&mut self) -> Option<Timestamp> {
        let now = self.delegation.as_ref()?.time();
        // A time far in the future comes from a wrong clock, and must not spread to further files.
        if self.latest_seen_time.is_far_ahead_of(now) {
            self.latest_seen_time = Timestamp::default();
        }
        let one_nanosecond_later = self.latest_seen_time.after(1);
        Some(now.max(one_nanosecond_later))
    }
}
