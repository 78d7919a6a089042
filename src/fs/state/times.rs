//! The times that changes give to files.
//!
//! Each entry carries a reading of the leader's clock. From these readings the state computes its *wall time*, which
//! becomes the mtime and the ctime of the files that the entry changes.
//!
//! The leader's clock may be wrong, and may be corrected. For example, it is an hour ahead, and is then set back. Since
//! `CORRECTED_CLOCK_FORMAT`, the wall time then falls too, so that later changes get the correct mtime again.
//!
//! Decision: the ctime of an inode never falls, although the wall time may. Of two sets of attributes for one inode,
//! mounts of all releases keep the one with the later ctime. If the ctime fell, they would ignore the newer attributes,
//! and keep an old size for good. Cost: an inode that was changed while the clock was ahead keeps a ctime in the
//! future.

use super::rules::Rules;
use super::{Entry, State};
use crate::Timestamp;

impl State {
    /// The wall time of the next change, if the leader's clock shows `clock`. The wall time rises by at least a
    /// nanosecond, so that two changes never have the same mtime. But if the clock was set far back, the wall time
    /// falls with it. In formats before `CORRECTED_CLOCK_FORMAT`, the wall time never falls.
    pub(crate) fn next_wall(&self, clock: Timestamp) -> Timestamp {
        if self.rules().follows_corrected_clock() && self.wall.is_far_ahead_of(clock) {
            return clock;
        }
        clock.max(self.wall.after(1))
    }
}

impl Entry {
    /// The new ctime of an inode that this entry changes, if its old ctime is `ctime`. Usually that is the entry's wall
    /// time, also when the same entry changes the inode a second time. But an old ctime that is ahead of the wall time
    /// must not fall, and rises by a nanosecond instead. Formats before `CORRECTED_CLOCK_FORMAT`, in which the wall
    /// time never falls, always use the wall time.
    pub(crate) fn next_ctime(&self, ctime: Timestamp) -> Timestamp {
        if Rules(self.format).follows_corrected_clock() && ctime > self.wall { ctime.after(1) } else { self.wall }
    }
}
