//! The times that changes give to files.
//!
//! From the leader's wall clock in each entry, the state computes its *wall time*, which becomes the mtime and the
//! ctime of changed files.
//!
//! Decision: the ctime of an inode never falls, although the wall time may. Of two sets of attributes for one inode,
//! mounts of all releases keep the one with the later ctime. If the ctime fell, they would ignore the newer attributes,
//! and keep an old size for good. Cost: an inode that was changed while the clock was ahead keeps a ctime in the
//! future.

use super::rules::Rules;
use super::{Entry, State};
use crate::Timestamp;

impl State {
    /// The wall time rises by at least a nanosecond, so that two changes never have the same mtime. But since
    /// `CORRECTED_CLOCK_FORMAT` it falls with a `clock` that was set far back, so that later changes get the correct
    /// mtime again.
    pub(crate) fn next_wall(&self, clock: Timestamp) -> Timestamp {
        if self.rules().follows_corrected_clock() && self.wall.is_far_ahead_of(clock) {
            return clock;
        }
        clock.max(self.wall.after(1))
    }
}

impl Entry {
    /// The new ctime of an inode whose old one is `ctime`. Usually that is the entry's wall time, also when the same
    /// entry changes the inode a second time.
    pub(crate) fn next_ctime(&self, ctime: Timestamp) -> Timestamp {
        if Rules(self.format).follows_corrected_clock() && ctime > self.wall { ctime.after(1) } else { self.wall }
    }
}
