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
use super::touches::StateTooOld;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{LogIndex, Object, State};
use std::sync::Arc;
use std::time::Instant;

/// An answer from this node's state.
pub struct LocalAnswer<T> {
    pub value: T,
    /// A client with a lease may keep the answer until one of these objects is touched. `None`: it may not.
    pub dependencies: Option<Vec<Object>>,
}

/// Says that this node may answer reads by itself now, and on what terms.
pub(super) struct ReadPermit {
    /// Nothing is answered before this entry is applied. It is the last entry that the leader had when the lease began:
    /// entries up to this one may have become visible without waiting for this node to hear them.
    first: u64,
    /// This node is the trusted leader. Otherwise it has a lease.
    leads: bool,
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
        let permit = self.request_permit()?;
        loop {
            let state = self.published.state();
            let applied = state.applied().0;
            // With a new lease, the state must first reach `permit.first`. The deliberate bug skips that wait.
            let wait_for = if applied < permit.first && !bugs::is_enabled(Bug::LeaseWithoutFirst) {
                permit.first
            } else {
                let (value, dependencies) = answer(&state);
                let dependencies = dependencies?;
                match self.freshness(applied, &dependencies, permit.leads) {
                    Freshness::Cacheable => return Some(LocalAnswer { value, dependencies: Some(dependencies) }),
                    Freshness::Uncacheable => return Some(LocalAnswer { value, dependencies: None }),
                    Freshness::Stale { wait_for } => wait_for,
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
        if !self.is_enabled() {
            return None;
        }
        let leads = self.trust.leading().is_some();
        let mut table = self.table.lock();
        let now = Instant::now();
        table.last_read = Some(now);
        match self.valid_lease(&table, now) {
            // The trusted leader needs no lease, and has no entry to wait for.
            _ if leads => Some(ReadPermit { first: 0, leads }),
            Some(lease) => Some(ReadPermit { first: lease.first, leads }),
            None => {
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
    fn freshness(&self, applied: u64, dependencies: &[Object], leads: bool) -> Freshness {
        let table = self.table.lock();
        let last_missing = match table.touches.last_missing(applied, dependencies) {
            // A newer state is published already. Entry 0 is always applied, so the caller tries again at once.
            Err(StateTooOld) => return Freshness::Stale { wait_for: 0 },
            Ok(None) => return Freshness::Cacheable,
            // The deliberate bug answers although an entry that this node has heard is missing.
            Ok(Some(_)) if bugs::is_enabled(Bug::HeardNotAwaited) => return Freshness::Cacheable,
            Ok(Some(last_missing)) => last_missing,
        };
        // `last_missing` is the last entry that may touch the answer, and that the state lacks. But only entries that
        // somebody may have seen make the answer stale. The leader knows those: they are the ones it has announced.
        //
        // A follower must assume that every entry that it has heard is visible. `heard` alone is not enough for that,
        // because it can fall. While no client has a lease, all received entries count as heard, say up to entry 45.
        // Once a client has a lease, an entry counts only if this node knows what it touches, say up to entry 43. But
        // the leader still relies on the earlier report of entry 45, which `reported` remembers.
        let maybe_seen = if leads { table.announced } else { table.heard(Instant::now()).max(table.reported) };
        let wait_for = last_missing.min(maybe_seen);
        if wait_for > applied { Freshness::Stale { wait_for } } else { Freshness::Uncacheable }
    }
}
