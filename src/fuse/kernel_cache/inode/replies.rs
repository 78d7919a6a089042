//! The replies about an inode that are in flight: their threads may not have processed them yet.
//!
//! A thread processes its reply when it next runs, which the mount cannot see. So the mount assumes a time limit for
//! each reply. It records no single replies, but only when all replies of one kind will have been processed.

use crate::callers::UNKNOWN_THREAD;
use std::time::{Duration, Instant};

/// The thread that waits for a reply.
#[derive(Clone, Copy)]
pub struct Caller {
    /// [`UNKNOWN_THREAD`] if the mount cannot see the thread.
    pub tid: u32,
    /// When its request arrived.
    pub arrived: Instant,
}

/// The replies in flight, by their effect on the kernel's copy of the attributes. A reply can be of several kinds.
#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Replies {
    /// All replies that update the copy.
    pub(super) all: Unprocessed,
    /// The replies that were sent before the mount learned the newest attributes.
    pub(super) outdated: Unprocessed,
    /// Replies and notifications that make the kernel discard the other replies in flight, such as that to a write.
    pub(super) invalidating: Unprocessed,
    /// The notification that drops cached attributes. It discards the replies in flight too, but no reply waits for it.
    pub(super) revoking: Unprocessed,
    /// The replies that the kernel must not discard. Notifications and the replies to writes wait for them.
    pub protected: Unprocessed,
    /// The last reply that the kernel accepts even after newer ones. The kernel locks the inode for such a request.
    pub(super) unconditional: Unprocessed,
    /// The replies to truncations and allocations that may extend the file.
    pub(super) resizing: Unprocessed,
    /// The replies after which the kernel lowers the number of links.
    pub unlinking: Unprocessed,
}

/// The replies of one kind that are in flight.
#[derive(Clone, Copy, Default)]
pub struct Unprocessed {
    /// When all of them will have been processed. `None`: there is no such reply.
    pub(super) until: Option<Instant>,
    /// The thread that has got all of them. [`UNKNOWN_THREAD`] also stands for several threads.
    pub(super) tid: u32,
}

impl Unprocessed {
    /// This thread gets a reply, and will have processed it within this time.
    pub fn add(&mut self, tid: u32, now: Instant, time: Duration) {
        let is_only_thread = self.tid == tid || self.until.is_none_or(|until| until <= now);
        self.tid = if is_only_thread { tid } else { UNKNOWN_THREAD };
        self.until = self.until.max(Some(now + time));
    }

    /// Until when these replies can interfere with the caller's request. `None`: all were processed when that request
    /// arrived.
    pub fn until(&self, caller: Caller) -> Option<Instant> {
        // A thread that sends a request has processed its own earlier replies.
        let are_callers_own = caller.tid != UNKNOWN_THREAD && caller.tid == self.tid;
        self.until.filter(|until| *until > caller.arrived && !are_callers_own)
    }
}
