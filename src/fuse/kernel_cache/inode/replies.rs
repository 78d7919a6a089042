//! Tracks the replies in flight about one inode, so that the mount can keep one reply from making the kernel discard
//! another. A notification is recorded like a reply.
//!
//! For each kind of reply, the mount keeps only one time, by which all replies of that kind will have been processed.

use crate::callers::UNKNOWN_THREAD;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
pub struct Caller {
    pub tid: u32,
    /// When its request arrived.
    pub arrived: Instant,
}

/// The replies in flight, by their effect on the copy. A reply can be of several kinds.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Replies {
    /// All replies that update the copy.
    pub(super) all: Unprocessed,
    /// The replies with older attributes than the newest ones.
    pub(super) outdated: Unprocessed,
    /// The replies to writes, and all notifications but those in `revoking`. The mount delays a needed reply until they
    /// are processed.
    pub(super) invalidating: Unprocessed,
    /// The notifications that revoke a grant. The mount delays no reply for them, but stops assuming that the kernel
    /// has accepted a reply that overlaps one of them.
    pub(super) revoking: Unprocessed,
    /// The replies that the kernel needs. Those of the kind `invalidating` wait for them.
    pub protected: Unprocessed,
    /// The latest unconditional reply. The kernel locks the inode for such a request until the reply is processed, so
    /// no earlier one is still in flight.
    pub(super) unconditional: Unprocessed,
    pub(super) resizing: Unprocessed,
    /// The replies to the removal of a hard link, after which the kernel itself lowers the link count in the copy.
    pub unlinking: Unprocessed,
}

/// The replies of one kind that are in flight.
#[derive(Clone, Copy, Default)]
pub struct Unprocessed {
    /// When all of them will have been processed. `None`: there is no such reply.
    pub(super) until: Option<Instant>,
    /// The thread to which all of them go. [`UNKNOWN_THREAD`]: that thread is unknown, or there are several.
    pub(super) tid: u32,
}

impl Unprocessed {
    /// This thread gets a reply, and will have processed it within this time.
    pub fn add(&mut self, tid: u32, now: Instant, time: Duration) {
        let are_earlier_processed = self.until.is_none_or(|until| until <= now);
        let is_only_thread = self.tid == tid || are_earlier_processed;
        self.tid = if is_only_thread { tid } else { UNKNOWN_THREAD };
        self.until = self.until.max(Some(now + time));
    }

    /// One of these replies, to another thread, *overlaps* the caller's request if it may have been in flight since
    /// that request arrived.
    pub(super) fn overlaps(&self, caller: Caller) -> bool {
        self.until(caller).is_some()
    }

    /// Until when these replies can interfere with the caller's request. The time may have passed by now. `None`: all
    /// of them had been processed when that request arrived.
    pub fn until(&self, caller: Caller) -> Option<Instant> {
        let are_callers_own = caller.tid != UNKNOWN_THREAD && caller.tid == self.tid;
        if are_callers_own {
            // A thread that sends a request has processed its own earlier replies.
            return None;
        }
        self.until.filter(|until| *until > caller.arrived)
    }
}
