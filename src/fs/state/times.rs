//! The times that changes give to files.
//!
//! The times come from the leader's clock, which may be wrong, and may be corrected. For example, a leader's clock is
//! an hour ahead, and is then set back. Later changes get the correct mtime again.
//!
//! Decision: the ctime of an inode never falls, although the wall time may. Mounts of all releases find the newest
//! attributes of an inode by its ctime, and would keep an old size for good. Cost: an inode that was changed while the
//! clock was ahead keeps a ctime in the future.

use super::{Entry, State};
use crate::{CORRECTED_CLOCK_FORMAT, Timestamp};

impl State {
    /// The wall time of the next change, if the leader's clock shows `clock`. The wall time strictly rises, so that two
    /// changes never have the same mtime. The exception is a clock that was set far back, which the wall time follows.
    pub(crate) fn next_wall(&self, clock: Timestamp) -> Timestamp {
        if self.format >= CORRECTED_CLOCK_FORMAT && self.wall.is_far_ahead_of(clock) {
            return clock;
        }
        clock.max(self.wall.after(1))
    }
}

impl Entry {
    /// The new ctime of an inode that this entry changes. A ctime that is ahead of the wall time rises by a nanosecond.
    /// A ctime that equals the wall time stays, because one entry may change an inode several times.
    pub(crate) fn next_ctime(&self, ctime: Timestamp) -> Timestamp {
        if self.format >= CORRECTED_CLOCK_FORMAT && ctime > self.wall { ctime.after(1) } else { self.wall }
    }
}
