//! Which sizes the kernel may have, and what brings it the newest one.

use super::known::{DecisiveAttributes, KernelInode, Purpose, Update};
use super::replies::{Caller, Unprocessed};
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME};
use keelfs_fs::{Attributes, LogIndex};
use std::time::{Duration, Instant};

impl KernelInode {
    /// The reply to a read of pages is about to end at this offset, which the kernel takes for the end of the file.
    /// `false`: the file has grown beyond it since this version.
    pub fn note_short_read(&mut self, end: u64, version: LogIndex, caller: Caller) -> bool {
        if end < self.accepted.size {
            self.size.lower_bound = self.size.lower_bound.min(end);
            self.replies.all.add(caller.tid, self.now, LATE_TIME);
        }
        version >= self.newest.version || end >= self.newest.size
    }

    /// The notification that must precede a reply with the newest attributes.
    pub fn update_before_reply(&self, caller: Caller, is_open: bool, purpose: Purpose) -> Option<Update> {
        let size = DecisiveAttributes::of(&self.newest).size;
        // A reply with a new size drops the pages too, unless a reply to another thread makes the kernel discard it.
        let leaves_no_old_pages =
            !self.has_outdated_pages() || (size != self.accepted.size && self.replies.all.until(caller).is_none());
        // A notification would make the kernel discard the reply.
        let is_reply_enough = match purpose {
            Purpose::Unknown => self.needs_reply() && leaves_no_old_pages,
            Purpose::SeekEnd => size < self.accepted.size,
            Purpose::ReadPages => size < self.accepted.size && leaves_no_old_pages,
        };
        let has_grown = is_open && size > self.size.lower_bound;
        // The kernel may yet take another thread's reply with a smaller size, and discard this one.
        let discards = has_grown && self.replies.outdated.until(caller).is_some();
        let may_seem_shorter = discards && size < self.accepted.size;
        // A seek needs no pages, so a notification helps it only by raising the size.
        let is_invalidated =
            self.replies.invalidating.until(caller).is_some() && (has_grown || purpose != Purpose::SeekEnd);
        // `least` does not help here, because it counts replies that the kernel may have discarded for the resize.
        let is_stat_limited = purpose == Purpose::Unknown && self.is_resizing(caller);
        if is_reply_enough && !may_seem_shorter && !is_invalidated && !is_stat_limited {
            return None;
        }
        let drop_from = self.has_outdated_pages().then_some(0);
        let is_needed = drop_from.is_some() || has_grown || is_stat_limited;
        let awaits_readers = drop_from.is_some();
        is_needed.then_some(Update { drop_from, awaits_readers, discards, extend_to: Some(size) })
    }

    /// This notification is about to be sent.
    pub fn note_update(&mut self, update: Update, caller: Caller) {
        if update.drop_from == Some(0) {
            self.pages.version = None;
        }
        self.note_change(update.extend_to.unwrap_or(0), caller);
    }

    /// The kernel is about to discard the replies in flight, and to take the file to have at least this size.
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
        (self.size.upper_bound, self.size.unconditional, self.size.refreshing) = (changed.size, changed.size, None);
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
        self.pages.version.take_if(|version| *version < self.newest.version).is_some()
    }

    pub fn end_refresh(&mut self, is_taken: bool, caller: Caller) {
        let Some(replied) = self.size.refreshing.take().filter(|_| is_taken) else {
            // The refresher may still process a reply.
            return self.note_change(0, Caller { tid: 0, ..caller });
        };
        self.accept(&replied);
        self.size.upper_bound = if self.awaits_unconditional(caller) { self.size.unconditional } else { 0 };
        self.note_change(replied.size, caller);
        // The reply to an append would bring back the size at which it began.
        self.replies.protected.add(caller.tid, self.now, PROCESS_TIME);
    }

    /// The newest attributes are about to be sent in a reply that the kernel never discards. Returns the notification
    /// that must precede it. `found`: those that the request has found.
    pub fn prepare_unconditional(&mut self, found: &Attributes, caller: Caller, is_open: bool) -> Option<Update> {
        let (newest, new) = (self.newest, DecisiveAttributes::of(&self.newest));
        let update =
            self.update_before_reply(caller, is_open, Purpose::SeekEnd).filter(|_| new.size > self.size.lower_bound);
        let update = update.or(self.update_before_growth(new.size));
        update.inspect(|update| self.note_update(*update, caller));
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

    /// This thread has processed its replies.
    pub fn end_unconditional(&mut self, tid: u32) {
        self.replies.unconditional.until.take_if(|_| self.replies.unconditional.tid == tid);
    }

    /// Whether a reply to another thread may still take back the newest size, if the kernel got that now.
    pub fn would_lose_growth(&self, caller: Caller) -> bool {
        DecisiveAttributes::of(&self.newest).size > self.size.lower_bound && self.awaits_unconditional(caller)
    }

    pub(super) fn awaits_unconditional(&self, caller: Caller) -> bool {
        self.replies
            .unconditional
            .until(caller)
            .is_some_and(|until| until > self.now && self.now < caller.arrived + 2 * LATE_TIME)
    }
}
