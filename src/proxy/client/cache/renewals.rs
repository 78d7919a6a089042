//! How the [cache](super) learns of the changes of other clients.
//!
//! A client may use cached answers only while it has a *lease* from a node. The lease is short, so the client keeps
//! asking for *renewals*. Each renewal extends the lease, and brings an *invalidation*: the objects (inodes and names)
//! that changes have *touched* since the last renewal. The cache records these objects, and no longer uses the earlier
//! answers that depend on them. If the client may have missed an invalidation, everything counts as touched.

use super::parts::{Cache, Lease};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::CLOCK_RATE_MARGIN;
use keelfs_protocol::{Invalidation, Renewal};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

impl Cache {
    /// Apply the invalidation in a renewal, and extend the lease. Returns `false` if this lease must not continue.
    ///
    /// `sent` is when the request for this renewal was sent. `is_new`: this is the first renewal of a lease.
    pub(crate) fn apply_renewal(&self, node: SocketAddr, renewal: &Renewal, sent: Instant, is_new: bool) -> bool {
        // The lease ends early here, in case this machine's clock runs slower than the node's.
        let until = sent + Duration::from_micros(renewal.lease_us).mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let mut lease = self.lease.write();
        // An *abandoned* lease is never renewed. The client abandons its lease when one of its own commands gets no
        // reply: the node sends no invalidations for own commands, so that command may take effect unnoticed. A new
        // lease is safe again, because it outdates all earlier answers (see below).
        if is_new {
            lease.is_abandoned = false;
        }
        if lease.is_abandoned {
            return false;
        }

        // `objects` is what was touched, and `None` means everything. Everything also counts as touched after a gap in
        // the lease, because the client may have missed invalidations, and when the record of touched objects is full.
        let is_unbroken = !is_new && lease.node == Some(node) && lease.is_valid(&self.awake);
        let Invalidation { objects, .. } = &renewal.invalidation;
        let objects = if is_unbroken && !lease.changes.is_full() { objects.as_deref() } else { None };
        match objects {
            Some(objects) => lease.changes.touch(objects),
            // A deliberate bug that the tests must find: answers from an earlier lease stay in use.
            None if is_new && bugs::is_enabled(Bug::KeptFromEarlierLease) => {}
            None => lease.changes.touch_all(),
        }
        lease.node = Some(node);
        lease.period = Some(sent..until);

        // The front end, such as a mount, has caches of its own, and must be told too. `on_drop` is for all changes, and
        // `on_change_by_other` only for those that may come from another client. Every change in a renewal may, so both
        // get the same objects.
        let has_touched_something = objects.is_none_or(|objects| !objects.is_empty());
        if has_touched_something {
            (self.on_drop)(objects);
            if let Some(on_change_by_other) = self.on_change_by_other.get() {
                on_change_by_other(objects);
            }
        }
        true
    }

    /// End the lease, so that no cached answer is used any more.
    pub(crate) fn end(&self) {
        self.end_lease(&mut self.lease.write());
    }

    /// As [`Cache::end`], for a caller that has locked the lease. The front end is told to drop everything (`None`).
    pub(super) fn end_lease(&self, lease: &mut Lease) {
        if lease.period.is_some() {
            lease.period = None;
            (self.on_drop)(None);
        }
    }
}
