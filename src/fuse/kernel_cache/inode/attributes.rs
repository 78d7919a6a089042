//! Whether the kernel has taken the attributes and permissions in a reply, and may cache them.

use super::known::{DecisiveAttributes, KernelInode, Steadiness};
use super::replies::Caller;
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME, SETTLE_TIME};
use keelfs_fs::Attributes;
use std::time::{Duration, Instant};

impl KernelInode {
    /// A reply with the newest attributes is about to be sent. If the kernel needs it but may discard it, returns the
    /// time after which it will accept the reply to the caller's next request.
    pub fn note_reply(&mut self, caller: Caller, is_discarded: bool) -> Option<Instant> {
        self.replies.all.add(caller.tid, self.now, LATE_TIME);
        let (newest, new) = (self.newest, DecisiveAttributes::of(&self.newest));
        self.size.upper_bound = self.size.upper_bound.max(new.size);
        let needs_reply = self.needs_reply();
        let quiet = self.replies.invalidating.until(caller).filter(|_| needs_reply);
        if needs_reply {
            self.lower_steadiness(Steadiness::Unsteady);
            self.has_new_permissions |= self.accepted.permissions != new.permissions;
            self.replies.protected.add(
                caller.tid,
                self.now,
                quiet.map_or(Duration::ZERO, |quiet| quiet - self.now) + PROCESS_TIME,
            );
        }
        let least_size = self.size.lower_bound.min(new.size);
        let is_accepted = !needs_reply || (quiet.is_none() && !is_discarded);
        if is_accepted {
            self.accept(&newest);
        }
        // An older reply that is still unprocessed may make the kernel discard this one.
        if !is_accepted || self.replies.outdated.until(caller).is_some() {
            self.size.lower_bound = least_size;
        }
        quiet
    }

    /// A reply contains these attributes. Returns whether the kernel has settled on them. `drops_acls`: the kernel
    /// dropped its access lists before the request, which it does not always do for a lookup.
    pub fn settle(&mut self, replied: &Attributes, drops_acls: bool, caller: Caller) -> bool {
        if *replied != self.newest {
            return false;
        }
        let disturbances = [self.replies.outdated, self.replies.invalidating, self.replies.revoking];
        if disturbances.iter().all(|replies| replies.until(caller).is_none()) && !self.needs_reply() {
            self.caching.steady_sent.get_or_insert(self.now);
            let sent = *self.caching.sent.get_or_insert(self.now);
            self.caching.is_settled |= drops_acls && caller.arrived >= sent + SETTLE_TIME;
        }
        if self.caching.is_settled {
            self.size.upper_bound = self.accepted.size;
        }
        self.caching.is_created |= drops_acls;
        if drops_acls && self.caching.steady_sent.is_some_and(|sent| caller.arrived >= sent + SETTLE_TIME) {
            self.caching.steadiness = Steadiness::Steady;
        }
        self.caching.is_settled && !self.has_outdated_pages()
    }

    /// The kernel may cache the attributes until this time. Threads then read pages without a request.
    pub fn note_grant(&mut self, lease_end: Instant) {
        self.caching.granted = Some(lease_end);
        self.pages.readers.note(0, self.now);
    }

    /// The kernel is about to be notified, if it may cache the attributes. Returns the end of the lease of that grant.
    pub fn revoke_grant(&mut self) -> Option<Instant> {
        let lease_end = self.caching.granted.take()?;
        self.replies.revoking.add(0, self.now, PROCESS_TIME);
        Some(lease_end)
    }

    /// Whether the kernel may still have older permissions than the newest ones.
    pub fn needs_recheck(&self) -> bool {
        self.has_new_permissions && self.caching.steadiness == Steadiness::Unsteady
    }
}
