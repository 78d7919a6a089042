//! Answering a read from this node's state, without asking the leader.
//!
//! Only a node with a lease may do that, and a trusted leader. Even their state may lack entries that are visible
//! elsewhere. An answer that such an entry touches waits until the entry is applied here. Other answers do not wait.

use super::Leases;
use super::table::{LeaseTable, NodeLease};
use super::touches::Missing;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{LogIndex, Object, State};
use std::sync::Arc;
use std::time::Instant;

/// Every state has reached this index, so a wait for it ends at once.
const ALREADY_APPLIED: u64 = 0;

pub struct LocalAnswer<T> {
    pub value: T,
    /// A client with a lease may keep the answer until one of these objects is touched. `None`: it may not.
    pub dependencies: Option<Vec<Object>>,
}

/// Why this node may answer reads by itself now.
#[derive(Clone, Copy)]
pub(super) enum ReadPermit {
    TrustedLeader,
    /// See [`NodeLease::first`].
    Lease {
        first: u64,
    },
}

enum Freshness {
    /// No received entry that the state lacks touches the answer. Clients may cache it.
    Cacheable,
    /// A received entry that the state lacks may touch the answer, but that entry is not visible to anybody yet. So the
    /// answer is right now, but clients may not cache it.
    Uncacheable,
    /// The answer may be stale. It must be computed again, from a state that has applied the entry `wait_for`.
    Stale { wait_for: u64 },
}

impl Leases {
    /// The closure returns the value, and its dependencies if it knows them.
    ///
    /// Returns `None` if this node cannot answer by itself: it has no lease, the dependencies are unknown, or its state
    /// is still too old at the deadline.
    pub async fn answer<T>(
        &self,
        deadline: Instant,
        answer: impl Fn(&Arc<State>) -> (T, Option<Vec<Object>>),
    ) -> Option<LocalAnswer<T>> {
        self.table.lock().cost.record_use();
        let permit = self.request_permit()?;
        loop {
            let state = self.published.state();
            let applied = state.applied().0;
            let wait_for = match permit {
                ReadPermit::Lease { first } if applied < first && !bugs::is_enabled(Bug::LeaseWithoutFirst) => first,
                _ => {
                    let (value, dependencies) = answer(&state);
                    let dependencies = dependencies?;
                    match self.freshness(applied, &dependencies, permit) {
                        Freshness::Cacheable => return Some(LocalAnswer { value, dependencies: Some(dependencies) }),
                        Freshness::Uncacheable => return Some(LocalAnswer { value, dependencies: None }),
                        Freshness::Stale { wait_for } => wait_for,
                    }
                }
            };
            let is_applied = self.published.wait(LogIndex(wait_for), deadline).await;
            if !is_applied {
                return None;
            }
        }
    }

    /// The call counts as a read, so it also makes this node get or keep a lease.
    pub(super) fn request_permit(&self) -> Option<ReadPermit> {
        let is_trusted_leader = self.trust.promise().is_some();
        let mut table = self.table.lock();
        let now = Instant::now();
        table.last_read = Some(now);
        match self.valid_lease(&table, now) {
            _ if is_trusted_leader => Some(ReadPermit::TrustedLeader),
            Some(lease) => Some(ReadPermit::Lease { first: lease.first }),
            None => {
                // What an earlier lease has cost must not keep this node from asking for a new one.
                table.cost.begin_lease();
                self.lease_wanted.notify_one();
                None
            }
        }
    }

    /// A lease also counts as ended if the machine has slept since the last renewal was requested.
    pub(super) fn valid_lease(&self, table: &LeaseTable, now: Instant) -> Option<NodeLease> {
        table.lease.filter(|lease| lease.until > now && self.trust.is_awake_since(lease.since))
    }

    /// Check an answer that comes from the state after the entry `applied`.
    fn freshness(&self, applied: u64, dependencies: &[Object], permit: ReadPermit) -> Freshness {
        let table = self.table.lock();
        match table.touches.missing(applied, dependencies) {
            Missing::Nothing => Freshness::Cacheable,
            // A newer state is published already, so the caller tries again at once.
            Missing::StateTooOld => Freshness::Stale { wait_for: ALREADY_APPLIED },
            Missing::UpTo(_) if bugs::is_enabled(Bug::HeardNotAwaited) => Freshness::Cacheable,
            Missing::UpTo(last_missing) => {
                let wait_for = last_missing.min(table.last_maybe_visible(permit));
                if wait_for > applied { Freshness::Stale { wait_for } } else { Freshness::Uncacheable }
            }
        }
    }
}

impl LeaseTable {
    /// The last entry that may be visible on some node.
    fn last_maybe_visible(&self, permit: ReadPermit) -> u64 {
        match permit {
            ReadPermit::TrustedLeader => self.announced,
            // `heard` can fall below an earlier report, on which the leader still relies. While no client has a lease,
            // all received entries count as heard. Once a client gets a lease, only the examined ones do.
            ReadPermit::Lease { .. } => self.heard(Instant::now()).max(self.reported),
        }
    }
}
