//! Leases: nodes and mounts answer reads by themselves, and every answer is still linearizable.
//!
//! Without a lease, each read costs a round trip to the leader. With a *lease*, a node answers from its state, and a
//! mount from its cache. Such a node or mount is a *leaseholder*. One invariant keeps that correct: *a change becomes
//! visible only after every leaseholder has heard of it.*
//!
//! For example, a mount on node 2 has cached the size of a file, and entry 42 appends to that file:
//!
//! 1. Node 2 receives entry 42, and tells its mount to drop the file from the cache.
//! 2. The mount confirms that. Node 2 has now *heard* the entry, and *reports* this to the leader. From now on, node 2
//!    answers nothing about the file before it has applied entry 42.
//! 3. When the entry is committed and all leaseholders have heard it, the leader *announces* it: the leader applies the
//!    entry, and lets the followers apply it.
//!
//! The rules in full:
//!
//! * **Trust.** All leases end while the leader is trusted ([`trust`]).
//! * **Node lease.** A node with readers has a lease from the leader. Before its first answer, the node must apply the
//!   last entry that the leader had when the lease began.
//! * **Hearing.** A node with a lease reports each entry to the leader, once the node's clients have dropped the
//!   answers that the entry touches. The entry need not be durable yet.
//! * **Announcing.** A committed entry is applied and shown only when every leaseholder has heard it. An ended lease no
//!   longer counts ([`leaseholders`]).
//! * **Local answers.** An entry that a node has heard may be visible elsewhere already. So an answer that such an
//!   entry touches waits until the node has applied it ([`touches`]).
//! * **Client lease.** A client with a lease may cache its node's answers until it is told to drop them ([`clients`]).
//!   The client's lease lies within that of its node.
//! * **Own changes.** A client is not told about its own commands. It caches nothing that they touch until it has their
//!   replies, and may then cache what these say. If it cannot tell whether a command was executed, it ends its lease.
//!
//! A leaseholder that dies delays changes once, for the rest of its lease. An orderly stop returns the lease.
//!
//! Clocks need not agree on the time. Only their rates matter, with a margin of 10 %. But the monotonic clock stands
//! still while a machine is suspended, so an ended lease would still seem valid afterwards. A machine therefore watches
//! for suspensions, and treats its leases as ended after one.
//!
//! `tests/models/leases.rs` searches a model of these rules for a stale read. Each `Bug::…` in this folder is a
//! deliberate bug that breaks one rule. Only tests enable these bugs, to show that they find the stale read.

mod announcing;
mod clients;
mod cost;
mod ending;
mod entries;
mod granting;
mod leaseholders;
mod reads;
mod table;
mod tasks;
mod touches;
mod trust;

pub use cost::{FarClient, FarReaders};
pub use reads::LocalAnswer;
pub use trust::Trust;

use super::base::published::Published;
use keelfs_log::EntryId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use table::LeaseTable;
use tokio::sync::{Notify, watch};
use touches::Touches;

/// A node without readers for this time hands its lease back.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// The leases that this node has and gives.
pub struct Leases {
    pub trust: Trust,
    published: Arc<Published>,
    table: Mutex<LeaseTable>,
    /// Signalled after each change of the table for which a task may be waiting.
    changed: watch::Sender<()>,
    /// Wakes [`Leases::keep_lease`]: this node has readers and no lease.
    lease_wanted: Notify,
    /// Wakes [`Leases::run_previews`]: what an entry touches depends on a state that this node has not computed yet.
    preview_wanted: Notify,
    /// Wakes [`Leases::send_announcements`]: nodes with a lease may not know how far they can apply.
    announcement_wanted: Notify,
}

/// How many nodes and clients have a lease from this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseCounts {
    pub nodes: usize,
    pub clients: usize,
}

impl Leases {
    /// `last` is the last entry of this node's log.
    pub fn new(trust: Trust, published: Arc<Published>, last: Option<EntryId>) -> Leases {
        Leases {
            trust,
            published,
            table: Mutex::new(LeaseTable { touches: Touches::starting_after(last), ..LeaseTable::default() }),
            changed: watch::Sender::default(),
            lease_wanted: Notify::new(),
            preview_wanted: Notify::new(),
            announcement_wanted: Notify::new(),
        }
    }

    pub fn leaseholders(&self) -> LeaseCounts {
        let table = self.table.lock();
        let now = Instant::now();
        LeaseCounts { nodes: table.leaseholders.nodes(now).count(), clients: table.clients.count(now) }
    }

    /// How much this node's leases have delayed the changes of other machines, since the start of this process.
    pub fn total_cost(&self) -> Duration {
        self.table.lock().cost.total
    }

    /// The leases here that keep delaying the changes of others.
    pub fn far_readers(&self) -> FarReaders {
        let table = self.table.lock();
        let now = Instant::now();
        let has_lease = table.lease.is_some_and(|lease| lease.until > now);
        FarReaders { node_delay: table.cost.lasting_delay().filter(|_| has_lease), client: table.clients.farthest(now) }
    }

    fn wake_waiters(&self) {
        // An error means only that nobody waits, as on most followers.
        let _ = self.changed.send(());
    }
}

#[cfg(test)]
mod tests;
