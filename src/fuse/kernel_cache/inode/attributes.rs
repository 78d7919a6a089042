//! Makes sure that the kernel gets the new attributes of an inode, and decides when the kernel may cache them.
//!
//! The kernel keeps a *copy* of each inode's attributes. The mount cannot see the copy. It records the attributes that
//! it expects there (`accepted`), and a lower and an upper bound of the size.
//!
//! The mount can raise the size in the copy by a *notification*, a message without a request. But only a reply can
//! bring a new mode, owner or link count, or a smaller size. We say that the kernel *needs* such a reply.
//!
//! A reply can fail to update the copy. It is *in flight* until the thread that has asked, the *caller*, runs again. If
//! anything else has updated the copy since the request began, the kernel then [discards](super) the reply:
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
use std::time::Instant;

impl KernelInode {
    /// Record that a reply with the newest attributes is about to be sent. `is_discarded`: a notification precedes the
    /// reply, so the kernel will discard it.
    ///
    /// Returns the time until which to delay the reply, if it must be delayed.
    pub fn note_reply(&mut self, caller: Caller, is_discarded: bool) -> Option<Instant> {
        self.replies.all.add(caller.tid, self.now, LATE_TIME);
        // The kernel may accept the reply, so the upper bound of its size must cover the new size.
        self.size.upper_bound = self.size.upper_bound.max(self.newest_size());

        if !self.needs_reply() {
            // A discard can at worst leave too small a size in the copy, and `expect_acceptance` allows for that.
            self.expect_acceptance(caller);
            return None;
        }

        // Delay the reply until the notifications and the replies to writes (`invalidating`) are processed. They may
        // still make the kernel discard this reply, whose request has already begun. But the caller's next request
        // begins after them, so they cannot harm the next reply.
        let delay_until = self.replies.invalidating.until(caller);
        self.protect_needed_reply(caller, delay_until.unwrap_or(self.now));

        let may_be_discarded = is_discarded || delay_until.is_some();
        if may_be_discarded {
            // `accepted` stays as it is, so that the next reply counts as needed too.
            self.size.lower_bound = self.lower_bound_if_discarded();
        } else {
            self.expect_acceptance(caller);
        }
        delay_until
    }

    /// Protect a needed reply from now until the caller has processed it.
    fn protect_needed_reply(&mut self, caller: Caller, send_at: Instant) {
        // The kernel needs the reply because its copy is outdated in more than the times.
        self.lower_steadiness(Steadiness::Unsteady);
        self.has_new_permissions |= self.accepted.permissions != DecisiveAttributes::of(&self.newest).permissions;
        let delay = send_at - self.now;
        self.replies.protected.add(caller.tid, self.now, delay + PROCESS_TIME);
    }

    /// Expect the newest attributes in the copy from now on.
    fn expect_acceptance(&mut self, caller: Caller) {
        let lower_bound_if_discarded = self.lower_bound_if_discarded();
        let newest = self.newest;
        self.accept(&newest);
        // An older reply in flight may still make the kernel discard this reply, and keep a smaller size.
        if self.replies.outdated.overlaps(caller) {
            self.size.lower_bound = lower_bound_if_discarded;
        }
    }

    /// The lower bound of the kernel's size that holds whether the kernel accepts or discards the newest attributes.
    pub(super) fn lower_bound_if_discarded(&self) -> u64 {
        self.size.lower_bound.min(self.newest_size())
    }

    /// Record that a reply contains these attributes, and mark them as settled or steady if their time has come.
    /// Returns whether they are settled, and no cached page is outdated.
    ///
    /// `is_getattr`: the request asks for the attributes themselves, and is not a lookup. Only such a request can
    /// settle the attributes, because the kernel drops its cached ACLs of the inode before it. After a lookup, an older
    /// ACL could stay cached beside the new attributes.
    pub fn settle(&mut self, replied: &Attributes, is_getattr: bool, caller: Caller) -> bool {
        if *replied != self.newest {
            return false;
        }
        let has_waited = |since: Instant| caller.arrived >= since + SETTLE_TIME;

        // The wait to become steady and the wait to become settled both begin with the first reply that the kernel
        // cannot have discarded.
        if self.is_undisturbed(caller) && !self.needs_reply() {
            self.caching.steady_wait_began.get_or_insert(self.now);
            let began = *self.caching.settle_wait_began.get_or_insert(self.now);
            self.caching.is_settled |= is_getattr && has_waited(began);
        }
        if is_getattr {
            self.caching.kernel_has_inode = true;
            if self.caching.steady_wait_began.is_some_and(has_waited) {
                self.caching.steadiness = Steadiness::Steady;
            }
        }

        // With settled attributes, no reply with a larger size is in flight any more.
        if self.caching.is_settled {
            self.size.upper_bound = self.accepted.size;
        }
        self.caching.is_settled && !self.has_outdated_pages()
    }

    /// Whether the caller's request overlaps no older attributes, no notification, and no reply to a write.
    fn is_undisturbed(&self, caller: Caller) -> bool {
        let disturbances = [self.replies.outdated, self.replies.invalidating, self.replies.revoking];
        !disturbances.iter().any(|replies| replies.overlaps(caller))
    }

    /// Record a *grant*: the kernel may cache the attributes, under a lease that ends at this time.
    pub fn record_grant(&mut self, lease_end: Instant) {
        self.caching.granted_until = Some(lease_end);
        // Record that any thread may be reading cached pages from now on. Before the mount raises the size, it must
        // wait for such readers. It usually learns of them from their requests for the attributes, but with cached
        // attributes they send none.
        self.pages.readers.note(UNKNOWN_THREAD, self.now);
    }

    /// End the grant. The caller then sends a notification that makes the kernel drop the attributes. Returns the end
    /// of the grant's lease.
    ///
    /// `None`: there was no grant. The kernel must then not be notified, because the notification could make it discard
    /// a reply that it needs.
    pub fn revoke_grant(&mut self) -> Option<Instant> {
        let lease_end = self.caching.granted_until.take()?;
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
