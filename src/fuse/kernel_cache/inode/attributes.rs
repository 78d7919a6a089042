//! Makes sure that the kernel gets the new attributes of an inode, and decides when the kernel may cache them.
//!
//! A notification can raise the size in the copy. But only a reply can bring a new mode, owner or link count, or a
//! smaller size. We say that the kernel *needs* such a reply. If it were discarded, as after another thread's write,
//! the kernel would go on checking permissions against the old mode.
//!
//! So the mount *protects* a reply that the kernel needs: later notifications and replies to writes wait until it is
//! processed. If earlier ones are still in flight, the mount also delays the needed reply until they are processed.

use super::known::{DecisiveAttributes, KernelInode, Steadiness};
use super::replies::Caller;
use crate::callers::UNKNOWN_THREAD;
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME, SETTLE_TIME};
use keelfs_fs::Attributes;
use std::time::Instant;

impl KernelInode {
    /// Record that a reply with the newest attributes is about to be sent. `is_discarded`: a notification precedes the
    /// reply. Returns the time until which to delay the reply.
    pub fn note_reply(&mut self, caller: Caller, is_discarded: bool) -> Option<Instant> {
        self.replies.all.add(caller.tid, self.now, LATE_TIME);
        self.size.upper_bound = self.size.upper_bound.max(self.newest_size());

        if !self.needs_reply() {
            // A discard can at worst leave too small a size in the copy, and `expect_acceptance` allows for that.
            self.expect_acceptance(caller);
            return None;
        }

        // The `invalidating` replies may still make the kernel discard this reply, whose request has already begun. But
        // after the delay, they cannot harm the reply to the caller's next request.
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

    fn protect_needed_reply(&mut self, caller: Caller, send_at: Instant) {
        self.lower_steadiness(Steadiness::Unsteady);
        self.has_new_permissions |= self.accepted.permissions != DecisiveAttributes::of(&self.newest).permissions;
        let delay = send_at - self.now;
        self.replies.protected.add(caller.tid, self.now, delay + PROCESS_TIME);
    }

    fn expect_acceptance(&mut self, caller: Caller) {
        let lower_bound_if_discarded = self.lower_bound_if_discarded();
        let newest = self.newest;
        self.accept(&newest);
        // An older reply in flight may still make the kernel discard this reply, and keep a smaller size.
        if self.replies.outdated.overlaps(caller) {
            self.size.lower_bound = lower_bound_if_discarded;
        }
    }

    pub(super) fn lower_bound_if_discarded(&self) -> u64 {
        self.size.lower_bound.min(self.newest_size())
    }

    /// Record that a reply contains these attributes. Returns whether they are settled, and no cached page is outdated.
    ///
    /// Only a `getattr` can settle the attributes, because the kernel drops its cached ACLs of the inode before it.
    /// After a lookup, an older ACL could stay cached beside the new attributes.
    pub fn settle(&mut self, replied: &Attributes, is_getattr: bool, caller: Caller) -> bool {
        if *replied != self.newest {
            return false;
        }
        let has_waited = |since: Instant| caller.arrived >= since + SETTLE_TIME;

        // Both waits begin with the first reply that the kernel cannot have discarded.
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

    fn is_undisturbed(&self, caller: Caller) -> bool {
        let disturbances = [self.replies.outdated, self.replies.invalidating, self.replies.revoking];
        !disturbances.iter().any(|replies| replies.overlaps(caller))
    }

    pub fn record_grant(&mut self, lease_end: Instant) {
        self.caching.granted_until = Some(lease_end);
        // With cached attributes, any thread may read cached pages without a request.
        self.pages.readers.note(UNKNOWN_THREAD, self.now);
    }

    /// Returns the end of the grant's lease. `None`: there was no grant. The kernel must then not be notified, because
    /// the notification could make it discard a reply that it needs.
    pub fn revoke_grant(&mut self) -> Option<Instant> {
        let lease_end = self.caching.granted_until.take()?;
        // The notification makes the kernel discard the replies in flight, whichever thread they are for.
        self.replies.revoking.add(UNKNOWN_THREAD, self.now, PROCESS_TIME);
        Some(lease_end)
    }

    /// Whether the kernel may still have an older mode or owner, so that the mount must repeat its permission checks.
    /// `has_new_permissions` is never cleared; the steadiness tells whether the kernel has caught up.
    pub fn needs_recheck(&self) -> bool {
        self.has_new_permissions && self.caching.steadiness == Steadiness::Unsteady
    }
}
