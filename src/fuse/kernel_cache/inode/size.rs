//! Which sizes the kernel's copy of a file's attributes may have, and how the mount brings it the newest size.
//!
//! `SEEK_END` and reads of cached pages use the size in the copy, and the kernel may [discard](super) the reply that
//! would correct it. So the mount keeps a lower and an upper bound of that size, and does not rely on the reply:
//!
//! * If the file has grown, say from 100 to 200 bytes, a notification raises the size before the reply. Outdated pages
//!   are dropped first. Otherwise programs would read zeros from the cached page after byte 100.
//! * If the file has shrunk, no notification helps. The [refresher](crate::kernel_cache::refresher) asks for the
//!   attributes until the kernel has accepted a reply.
//! * The kernel never discards an *unconditional* reply, as to `chmod`, however late its thread processes it. Such a
//!   reply would bring an old size back, so replies with another size wait for it.

use super::known::{DecisiveAttributes, KernelInode, Purpose, Update};
use super::replies::{Caller, Unprocessed};
use crate::callers::UNKNOWN_THREAD;
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME};
use keelfs_fs::{Attributes, LogIndex};
use std::time::{Duration, Instant};

impl KernelInode {
    /// Record that the reply to a read of pages ends at `end`, which the kernel takes for the end of the file. The data
    /// is that of `version`. `false`: the file has grown beyond `end` since, so the reply would wrongly lower the size.
    pub fn note_short_read(&mut self, end: u64, version: LogIndex, caller: Caller) -> bool {
        if end < self.accepted.size {
            self.size.lower_bound = self.size.lower_bound.min(end);
            self.replies.all.add(caller.tid, self.now, LATE_TIME);
        }
        version >= self.newest.version || end >= self.newest.size
    }

    /// The notification that must precede a reply with the newest attributes. `None`: the reply alone is right.
    pub fn update_before_reply(&self, caller: Caller, is_open: bool, purpose: Purpose) -> Option<Update> {
        let size = DecisiveAttributes::of(&self.newest).size;
        let has_grown = is_open && size > self.size.lower_bound;

        // The kernel may yet accept an older reply to another thread, with a smaller size, and discard this reply.
        let must_discard_older = has_grown && self.replies.outdated.until(caller).is_some();
        let may_seem_shorter = must_discard_older && size < self.accepted.size;

        // Another thread's write or notification may make the kernel discard this reply anyway. A notification then
        // loses nothing. But a seek needs no pages, so a notification helps it only by raising the size.
        let may_be_discarded = self.replies.invalidating.until(caller).is_some();
        let notification_helps = may_be_discarded && (has_grown || purpose != Purpose::SeekEnd);

        // During a resize, `stat` shows at most the size in the copy. `lower_bound` does not tell that size, because it
        // counts replies that the kernel may have discarded for the resize.
        let is_stat_limited = purpose == Purpose::Unknown && self.is_resizing(caller);

        let is_reply_unreliable = may_seem_shorter || notification_helps || is_stat_limited;
        if !is_reply_unreliable && self.prefers_reply(caller, purpose) {
            return None;
        }

        let drops_pages = self.has_outdated_pages();
        let is_needed = drops_pages || has_grown || is_stat_limited;
        is_needed.then_some(Update {
            drop_from: drops_pages.then_some(0),
            awaits_readers: drops_pages,
            discards: must_discard_older,
            extend_to: Some(size),
        })
    }

    /// Whether the caller needs something that only the reply can bring, and needs nothing else. A notification would
    /// then do harm, because it makes the kernel discard the reply.
    fn prefers_reply(&self, caller: Caller, purpose: Purpose) -> bool {
        let size = DecisiveAttributes::of(&self.newest).size;
        let has_shrunk = size < self.accepted.size;
        // A reply with a new size drops the pages too, unless a reply to another thread makes the kernel discard it.
        let reply_drops_pages = size != self.accepted.size && self.replies.all.until(caller).is_none();
        let leaves_no_old_pages = !self.has_outdated_pages() || reply_drops_pages;
        match purpose {
            Purpose::Unknown => self.needs_reply() && leaves_no_old_pages,
            Purpose::SeekEnd => has_shrunk,
            Purpose::ReadPages => has_shrunk && leaves_no_old_pages,
        }
    }

    /// Record that this notification is about to be sent.
    pub fn note_update(&mut self, update: Update, caller: Caller) {
        if update.drop_from == Some(0) {
            self.pages.version = None;
        }
        self.note_change(update.extend_to.unwrap_or(0), caller);
    }

    /// Record a write or a notification: the kernel is about to discard the replies in flight, and to raise its size to
    /// at least `size`. With 0, the size stays.
    pub fn note_change(&mut self, size: u64, caller: Caller) {
        self.accepted.size = self.accepted.size.max(size);
        self.size.lower_bound = self.size.lower_bound.max(size);
        self.size.upper_bound = self.size.upper_bound.max(size);
        self.replies.invalidating.add(caller.tid, self.now, PROCESS_TIME);
        self.replies.all.add(caller.tid, self.now, LATE_TIME);
    }

    /// A *resize* has arrived: a truncation or an allocation that may extend the file. Until its caller has processed
    /// the reply, the kernel discards all other replies, and `stat` on Linux 7.3 shows at most the size in the copy.
    pub fn begin_resize(&mut self) {
        self.size.resizes = self.size.resizes.saturating_add(1);
    }

    /// This thread is about to get the reply to its resize.
    pub fn end_resize(&mut self, tid: u32) {
        self.size.resizes = self.size.resizes.saturating_sub(1);
        self.replies.resizing.add(tid, self.now, PROCESS_TIME);
    }

    /// Whether a resize may still be running when the caller processes a reply that is sent now.
    fn is_resizing(&self, caller: Caller) -> bool {
        self.size.resizes > 0 || self.replies.resizing.until(caller).is_some_and(|until| until > self.now)
    }

    /// This thread gets the reply to a truncation, after which the kernel discards all others in flight.
    pub fn note_truncation(&mut self, changed: &Attributes, tid: u32) {
        self.accept(changed);
        self.size.upper_bound = changed.size;
        self.size.unconditional = changed.size;
        self.size.refreshing = None;
        self.note_unconditional(tid, PROCESS_TIME);
    }

    /// Whether the kernel may have, or may yet take, a larger size than the newest one.
    pub fn may_seem_longer(&self) -> bool {
        self.size.upper_bound > DecisiveAttributes::of(&self.newest).size
    }

    /// Whether a reply to another thread, which the kernel never discards, may still bring a larger size back.
    pub fn would_lose_shrinking(&self, caller: Caller) -> bool {
        self.size.unconditional > self.newest.size && self.awaits_unconditional(caller)
    }

    /// When other threads will have processed the replies after which the kernel changes its copy by itself.
    pub fn changes_until(&self, caller: Caller) -> Option<Instant> {
        self.replies.invalidating.until(caller).max(self.replies.unlinking.until(caller))
    }

    /// The refresher is about to bring the kernel the newest attributes. Returns whether the pages must be dropped
    /// first.
    pub fn begin_refresh(&mut self) -> bool {
        let new = DecisiveAttributes::of(&self.newest);
        self.size.refreshing = Some(self.newest);
        self.has_new_permissions |= self.accepted.permissions != new.permissions;
        self.size.lower_bound = self.size.lower_bound.min(new.size);
        let outdated_pages = self.pages.version.take_if(|version| *version < self.newest.version);
        outdated_pages.is_some()
    }

    /// Record the end of a refresh. `is_taken`: the kernel has accepted the reply to the refresher.
    pub fn end_refresh(&mut self, is_taken: bool, caller: Caller) {
        let Some(replied) = self.size.refreshing.take().filter(|_| is_taken) else {
            // The refresher may still process a reply, which would discard those of all other threads.
            return self.note_change(0, Caller { tid: UNKNOWN_THREAD, ..caller });
        };
        self.accept(&replied);
        // The kernel now discards all earlier replies, except an unconditional one. `note_change` raises this bound.
        self.size.upper_bound = if self.awaits_unconditional(caller) { self.size.unconditional } else { 0 };
        self.note_change(replied.size, caller);
        // Replies to writes must wait for the caller. That to an append would bring back the size at which it began.
        self.replies.protected.add(caller.tid, self.now, PROCESS_TIME);
    }

    /// Record that the newest attributes are about to be sent in an unconditional reply. Returns the notification that
    /// must precede the reply. `found`: the attributes that the request has found, which may be older.
    pub fn prepare_unconditional(&mut self, found: &Attributes, caller: Caller, is_open: bool) -> Option<Update> {
        let newest = self.newest;
        let new = DecisiveAttributes::of(&newest);

        // The reply needs a notification only if it raises the size.
        let has_grown = new.size > self.size.lower_bound;
        let update = if has_grown { self.update_before_reply(caller, is_open, Purpose::SeekEnd) } else { None };
        let update = update.or(self.update_before_growth(new.size));
        if let Some(update) = update {
            self.note_update(update, caller);
        }

        self.note_change(new.size, caller);
        self.has_new_permissions |= DecisiveAttributes::of(found).permissions != new.permissions;
        self.accept(&newest);
        self.size.unconditional = new.size;
        self.note_unconditional(caller.tid, LATE_TIME);
        update
    }

    /// This thread gets a reply that the kernel never discards, and is given this time to process it.
    pub fn note_unconditional(&mut self, tid: u32, time: Duration) {
        self.replies.unconditional = Unprocessed { until: Some(self.now + time), tid };
    }

    /// This thread has processed its replies, so nothing needs to wait for its unconditional reply any longer.
    pub fn end_unconditional(&mut self, tid: u32) {
        if self.replies.unconditional.tid == tid {
            self.replies.unconditional.until = None;
        }
    }

    /// Whether the file has grown, and an unconditional reply to another thread may still bring a smaller size back.
    pub fn would_lose_growth(&self, caller: Caller) -> bool {
        DecisiveAttributes::of(&self.newest).size > self.size.lower_bound && self.awaits_unconditional(caller)
    }

    /// Whether another thread may still process an unconditional reply. The wait has a limit, because further such
    /// replies could prolong it without end.
    pub(super) fn awaits_unconditional(&self, caller: Caller) -> bool {
        let Some(until) = self.replies.unconditional.until(caller) else { return false };
        let wait_limit = caller.arrived + 2 * LATE_TIME;
        self.now < until && self.now < wait_limit
    }
}
