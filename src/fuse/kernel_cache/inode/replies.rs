//! Tracks the replies about one inode that are *in flight*: the mount has sent them, but their threads may not have
//! processed them yet. The mount needs this to keep one reply from making the kernel discard another.
//!
//! The kernel keeps a copy of each inode's attributes, and a reply updates the copy only when its thread next runs. The
//! kernel discards most kinds of replies if anything else has updated the copy since the request began. For example, it
//! discards the attributes in the reply to `stat` if another thread has processed the reply to a `write` meanwhile. A
//! *notification*, which the mount sends without a request, has the same effect, and is recorded here like a reply.
//!
//! A discard matters most if the reply has a new mode, owner or link count, or a smaller size. No notification can put
//! these values into the copy, so the kernel *needs* such a reply.
//!
//! The mount cannot see when a thread runs, so it assumes a time limit for each reply. It does not record each
//! reply. For each kind of reply, it keeps one time, by which all replies of that kind will have been processed.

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
    /// The replies with older attributes than the newest ones that the mount has seen.
    pub(super) outdated: Unprocessed,
    /// The replies to writes, and all notifications but those in `revoking`. They make the kernel discard the other
    /// replies in flight, so the mount delays a reply that the kernel needs until they are processed.
    pub(super) invalidating: Unprocessed,
    /// The notifications that revoke the kernel's permission to cache the attributes. They too make the kernel discard
    /// the replies in flight, but the mount delays no reply for them. It only stops assuming that the kernel has
    /// accepted a reply that overlaps one of them.
    pub(super) revoking: Unprocessed,
    /// The replies that the kernel needs. The mount protects them from a discard: it holds back the replies of the kind
    /// `invalidating` until these replies are processed.
    pub protected: Unprocessed,
    /// The latest reply of a kind that the kernel never discards, such as the reply to `chmod`. The kernel locks the
    /// inode for such a request until the reply is processed, so no earlier reply of this kind is still in flight.
    pub(super) unconditional: Unprocessed,
    /// The replies to truncations and allocations that may extend the file.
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
        // `None` is less than any time.
        self.until = self.until.max(Some(now + time));
    }

    /// Whether one of these replies, to another thread, may have been in flight since the caller's request arrived.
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
