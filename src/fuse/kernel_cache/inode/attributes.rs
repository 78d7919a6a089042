//! Whether the kernel has accepted the attributes in a reply, and whether it may cache them.
//!
//! The kernel keeps a *copy* of each inode's attributes. A *notification*, which the mount sends without a request, can
//! raise the size in the copy. But for a new mode, owner or link count, or a smaller size, the kernel *needs* a reply.
//! A reply is *in flight* until its thread, the *caller*, runs again. And the kernel [discards](super) the reply if
//! anything else has updated the copy since the request began:
//!
//! 1. Another machine changes the mode of a file from 644 to 600.
//! 2. Thread A asks for the attributes, and the mount replies with 600.
//! 3. Before A runs again, thread B finishes a write, which updates the copy.
//! 4. The kernel discards the reply to A, and goes on checking permissions against 644.
//!
//! So the mount *protects* a reply that the kernel needs: later notifications and replies to writes wait until it is
//! processed. If earlier ones are still in flight, the mount also *delays* the needed reply until they are processed.
//!
//! To let the kernel *cache* the attributes means to let it use the copy without a request, so the copy must certainly
//! be current. The attributes are *settled* once the kernel has had them unchanged for [`SETTLE_TIME`]: no older reply
//! is in flight by then. They are *steady* if the same holds for all attributes but the times.

use super::known::{DecisiveAttributes, KernelInode, Steadiness};
use super::replies::Caller;
use crate::callers::UNKNOWN_THREAD;
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME, SETTLE_TIME};
use keelfs_fs::Attributes;
use std::time::{Duration, Instant};

impl KernelInode {
    /// Record that a reply with the newest attributes is about to be sent. `is_discarded`: a notification precedes the
    /// reply, so the kernel will discard it.
    ///
    /// Returns the time until which to delay the reply. A reply is delayed if the kernel needs it while notifications,
    /// or replies to the writes of other threads, are in flight. The delay may not save this reply, because its request
    /// has already begun. But it saves the reply to the caller's next request, which begins after those updates.
    pub fn note_reply(&mut self, caller: Caller, is_discarded: bool) -> Option<Instant> {
        let newest = self.newest;
        let new = DecisiveAttributes::of(&newest);
        self.replies.all.add(caller.tid, self.now, LATE_TIME);
        // The mount cannot see the size in the copy, and keeps an upper and a lower bound of it. The kernel may accept
        // this reply, so the upper bound must cover the new size.
        self.size.upper_bound = self.size.upper_bound.max(new.size);

        // Protect a reply that the kernel needs, during the delay and until the caller has processed it.
        let needs_reply = self.needs_reply();
        let delay_until = if needs_reply { self.replies.invalidating.until(caller) } else { None };
        if needs_reply {
            // The kernel's copy is outdated in more than its times.
            self.lower_steadiness(Steadiness::Unsteady);
            // `accepted` holds the attributes that the mount has expected in the copy until now.
            self.has_new_permissions |= self.accepted.permissions != new.permissions;
            let delay = delay_until.map_or(Duration::ZERO, |until| until - self.now);
            self.replies.protected.add(caller.tid, self.now, delay + PROCESS_TIME);
        }

        // `accept` sets the lower bound to the new size. But if the kernel discards the reply, the copy keeps its old
        // size. So first compute the bound that holds in both cases.
        let lower_bound_if_discarded = self.size.lower_bound.min(new.size);

        // Decide whether to expect the new attributes in the copy from now on. If the kernel needs the reply and may
        // discard it, `accepted` must stay as it is, so that the next reply counts as needed too. If the kernel does
        // not need the reply, a discard can at worst leave too small a size, which the lower bound covers.
        let may_be_discarded = is_discarded || delay_until.is_some();
        let is_accepted = if needs_reply { !may_be_discarded } else { true };
        if is_accepted {
            self.accept(&newest);
        }
        // An older reply that is still in flight may make the kernel discard this reply too, and keep a smaller size.
        if !is_accepted || self.replies.outdated.until(caller).is_some() {
            self.size.lower_bound = lower_bound_if_discarded;
        }
        delay_until
    }

    /// Record that a reply contains these attributes, and mark them as settled or steady if their time has come.
    /// Returns whether they are settled, and no cached page is outdated.
    ///
    /// `is_getattr`: the request asks for the attributes themselves, and is not a lookup. Only such a request can
    /// settle the attributes. The kernel drops its cached ACLs of the inode before it, but not before a lookup, after
    /// which an older ACL could stay cached with the new attributes.
    pub fn settle(&mut self, replied: &Attributes, is_getattr: bool, caller: Caller) -> bool {
        if *replied != self.newest {
            return false;
        }

        // `SETTLE_TIME` counts from the first reply that the kernel cannot have discarded, because no older attributes,
        // no notification and no reply to a write were in flight. `sent` is the time of that reply, and is cleared when
        // any attribute changes. `steady_sent` is the same, but survives a change of only the times.
        let discarding = [self.replies.outdated, self.replies.invalidating, self.replies.revoking];
        let is_undisturbed = discarding.iter().all(|replies| replies.until(caller).is_none());
        if is_undisturbed && !self.needs_reply() {
            self.caching.steady_sent.get_or_insert(self.now);
            let sent = *self.caching.sent.get_or_insert(self.now);
            self.caching.is_settled |= is_getattr && caller.arrived >= sent + SETTLE_TIME;
        }
        // With settled attributes, no reply with a larger size is in flight any more.
        if self.caching.is_settled {
            self.size.upper_bound = self.accepted.size;
        }

        // A request for attributes also proves that the inode exists in the kernel, so that notifications reach it.
        self.caching.is_created |= is_getattr;

        // The attributes become steady after the same time, but a change of the times does not restart that wait.
        if is_getattr && self.caching.steady_sent.is_some_and(|sent| caller.arrived >= sent + SETTLE_TIME) {
            self.caching.steadiness = Steadiness::Steady;
        }
        self.caching.is_settled && !self.has_outdated_pages()
    }

    /// Record that the kernel may cache the attributes, under a lease that ends at this time.
    pub fn note_grant(&mut self, lease_end: Instant) {
        self.caching.granted = Some(lease_end);
        // Before the mount raises the size, it must wait for the threads that may be reading cached pages. It usually
        // learns of them from their requests for the attributes. Now any thread can read without such a request.
        self.pages.readers.note(UNKNOWN_THREAD, self.now);
    }

    /// End the kernel's permission to cache the attributes, before the notification that drops them. Returns the end
    /// of the lease of that permission. `None`: the kernel had no permission. It must then not be notified, because the
    /// notification could make it discard a reply that it needs.
    pub fn revoke_grant(&mut self) -> Option<Instant> {
        let lease_end = self.caching.granted.take()?;
        // The notification makes the kernel discard the replies in flight, whichever thread they are for.
        self.replies.revoking.add(UNKNOWN_THREAD, self.now, PROCESS_TIME);
        Some(lease_end)
    }

    /// Whether the kernel may still have an older mode or owner, so that the mount must repeat the kernel's permission
    /// checks. `has_new_permissions` is never cleared; the steadiness tells whether the kernel has caught up since.
    pub fn needs_recheck(&self) -> bool {
        self.has_new_permissions && self.caching.steadiness == Steadiness::Unsteady
    }
}
