//! Whether the kernel has accepted the attributes in a reply, and whether it may cache them.
//!
//! The kernel keeps a *copy* of each inode's attributes. Only a reply can give the copy a new mode, owner or link
//! count, or a smaller size; a *notification*, which the mount sends without a request, cannot. But a reply is *in
//! flight* until its thread, the *caller*, runs again, and the kernel [discards](super) it if another thread updates
//! the copy meanwhile. For example, another machine runs `chmod`, and a `stat` here gets the new mode while a second
//! thread finishes a write. So the mount delays such a reply until earlier updates are processed, and *protects* it:
//! later updates wait until the reply is processed.
//!
//! The attributes are *settled* once the kernel has had them unchanged for [`SETTLE_TIME`]. No older reply is in flight
//! by then, so the kernel may cache them. They are *steady* if the same holds for all attributes but the times.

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
    /// Returns the time until which to delay the reply, if the kernel needs it while the updates of other threads are
    /// in flight. The kernel may discard this reply nevertheless. But those updates are processed after the delay, so
    /// the kernel will accept the reply to the caller's next request.
    pub fn note_reply(&mut self, caller: Caller, is_discarded: bool) -> Option<Instant> {
        let newest = self.newest;
        let new = DecisiveAttributes::of(&newest);
        self.replies.all.add(caller.tid, self.now, LATE_TIME);
        // The kernel may accept the reply, and so may get this size.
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

        // The lower bound of the kernel's size in case it discards the reply. `accept` overwrites the present bound.
        let lower_bound_if_discarded = self.size.lower_bound.min(new.size);

        // A reply that the kernel needs counts as accepted only if nothing is known to discard it. Any other reply
        // always counts as accepted: a discard can at worst leave a smaller size in the copy.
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
    /// `drops_acls`: the request asks for the attributes themselves, and is not a lookup. Before such a request, the
    /// kernel drops its cached ACLs of the inode. Only such a request can settle the attributes, because an older ACL
    /// could otherwise be cached with them.
    pub fn settle(&mut self, replied: &Attributes, drops_acls: bool, caller: Caller) -> bool {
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
            self.caching.is_settled |= drops_acls && caller.arrived >= sent + SETTLE_TIME;
        }
        // With settled attributes, no reply with a larger size is in flight any more.
        if self.caching.is_settled {
            self.size.upper_bound = self.accepted.size;
        }

        // A request for attributes also proves that the inode exists in the kernel, so that notifications reach it.
        self.caching.is_created |= drops_acls;

        // The attributes become steady after the same time, but a change of the times does not restart that wait.
        if drops_acls && self.caching.steady_sent.is_some_and(|sent| caller.arrived >= sent + SETTLE_TIME) {
            self.caching.steadiness = Steadiness::Steady;
        }
        self.caching.is_settled && !self.has_outdated_pages()
    }

    /// Record that the kernel may cache the attributes, under a lease that ends at this time.
    pub fn note_grant(&mut self, lease_end: Instant) {
        self.caching.granted = Some(lease_end);
        // Any thread can now read cached pages without a request.
        self.pages.readers.note(UNKNOWN_THREAD, self.now);
    }

    /// End the kernel's permission to cache the attributes, before the notification that drops them. Returns the end
    /// of the lease of that permission. `None`: the kernel had no permission, and must not be notified.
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
