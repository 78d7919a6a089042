//! Brings a file's newest size into the kernel's copy of the attributes.
//!
//! For `SEEK_END`, and to read cached pages, the kernel asks the mount for the attributes, but then takes the size from
//! the copy, even if it has [discarded](super) the reply. So the mount does the following:
//!
//! * If the file has grown, a notification raises the size before the reply. Outdated pages are dropped first, or
//!   programs would read zeros after the former end.
//! * If the file has shrunk, only a reply can lower the size. The [refresher](crate::kernel_cache::refresher) asks for
//!   the attributes until the kernel has accepted a reply.
//! * An unconditional reply that is processed late would bring an old size back, so replies with another size wait for
//!   it.

use super::known::{DecisiveAttributes, KernelInode, Purpose, Update};
use super::replies::{Caller, Unprocessed};
use crate::callers::UNKNOWN_THREAD;
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME};
use keelfs_fs::{Attributes, LogIndex};
use std::time::{Duration, Instant};

/// A file that grows, and what must precede an ordinary reply.
impl KernelInode {
    /// Record a *short read*: a page read of `version` that returns fewer bytes than requested, and ends at the offset
    /// `end`. The kernel takes `end` for the end of the file, and lowers the size in the copy. Returns `false` if the
    /// file has grown since `version`.
    pub fn note_short_read(&mut self, end: u64, version: LogIndex, caller: Caller) -> bool {
        // If the reply lowers the size, it updates the copy.
        if end < self.accepted.size {
            self.size.lower_bound = self.size.lower_bound.min(end);
            self.replies.all.add(caller.tid, self.now, LATE_TIME);
        }
        let has_grown_since = version < self.newest.version && end < self.newest.size;
        !has_grown_since
    }

    /// The update that must precede a reply with the newest attributes.
    ///
    /// A notification reliably raises the size and drops pages. But it also makes the kernel discard the reply, so a
    /// caller that needs what only a reply can bring may get the reply alone.
    pub fn update_before_reply(&self, caller: Caller, is_open: bool, purpose: Purpose) -> Option<Update> {
        // Seeks and page reads need an open file.
        let has_grown = is_open && self.may_seem_shorter();
        // The kernel would accept an older reply with a smaller size, and then discard this one.
        let must_discard_older = has_grown && self.replies.outdated.overlaps(caller);
        let drops_pages = self.has_outdated_pages();
        let update = self.update_to_newest(drops_pages, must_discard_older);

        // During a resize, the kernel discards the reply, and `stat` shows at most the size in the copy. `has_grown` is
        // no guide here, because `lower_bound` may come from a reply that was discarded.
        let may_be_stat = purpose == Purpose::Unknown;
        if may_be_stat && self.is_resizing(caller) {
            return Some(update);
        }

        let has_work = has_grown || drops_pages;
        if !has_work {
            return None;
        }

        // Discard the older reply even if the file has also shrunk. For example, `self.accepted` has 300 bytes, the
        // older reply 100, and the file 200.
        if must_discard_older && self.has_shrunk() {
            return Some(update);
        }

        // If this reply may be discarded anyway, a further notification does no harm.
        let may_read_pages = purpose != Purpose::SeekEnd;
        let helps_caller = has_grown || may_read_pages;
        if helps_caller && self.replies.invalidating.overlaps(caller) {
            return Some(update);
        }

        if self.prefers_reply(caller, purpose) { None } else { Some(update) }
    }

    pub(super) fn update_to_newest(&self, drops_pages: bool, discards: bool) -> Update {
        Update {
            drop_from: drops_pages.then_some(0),
            awaits_readers: drops_pages,
            discards,
            extend_to: Some(self.newest_size()),
        }
    }

    pub(super) fn may_seem_shorter(&self) -> bool {
        self.size.lower_bound < self.newest_size()
    }

    /// Whether to send the reply without notifications.
    fn prefers_reply(&self, caller: Caller, purpose: Purpose) -> bool {
        // When the kernel accepts a reply with a new size, it drops the pages by itself. But any other reply in flight
        // could make it discard this one.
        let reply_drops_pages = self.newest_size() != self.accepted.size && !self.replies.all.overlaps(caller);
        let leaves_no_old_pages = !self.has_outdated_pages() || reply_drops_pages;
        match purpose {
            Purpose::Unknown => self.needs_reply() && leaves_no_old_pages,
            Purpose::SeekEnd => self.has_shrunk(),
            Purpose::ReadPages => self.has_shrunk() && leaves_no_old_pages,
        }
    }

    pub fn note_update(&mut self, update: Update, caller: Caller) {
        if update.drop_from == Some(0) {
            self.pages.oldest_version = None;
        }
        if let Some(size) = update.extend_to {
            self.raise_size(size);
        }
        self.add_invalidating(caller.tid);
    }

    /// Record that a notification, or the reply to a write, is about to update the copy. The kernel then discards the
    /// replies in flight, and its size is at least `min_size`.
    pub fn note_invalidation(&mut self, min_size: u64, caller: Caller) {
        self.raise_size(min_size);
        self.add_invalidating(caller.tid);
    }

    fn raise_size(&mut self, min_size: u64) {
        self.accepted.size = self.accepted.size.max(min_size);
        self.size.lower_bound = self.size.lower_bound.max(min_size);
        self.size.upper_bound = self.size.upper_bound.max(min_size);
    }

    fn add_invalidating(&mut self, tid: u32) {
        // `invalidating` gets the short time, because the mount delays replies until that time ends. `all` gets the
        // long time: if that ended too early, `prefers_reply` would leave outdated pages in the cache.
        self.replies.invalidating.add(tid, self.now, PROCESS_TIME);
        self.replies.all.add(tid, self.now, LATE_TIME);
    }
}

/// Truncations and allocations of this mount.
impl KernelInode {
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

    pub fn may_have_size(&self, size: u64) -> bool {
        (self.size.lower_bound..=self.size.upper_bound).contains(&size)
    }

    /// This thread gets the reply to a truncation, which is unconditional.
    pub fn note_truncation(&mut self, changed: &Attributes, tid: u32) {
        self.accept(changed);
        self.size.upper_bound = changed.size;
        self.size.unconditional = changed.size;
        self.size.refreshing = None;
        self.note_unconditional(tid, PROCESS_TIME);
    }
}

/// A file that shrinks, and its refresh.
impl KernelInode {
    /// Whether the kernel may have, or may yet take, a larger size than the newest one.
    pub fn may_seem_longer(&self) -> bool {
        self.size.upper_bound > self.newest_size()
    }

    /// Whether an unconditional reply to another thread may still bring a larger size back.
    pub fn would_lose_shrinking(&self, caller: Caller) -> bool {
        self.size.unconditional > self.newest.size && self.awaits_unconditional(caller)
    }

    /// Until when other threads may still update the copy.
    pub fn others_update_until(&self, caller: Caller) -> Option<Instant> {
        self.replies.invalidating.until(caller).max(self.replies.unlinking.until(caller))
    }

    /// Returns whether there are outdated pages. They count as dropped from now on, so the mount must drop them before
    /// the refresh.
    pub fn begin_refresh(&mut self) -> bool {
        let new = DecisiveAttributes::of(&self.newest);
        self.size.refreshing = Some(self.newest);
        self.has_new_permissions |= self.accepted.permissions != new.permissions;
        self.size.lower_bound = self.lower_bound_if_discarded();

        let has_outdated_pages = self.has_outdated_pages();
        if has_outdated_pages {
            self.pages.oldest_version = None;
        }
        has_outdated_pages
    }

    pub fn end_refresh(&mut self, is_accepted: bool, caller: Caller) {
        match self.size.refreshing.take() {
            Some(replied) if is_accepted => self.accept_refresh(&replied, caller),
            // The refresh has failed, or a truncation has intervened. A reply to the refresher may still be in flight.
            // Record it under an unknown thread, because the caller's own earlier replies count as processed.
            _ => self.add_invalidating(UNKNOWN_THREAD),
        }
    }

    fn accept_refresh(&mut self, replied: &Attributes, caller: Caller) {
        // The kernel now discards all earlier replies, so only an unconditional one can still bring a larger size.
        self.accept(replied);
        self.size.upper_bound = if self.awaits_unconditional(caller) { self.size.unconditional } else { replied.size };
        self.note_invalidation(replied.size, caller);

        // The replies to writes must wait until the caller has used the new size. An append that began before the
        // refresh would undo it: the kernel raises the size to the end of the write, which it has computed from the old
        // size.
        self.replies.protected.add(caller.tid, self.now, PROCESS_TIME);
    }
}

/// Unconditional replies.
impl KernelInode {
    /// The newest attributes are about to be sent in an unconditional reply. Returns the update that must precede it.
    /// `found`: the attributes that the request has found, which may be older.
    pub fn prepare_unconditional(&mut self, found: &Attributes, caller: Caller, is_open: bool) -> Option<Update> {
        let newest = self.newest;
        let new = DecisiveAttributes::of(&newest);

        let update = self.update_before_unconditional(caller, is_open);
        if let Some(update) = update {
            self.note_update(update, caller);
        }

        // `found` already has the permissions that this request has set, so any difference is somebody else's change.
        self.note_invalidation(new.size, caller);
        self.has_new_permissions |= DecisiveAttributes::of(found).permissions != new.permissions;
        self.accept(&newest);
        self.size.unconditional = new.size;
        self.note_unconditional(caller.tid, LATE_TIME);
        update
    }

    /// The reply itself reliably sets the size, so notifications are needed only if the file has grown.
    fn update_before_unconditional(&self, caller: Caller, is_open: bool) -> Option<Update> {
        // A seek also needs only the size.
        if self.may_seem_shorter()
            && let Some(update) = self.update_before_reply(caller, is_open, Purpose::SeekEnd)
        {
            return Some(update);
        }
        self.update_before_growth(self.newest_size())
    }

    pub fn note_unconditional(&mut self, tid: u32, time: Duration) {
        self.replies.unconditional = Unprocessed { until: Some(self.now + time), tid };
    }

    /// This thread has processed its replies.
    pub fn end_unconditional(&mut self, tid: u32) {
        if self.replies.unconditional.tid == tid {
            self.replies.unconditional.until = None;
        }
    }

    /// Whether the file has grown, and an unconditional reply to another thread may still bring a smaller size back.
    pub fn would_lose_growth(&self, caller: Caller) -> bool {
        self.may_seem_shorter() && self.awaits_unconditional(caller)
    }

    /// The wait has a limit, because a series of unconditional replies could prolong it without end.
    pub(super) fn awaits_unconditional(&self, caller: Caller) -> bool {
        let Some(until) = self.replies.unconditional.until(caller) else { return false };
        let wait_limit = caller.arrived + 2 * LATE_TIME;
        self.now < until && self.now < wait_limit
    }
}
