//! The times that changes give to files.
//!
//! Decision: the ctime of an inode never falls, although the wall time may. Mounts of all releases find the newest
//! attributes of an inode by its ctime, and would keep an old size for good. Cost: an inode that was changed while the
//! clock was ahead keeps a ctime in the future.

use super::{Entry, State};
use crate::{CORRECTED_CLOCK_FORMAT, Timestamp};

impl State {
    /// The time of the next change, if the leader's clock shows this. It strictly rises, so that two changes never have
    /// the same mtime. But it follows a clock that was set far back.
    pub(crate) fn next_wall(&self, clock: Timestamp) -> Timestamp {
        if self.format >= CORRECTED_CLOCK_FORMAT && self.wall.is_far_ahead_of(clock) {
            return clock;
        }
        clock.max(self.wall.after(1))
    }
}

impl Entry {
    /// The ctime of an inode after a change. One entry may change an inode several times.
    pub(crate) fn next_ctime(&self, ctime: Timestamp) -> Timestamp {
        if self.format >= CORRECTED_CLOCK_FORMAT && ctime > self.wall { ctime.after(1) } else { self.wall }
    }
}
