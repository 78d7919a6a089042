//! Answering a read from this node's state, without asking the leader.
//!
//! Only a node with a [lease](super) may do that, and the leader while it is *trusted*, which means that no other node
//! can be elected. Even their state may lack entries that are visible elsewhere:
//!
//! 1. This node has applied entry 41. It receives entry 42, which appends to a file, and so *touches* (may invalidate)
//!    the answers about that file.
//! 2. Its clients drop the file from their caches. This node has now *heard* entry 42, and *reports* it to the leader.
//! 3. The leader *announces* entry 42, which lets all nodes apply it. Another node applies it, and shows the new size.
//!
//! So from step 2 on, an answer about the file waits until entry 42 is applied here. Other answers do not wait.

use super::Leases;
use super::table::{LeaseTable, NodeLease};
use super::touches::Missing;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{LogIndex, Object, State};
use std::sync::Arc;
use std::time::Instant;

/// Every state has reached this index, so a wait for it ends at once.
const ALREADY_APPLIED: u64 = 0;

/// An answer from this node's state.
pub struct LocalAnswer<T> {
    pub value: T,
    /// A client with a lease may keep the answer until one of these objects is touched. `None`: it may not.
    pub dependencies: Option<Vec<Object>>,
}

/// Why this node may answer reads by itself now.
#[derive(Clone, Copy)]
pub(super) enum ReadPermit {
    TrustedLeader,
    /// `first` is the last entry that the leader had when the lease began. Entries up to that one may have become
    /// visible without waiting for this node to hear them, so nothing is answered before it is applied.
    Lease {
        first: u64,
    },
}

/// Whether an answer from some state is recent enough.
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
    /// Answer a read from this node's state, without asking the leader. The closure returns the value, and the objects
    /// on which the value depends, if it knows them.
    ///
    /// Returns `None` if this node cannot answer by itself: it has no lease, the objects are unknown, or its state is
    /// still too old at the deadline.
    pub async fn answer<T>(
        &self,
        deadline: Instant,
        answer: impl Fn(&Arc<State>) -> (T, Option<Vec<Object>>),
    ) -> Option<LocalAnswer<T>> {
        // A lease delays changes, so a node returns a lease that has cost too much since its last use.
        self.table.lock().cost.record_use();
        let permit = self.request_permit()?;
        loop {
            let state = self.published.state();
            let applied = state.applied().0;
            let wait_for = match permit {
                // A deliberate bug, which the tests must find, skips this wait.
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

    /// Ask whether this node may answer by itself now. `None`: it may not. The call counts as a read, so it also
    /// makes this node get or keep a lease.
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

    /// The lease of this node, unless it has ended. The clock stands still while the machine is suspended, so a lease
    /// also counts as ended if the machine has slept since the last renewal was requested.
    pub(super) fn valid_lease(&self, table: &LeaseTable, now: Instant) -> Option<NodeLease> {
        table.lease.filter(|lease| lease.until > now && self.trust.is_awake_since(lease.since))
    }

    /// Check an answer that depends on these objects, and comes from the state after the entry `applied`.
    fn freshness(&self, applied: u64, dependencies: &[Object], permit: ReadPermit) -> Freshness {
        let table = self.table.lock();
        match table.touches.missing(applied, dependencies) {
            Missing::Nothing => Freshness::Cacheable,
            // A newer state is published already, so the caller tries again at once.
            Missing::StateTooOld => Freshness::Stale { wait_for: ALREADY_APPLIED },
            // The deliberate bug answers although an entry that this node has heard is missing.
            Missing::UpTo(_) if bugs::is_enabled(Bug::HeardNotAwaited) => Freshness::Cacheable,
            // Only entries that somebody may have seen make the answer stale.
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
            // A follower must assume that every entry that it has heard is visible. `reported` counts too, because
            // the leader still relies on an earlier report, and `heard` can fall below that report. For example:
            //
            // 1. No client has a lease, so all received entries count as heard. This node reports entry 45.
            // 2. A client gets a lease. Now an entry counts only if this node knows what it touches. If the node knows
            //    that only up to entry 43, `heard` falls to 43.
            ReadPermit::Lease { .. } => self.heard(Instant::now()).max(self.reported),
        }
    }
}
