//! The replies about an inode that their threads may not have processed yet.

use std::time::{Duration, Instant};

/// The thread that waits for a reply.
#[derive(Clone, Copy)]
pub struct Caller {
    /// 0: unknown.
    pub tid: u32,
    pub arrived: Instant,
}

#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub struct Replies {
    /// All that update the kernel's copy, and those from before the newest attributes.
    pub(super) all: Unprocessed,
    pub(super) outdated: Unprocessed,
    /// Replies and notifications that make the kernel discard the replies in flight.
    pub(super) invalidating: Unprocessed,
    /// The notification that ends the caching of attributes. It discards the replies in flight too, but none waits for it.
    pub(super) revoking: Unprocessed,
    /// Those that the kernel must not discard.
    pub protected: Unprocessed,
    /// The last one that the kernel takes even after newer ones. The kernel locks the inode for such a request.
    pub(super) unconditional: Unprocessed,
    /// Those that end a resize.
    pub(super) resizing: Unprocessed,
    /// Those after which the kernel lowers the number of links.
    pub unlinking: Unprocessed,
}

#[derive(Clone, Copy, Default)]
pub struct Unprocessed {
    pub(super) until: Option<Instant>,
    /// The thread that has got all of them; 0: several, or an unknown one.
    pub(super) tid: u32,
}

impl Unprocessed {
    /// This thread gets a reply, and will have processed it within this time.
    pub fn add(&mut self, tid: u32, now: Instant, time: Duration) {
        let is_alone = self.tid == tid || self.until.is_none_or(|until| until <= now);
        self.tid = if is_alone { tid } else { 0 };
        self.until = self.until.max(Some(now + time));
    }

    /// `None`: all replies were processed when the caller's request arrived. A thread that asks has processed its own
    /// ones.
    pub fn until(&self, caller: Caller) -> Option<Instant> {
        self.until.filter(|until| *until > caller.arrived && (caller.tid == 0 || caller.tid != self.tid))
    }
}
