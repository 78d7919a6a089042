//! Brings a file's newest size into the kernel's own *copy* of the attributes, for example after another mount has
//! extended the file.
//!
//! For `SEEK_END`, and to read cached pages, the kernel asks the mount for the attributes, but then takes the size from
//! the copy. The mount's reply updates the copy only when the thread that has asked, the *caller*, runs again. Until
//! then the reply is *in flight*. And the kernel [discards](super) the reply if anything else has updated the copy
//! since the request began: a write, another reply, or a *notification*, which the mount sends without a request.
//!
//! The mount sees neither the copy nor the discards. `self.newest` has the attributes that the copy should have, and
//! `self.accepted` those that it probably has. The size in the copy is between `self.size.lower_bound` and
//! `self.size.upper_bound`. The mount gets the newest size into the copy as follows:
//!
//! * If the file has grown, say from 100 to 200 bytes, a notification raises the size before the reply. *Outdated*
//!   pages, which are from an older version of the file, are dropped first. Otherwise programs would read zeros from
//!   the cached page after byte 100.
//! * If the file has shrunk, only a reply can lower the size. In a *refresh*, a thread of the mount, the
//!   [refresher](crate::kernel_cache::refresher), asks for the attributes until the kernel has accepted a reply.
//! * The kernel never discards an *unconditional* reply, such as that to `chmod`, however late its thread processes it.
//!   Such a reply would bring an old size back, so replies with another size wait for it.
//!
//! The methods only record and decide. An [`Update`] describes the notifications that the mount must then send.
//!
//! The mount cannot see when a thread runs, so it assumes that a reply is in flight for a fixed time: usually the short
//! [`PROCESS_TIME`], or else the long [`LATE_TIME`]. [`self.replies`](super::replies::Replies) records what may be in
//! flight, by its kind. A reply to another thread *overlaps* the caller's request if that reply may have been in flight
//! since the request arrived. The kernel may then discard the reply to the caller.

use super::known::{DecisiveAttributes, KernelInode, Purpose, Update};
use super::replies::{Caller, Unprocessed};
use crate::callers::UNKNOWN_THREAD;
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME};
use keelfs_fs::{Attributes, LogIndex};
use std::time::{Duration, Instant};

/// A file that grows, and what must precede an ordinary reply.
impl KernelInode {
    /// Record a *short read*: a reply that fills cached pages with the data of `version`, but with fewer bytes than
    /// requested, so that it ends at the offset `end`. The kernel takes `end` for the end of the file, and lowers the
    /// size in the copy. Returns `false` if that would be wrong, because the file has grown since `version`.
    pub fn note_short_read(&mut self, end: u64, version: LogIndex, caller: Caller) -> bool {
        // If the reply lowers the size, it updates the copy, and so counts among the replies in flight.
        if end < self.accepted.size {
            self.size.lower_bound = self.size.lower_bound.min(end);
            self.replies.all.add(caller.tid, self.now, LATE_TIME);
        }
        let has_grown_since = version < self.newest.version && end < self.newest.size;
        !has_grown_since
    }

    /// The notifications that must precede a reply with the newest attributes. `None`: the reply alone is enough.
    ///
    /// Normally they are sent if the file has grown or has outdated pages, because a notification reliably raises the
    /// size and drops pages. But it also makes the kernel discard the reply. So the last line may choose the reply
    /// alone, for a caller that needs what only a reply can bring.
    pub fn update_before_reply(&self, caller: Caller, is_open: bool, purpose: Purpose) -> Option<Update> {
        // Only an open file needs a notification of its growth, because seeks and reads of pages need an open file.
        let has_grown = is_open && self.may_seem_shorter();
        // Say that the file has 200 bytes, and an older reply with the size 100 is in flight. The kernel would accept
        // the 100, and then discard the reply with the 200. So a notification must make it discard the older reply.
        let must_discard_older = has_grown && self.replies.outdated.overlaps(caller);
        let drops_pages = self.has_outdated_pages();
        let update = self.update_to_newest(drops_pages, must_discard_older);

        // Always raise the size for a `stat` during a *resize*, a truncation or allocation that may extend the file.
        // The kernel then discards all other replies, and `stat` shows at most the size in the copy. `has_grown` is no
        // guide here, because `lower_bound` may come from a reply that was discarded.
        let may_be_stat = purpose == Purpose::Unknown;
        if may_be_stat && self.is_resizing(caller) {
            return Some(update);
        }

        let has_work = has_grown || drops_pages;
        if !has_work {
            return None;
        }

        // Discard the older reply even if the file has also shrunk, although a notification cannot lower the size. For
        // example, `self.accepted` has 300 bytes, the older reply 100, and the file 200.
        if must_discard_older && self.has_shrunk() {
            return Some(update);
        }

        // If a notification or the reply to a write may discard this reply anyway, a further notification does no harm.
        let may_read_pages = purpose != Purpose::SeekEnd;
        let helps_caller = has_grown || may_read_pages;
        if helps_caller && self.replies.invalidating.overlaps(caller) {
            return Some(update);
        }

        if self.prefers_reply(caller, purpose) { None } else { Some(update) }
    }

    /// The notifications that raise the size to the newest one.
    pub(super) fn update_to_newest(&self, drops_pages: bool, discards: bool) -> Update {
        Update {
            drop_from: drops_pages.then_some(0),
            awaits_readers: drops_pages,
            discards,
            extend_to: Some(self.newest_size()),
        }
    }

    /// Whether the kernel may have a smaller size than the newest one.
    pub(super) fn may_seem_shorter(&self) -> bool {
        self.size.lower_bound < self.newest_size()
    }

    /// Whether to send the reply without notifications. The caller must need something that only a reply can bring,
    /// such as a smaller size. And the reply must leave no outdated page, except for a seek, which reads no pages.
    fn prefers_reply(&self, caller: Caller, purpose: Purpose) -> bool {
        // When the kernel accepts a reply with a new size, it drops the pages by itself. Rely on that only if no reply
        // to another thread is in flight, which could make the kernel discard this one.
        let reply_drops_pages = self.newest_size() != self.accepted.size && !self.replies.all.overlaps(caller);
        let leaves_no_old_pages = !self.has_outdated_pages() || reply_drops_pages;
        match purpose {
            Purpose::Unknown => self.needs_reply() && leaves_no_old_pages,
            Purpose::SeekEnd => self.has_shrunk(),
            Purpose::ReadPages => self.has_shrunk() && leaves_no_old_pages,
        }
    }

    /// Record that the notifications of this update are about to be sent.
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
    /// replies in flight, and its size is at least `min_size`. So a `min_size` of 0 leaves the size as it is.
    pub fn note_invalidation(&mut self, min_size: u64, caller: Caller) {
        self.raise_size(min_size);
        self.add_invalidating(caller.tid);
    }

    fn raise_size(&mut self, min_size: u64) {
        self.accepted.size = self.accepted.size.max(min_size);
        self.size.lower_bound = self.size.lower_bound.max(min_size);
        self.size.upper_bound = self.size.upper_bound.max(min_size);
    }

    /// Record an update of the copy as in flight for this thread. It makes the kernel discard the other replies.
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

    /// Whether the copy may have this size.
    pub fn may_have_size(&self, size: u64) -> bool {
        (self.size.lower_bound..=self.size.upper_bound).contains(&size)
    }

    /// Record that this thread gets the reply to a truncation. The reply is unconditional, so it sets the size in the
    /// copy, and the kernel then discards all other replies in flight.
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

    /// Whether a reply to another thread, which the kernel never discards, may still bring a larger size back.
    pub fn would_lose_shrinking(&self, caller: Caller) -> bool {
        self.size.unconditional > self.newest.size && self.awaits_unconditional(caller)
    }

    /// Until when other threads may still update the copy, by processing their writes, notifications and unlinks.
    pub fn others_update_until(&self, caller: Caller) -> Option<Instant> {
        self.replies.invalidating.until(caller).max(self.replies.unlinking.until(caller))
    }

    /// Record that the refresher is about to bring the kernel the newest attributes. Returns whether there are outdated
    /// pages. They count as dropped from now on, so the mount must drop them before the refresh.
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

    /// Record the end of a refresh. `is_accepted`: the kernel has accepted a reply to the refresher.
    pub fn end_refresh(&mut self, is_accepted: bool, caller: Caller) {
        match self.size.refreshing.take() {
            Some(replied) if is_accepted => self.accept_refresh(&replied, caller),
            // The refresh has failed, or a truncation has cleared `refreshing` meanwhile. A reply to the refresher may
            // still be in flight, and make the kernel discard the reply to the caller. Record that reply under an
            // unknown thread, because the caller's own earlier replies count as processed.
            _ => self.add_invalidating(UNKNOWN_THREAD),
        }
    }

    /// Record that the kernel has accepted the reply to the refresher.
    fn accept_refresh(&mut self, replied: &Attributes, caller: Caller) {
        // The kernel now discards all earlier replies, so only an unconditional one can still bring a larger size. If
        // such a reply is in flight, the copy will end up with the size in that reply.
        self.accept(replied);
        self.size.upper_bound = if self.awaits_unconditional(caller) { self.size.unconditional } else { replied.size };
        self.note_invalidation(replied.size, caller);

        // Make the replies to writes wait until the caller has used the new size; they wait for everything in
        // `protected`. Otherwise an append that began before the refresh would undo it: with the reply to a write, the
        // kernel raises the size to the end of the write, and it has computed that end from the old, larger size.
        self.replies.protected.add(caller.tid, self.now, PROCESS_TIME);
    }
}

/// Unconditional replies.
impl KernelInode {
    /// Record that the newest attributes are about to be sent in an unconditional reply. Returns the notification that
    /// must precede the reply. `found`: the attributes that the request has found, which may be older.
    pub fn prepare_unconditional(&mut self, found: &Attributes, caller: Caller, is_open: bool) -> Option<Update> {
        let newest = self.newest;
        let new = DecisiveAttributes::of(&newest);

        let update = self.update_before_unconditional(caller, is_open);
        if let Some(update) = update {
            self.note_update(update, caller);
        }

        // Record the effect of the reply itself. `found` already has the permissions that this request has set, so any
        // difference to the newest permissions is somebody else's change.
        self.note_invalidation(new.size, caller);
        self.has_new_permissions |= DecisiveAttributes::of(found).permissions != new.permissions;
        self.accept(&newest);
        self.size.unconditional = new.size;
        self.note_unconditional(caller.tid, LATE_TIME);
        update
    }

    /// The notifications that must precede an unconditional reply. The reply itself reliably sets the size, so they are
    /// needed only if the file has grown.
    fn update_before_unconditional(&self, caller: Caller, is_open: bool) -> Option<Update> {
        // Choose them as for a seek, which also needs only the size.
        if self.may_seem_shorter()
            && let Some(update) = self.update_before_reply(caller, is_open, Purpose::SeekEnd)
        {
            return Some(update);
        }
        // Even if a seek would need none, the cached page in which the file has ended so far must be dropped: with the
        // larger size, programs would read the zeros after the former end.
        self.update_before_growth(self.newest_size())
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
        self.may_seem_shorter() && self.awaits_unconditional(caller)
    }

    /// Whether the caller must still wait for another thread to process an unconditional reply. The wait has a limit,
    /// because a series of such replies could otherwise prolong it without end.
    pub(super) fn awaits_unconditional(&self, caller: Caller) -> bool {
        let Some(until) = self.replies.unconditional.until(caller) else { return false };
        let wait_limit = caller.arrived + 2 * LATE_TIME;
        self.now < until && self.now < wait_limit
    }
}
