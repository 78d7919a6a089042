//! Which sizes the kernel's *copy* of a file's attributes may have, and how the mount brings it the newest size.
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
//! * If the file has grown, say from 100 to 200 bytes, a notification raises the size before the reply. Outdated pages
//!   are dropped first. Otherwise programs would read zeros from the cached page after byte 100.
//! * If the file has shrunk, only a reply can lower the size. In a *refresh*, a thread of the mount, the
//!   [refresher](crate::kernel_cache::refresher), asks for the attributes until the kernel has accepted a reply.
//! * The kernel never discards an *unconditional* reply, such as that to `chmod`, however late its thread processes it.
//!   Such a reply would bring an old size back, so replies with another size wait for it.
//!
//! The methods only record and decide. An [`Update`] describes the notifications that the mount must then send.
//!
//! The mount cannot see when a thread runs, so it assumes that a reply is in flight for a fixed time: usually the short
//! [`PROCESS_TIME`], or else the long [`LATE_TIME`]. Each field of [`self.replies`](super::replies::Replies) records
//! one kind of what may be in flight. On such a field, `add` records a reply with its time. `until(caller)` is `Some`
//! if a recorded reply to another thread may have been in flight since the caller's request arrived.

use super::known::{DecisiveAttributes, KernelInode, Purpose, Update};
use super::replies::{Caller, Unprocessed};
use crate::callers::UNKNOWN_THREAD;
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME};
use keelfs_fs::{Attributes, LogIndex};
use std::time::{Duration, Instant};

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
    /// This is a choice between the two: a notification reliably drops pages and raises the size, but it makes the
    /// kernel discard the reply. In the three cases below, the reply cannot be relied on anyway.
    pub fn update_before_reply(&self, caller: Caller, is_open: bool, purpose: Purpose) -> Option<Update> {
        let size = DecisiveAttributes::of(&self.newest).size;
        // Only an open file needs a notification of its growth, because seeks and reads of pages need an open file.
        let has_grown = is_open && size > self.size.lower_bound;

        // Case 1: an older reply to another thread is in flight, say with the size 100, and the file now has 200 bytes.
        // The kernel would accept the 100, and then discard the 200. So a notification must discard the older reply.
        // That holds even if the copy is expected to have 300, so that the file seems to have shrunk.
        let must_discard_older = has_grown && self.replies.outdated.until(caller).is_some();
        let may_seem_shorter = must_discard_older && size < self.accepted.size;

        // Case 2: a notification or the reply to another thread's write is in flight, which may make the kernel discard
        // this reply. So a further notification does no harm. It helps if it can raise the size, or if the caller may
        // read outdated pages. A seek reads no pages.
        let may_be_discarded = self.replies.invalidating.until(caller).is_some();
        let notification_helps = may_be_discarded && (has_grown || purpose != Purpose::SeekEnd);

        // Case 3: a truncation or an allocation is extending the file. Meanwhile the kernel discards all other replies,
        // and `stat` shows at most the size in the copy. The size must be raised even without `has_grown`, because
        // `lower_bound` may come from a reply that was discarded. A `stat` has the purpose `Unknown`.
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

    /// Whether to send the reply alone, because a notification would make the kernel discard the reply. That is so if
    /// the caller needs something that only a reply can bring, such as a smaller size. The caller must also find no
    /// outdated page afterwards, unless it only seeks.
    fn prefers_reply(&self, caller: Caller, purpose: Purpose) -> bool {
        let size = DecisiveAttributes::of(&self.newest).size;
        let has_shrunk = size < self.accepted.size;
        // When the kernel accepts a reply with a new size, it drops the pages by itself. Rely on that only if no reply
        // to another thread is in flight, which could make the kernel discard this one.
        let reply_drops_pages = size != self.accepted.size && self.replies.all.until(caller).is_none();
        let leaves_no_old_pages = !self.has_outdated_pages() || reply_drops_pages;
        match purpose {
            Purpose::Unknown => self.needs_reply() && leaves_no_old_pages,
            Purpose::SeekEnd => has_shrunk,
            Purpose::ReadPages => has_shrunk && leaves_no_old_pages,
        }
    }

    /// Record that the notifications of this update are about to be sent.
    pub fn note_update(&mut self, update: Update, caller: Caller) {
        if update.drop_from == Some(0) {
            self.pages.version = None;
        }
        self.note_invalidation(update.extend_to.unwrap_or(0), caller);
    }

    /// Record that a notification, or the reply to a write, is about to update the copy. The kernel then discards the
    /// replies in flight, and its size is at least `min_size`. So a `min_size` of 0 leaves the size as it is.
    pub fn note_invalidation(&mut self, min_size: u64, caller: Caller) {
        self.accepted.size = self.accepted.size.max(min_size);
        self.size.lower_bound = self.size.lower_bound.max(min_size);
        self.size.upper_bound = self.size.upper_bound.max(min_size);
        // The mount delays replies while anything in `invalidating` is in flight, so that time is short. The time in
        // `all` is long, because `prefers_reply` would leave outdated pages in the cache if it ended too early.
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

    /// Record that this thread gets the reply to a truncation. The reply is unconditional, so it sets the size in the
    /// copy, and the kernel then discards all other replies in flight.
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
        self.size.lower_bound = self.size.lower_bound.min(new.size);
        let outdated_pages = self.pages.version.take_if(|version| *version < self.newest.version);
        outdated_pages.is_some()
    }

    /// Record the end of a refresh. `is_accepted`: the kernel has accepted a reply to the refresher.
    pub fn end_refresh(&mut self, is_accepted: bool, caller: Caller) {
        // A refresh also counts as failed if the file was truncated meanwhile. `note_truncation` has then cleared
        // `refreshing`.
        let refreshing = self.size.refreshing.take();
        let Some(replied) = refreshing.filter(|_| is_accepted) else {
            // A reply to the refresher may still be in flight, and make the kernel discard the reply to the caller. So
            // record it under an unknown thread. Under the caller's id, `until(caller)` would take it for a reply to
            // the caller itself, and ignore it.
            return self.note_invalidation(0, Caller { tid: UNKNOWN_THREAD, ..caller });
        };

        // The kernel now discards all earlier replies, so only an unconditional one can still bring a larger size. If
        // such a reply is in flight, the copy will end up with the size in that reply.
        self.accept(&replied);
        self.size.upper_bound = if self.awaits_unconditional(caller) { self.size.unconditional } else { replied.size };
        self.note_invalidation(replied.size, caller);

        // With the reply to a write, the kernel raises the size in the copy to the end of the write. For an append that
        // began before the refresh, the kernel has computed that end from the old, larger size. So make the replies to
        // writes wait until the caller has used the new size. They wait for everything in `protected`.
        self.replies.protected.add(caller.tid, self.now, PROCESS_TIME);
    }

    /// Record that the newest attributes are about to be sent in an unconditional reply. Returns the notification that
    /// must precede the reply. `found`: the attributes that the request has found, which may be older.
    pub fn prepare_unconditional(&mut self, found: &Attributes, caller: Caller, is_open: bool) -> Option<Update> {
        let newest = self.newest;
        let new = DecisiveAttributes::of(&newest);

        // The kernel will accept this reply, so notifications are needed only if the file has grown. Choose them as for
        // a seek, which also needs only the size. Even if a seek would need none, the cached page in which the file has
        // ended so far must be dropped: with the larger size, programs would read the zeros after the former end.
        let has_grown = new.size > self.size.lower_bound;
        let update = if has_grown { self.update_before_reply(caller, is_open, Purpose::SeekEnd) } else { None };
        let update = update.or(self.update_before_growth(new.size));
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

    /// Whether the caller must still wait for another thread to process an unconditional reply. The wait has a limit,
    /// because a series of such replies could otherwise prolong it without end.
    pub(super) fn awaits_unconditional(&self, caller: Caller) -> bool {
        let Some(until) = self.replies.unconditional.until(caller) else { return false };
        let wait_limit = caller.arrived + 2 * LATE_TIME;
        self.now < until && self.now < wait_limit
    }
}
