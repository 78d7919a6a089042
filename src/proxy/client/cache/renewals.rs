//! How the [cache](super) learns of the changes of other clients: each renewal of the lease brings an invalidation.

use super::parts::{Cache, EVERYTHING, Lease};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::CLOCK_RATE_MARGIN;
use keelfs_fs::Object;
use keelfs_protocol::Renewal;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RenewalKind {
    First,
    Later,
}

#[derive(PartialEq, Eq)]
pub(crate) enum LeaseStatus {
    Extended,
    /// An own change has got no reply. The client must begin a new lease, which outdates all earlier answers.
    Abandoned,
}

impl Cache {
    /// Apply the invalidation in a renewal, and extend the lease. `sent` is when the renewal was requested.
    pub(crate) fn apply_renewal(
        &self,
        node: SocketAddr,
        renewal: &Renewal,
        sent: Instant,
        kind: RenewalKind,
    ) -> LeaseStatus {
        // The lease ends early here, in case this machine's clock runs slower than the node's.
        let until = sent + Duration::from_micros(renewal.lease_us).mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let mut lease = self.lease.write();
        match kind {
            RenewalKind::First => lease.is_abandoned = false,
            RenewalKind::Later if lease.is_abandoned => return LeaseStatus::Abandoned,
            RenewalKind::Later => {}
        }

        // After a gap in the lease, the client may have missed invalidations.
        let is_without_gap = kind == RenewalKind::Later && lease.node == Some(node) && lease.is_valid(&self.awake);
        let can_record_each_object = is_without_gap && !lease.changes.is_full();
        let touched = match renewal.invalidation.objects.as_deref() {
            Some(objects) if can_record_each_object => Touched::Only(objects),
            _ => Touched::Everything,
        };
        match touched {
            Touched::Only(objects) => lease.changes.touch(objects),
            Touched::Everything if kind == RenewalKind::First && bugs::is_enabled(Bug::KeptFromEarlierLease) => {}
            Touched::Everything => lease.changes.touch_all(),
        }
        lease.node = Some(node);
        lease.period = Some(sent..until);

        self.report_change_by_other(touched);
        LeaseStatus::Extended
    }

    fn report_change_by_other(&self, touched: Touched) {
        let objects = match touched {
            Touched::Only([]) => return,
            Touched::Only(objects) => Some(objects),
            Touched::Everything => EVERYTHING,
        };
        (self.on_drop)(objects);
        if let Some(on_change_by_other) = self.on_change_by_other.get() {
            on_change_by_other(objects);
        }
    }

    pub(crate) fn end_lease(&self) {
        self.end_locked_lease(&mut self.lease.write());
    }

    pub(super) fn end_locked_lease(&self, lease: &mut Lease) {
        if lease.period.is_some() {
            lease.period = None;
            (self.on_drop)(EVERYTHING);
        }
    }
}

#[derive(Clone, Copy)]
enum Touched<'a> {
    Only(&'a [Object]),
    Everything,
}
