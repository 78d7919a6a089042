//! The clients, usually mounts, that cache answers of this node under a lease.
//!
//! An entry counts as heard by this node only when each such client has dropped what the entry touches from its cache.
//! For example, entry 42 writes to a file:
//!
//! 1. The entry arrives, and is queued as pending ([`Clients::add`]).
//! 2. The client's renewal of its lease returns "drop this inode, which brings you to entry 42" ([`Clients::extend`]).
//! 3. The client's next renewal confirms entry 42 ([`Clients::drop_through`]).
//!
//! A client is told about all entries, whatever it has cached, so the node need not remember what that is. The
//! exception is its own commands, once it has named its session: the client caches nothing that they touch.

use keelfs_base::limits::OBJECTS_MAX;
use keelfs_fs::{Object, Sequence, SessionId};
use keelfs_protocol::Invalidation;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

/// What one entry touches.
pub struct Touched {
    pub index: u64,
    /// `None`: the entry may touch anything.
    pub objects: Option<Vec<Object>>,
    /// The request in the entry, if the command alone tells these objects, so that its sender knows them.
    pub request: Option<RequestId>,
}

/// Identifies the request of a client.
#[derive(Clone, Copy)]
pub struct RequestId {
    pub session: SessionId,
    pub sequence: Sequence,
}

impl Touched {
    pub fn anything(index: u64) -> Touched {
        Touched { index, objects: None, request: None }
    }
}

/// The leases that this node has given to clients.
#[derive(Default)]
pub struct Clients {
    /// By the number with which each client identifies itself.
    leases: BTreeMap<u64, ClientLease>,
    /// The entries that some client with a lease has not confirmed yet, oldest first.
    pending: VecDeque<Touched>,
}

struct ClientLease {
    /// The client has confirmed that it caches nothing that entries up to here touch.
    dropped: u64,
    /// The client was asked to drop what entries up to here touch.
    sent: u64,
    until: Instant,
    /// From this request on, the client drops what the commands of its session touch without being told.
    first_own: Option<RequestId>,
}

impl ClientLease {
    /// Whether the entry is a command of this client, about which the client need not be told.
    fn is_own(&self, entry: &Touched) -> bool {
        let (Some(first), Some(request)) = (self.first_own, entry.request) else { return false };
        request.session == first.session && request.sequence >= first.sequence
    }
}

impl Clients {
    /// Queue new entries for the clients that have a lease.
    pub fn add(&mut self, entries: Vec<Touched>, now: Instant) {
        self.remove_ended(now);
        if !self.leases.is_empty() {
            self.pending.extend(entries);
            self.advance();
        }
    }

    /// Note that the client caches nothing that the commands of its session touch, from the request `first` on.
    pub fn name_session(&mut self, client: u64, first: RequestId) {
        if let Some(lease) = self.leases.get_mut(&client) {
            lease.first_own = Some(first);
        }
    }

    /// Count a client's own commands as confirmed if they are next in its queue. Then forget the entries that all
    /// clients have confirmed.
    fn advance(&mut self) {
        for lease in self.leases.values_mut() {
            let next_own = after(&self.pending, lease.dropped).take_while(|entry| lease.is_own(entry));
            if let Some(last_own) = next_own.last() {
                lease.dropped = last_own.index;
                lease.sent = lease.sent.max(last_own.index);
            }
        }
        let confirmed_by_all = self.leases.values().map(|lease| lease.dropped).min().unwrap_or(u64::MAX);
        while self.pending.front().is_some_and(|entry| entry.index <= confirmed_by_all) {
            self.pending.pop_front();
        }
    }

    /// Whether any client has a lease.
    pub fn any(&self, now: Instant) -> bool {
        self.count(now) > 0
    }

    pub fn count(&self, now: Instant) -> usize {
        self.leases.values().filter(|lease| lease.until > now).count()
    }

    /// When the last of the leases ends.
    pub fn end(&self) -> Option<Instant> {
        self.leases.values().map(|lease| lease.until).max()
    }

    /// The index up to which all clients with a lease have confirmed the entries. `None`: they have confirmed all.
    pub fn heard(&self, now: Instant) -> Option<u64> {
        let leases = self.leases.values().filter(|lease| lease.until > now);
        let first_unconfirmed = leases.filter_map(|lease| after(&self.pending, lease.dropped).next());
        first_unconfirmed.map(|entry| entry.index.saturating_sub(1)).min()
    }

    /// Note that the client has dropped what entries up to `dropped` touch. It can confirm only what it was sent.
    pub fn drop_through(&mut self, client: u64, dropped: u64, now: Instant) {
        self.remove_ended(now);
        if let Some(lease) = self.leases.get_mut(&client) {
            lease.dropped = lease.dropped.max(dropped.min(lease.sent));
        }
        self.advance();
    }

    /// Whether this client has a lease and nothing to drop.
    pub fn is_up_to_date(&self, client: u64, now: Instant) -> bool {
        let lease = self.leases.get(&client).filter(|lease| lease.until > now);
        lease.is_some_and(|lease| after(&self.pending, lease.dropped).next().is_none())
    }

    /// Give the client a lease, or extend the one that it has. Returns what the client must drop.
    ///
    /// `received` is the last entry that this node has received. A new client drops everything, and needs to hear only
    /// of later entries: the answers that it may cache already reflect all entries up to `received`.
    pub fn extend(&mut self, client: u64, received: u64, until: Instant, now: Instant) -> Invalidation {
        self.remove_ended(now);
        let Some(lease) = self.leases.get_mut(&client) else {
            self.leases.insert(client, ClientLease { dropped: received, sent: received, until, first_own: None });
            return Invalidation { through: received, objects: None };
        };
        lease.until = lease.until.max(until);
        lease.sent = self.pending.back().map_or(0, |entry| entry.index).max(lease.dropped);
        // The client's own writes are left out, because it drops only the written range, and not the whole file.
        let of_others = after(&self.pending, lease.dropped).filter(|entry| !lease.is_own(entry));
        Invalidation { through: lease.sent, objects: objects_of(of_others) }
    }

    /// Forget the entries after `last`. The log replaces them with others, of which no client has heard.
    pub fn truncate(&mut self, last: u64) {
        self.pending.retain(|entry| entry.index <= last);
        for lease in self.leases.values_mut() {
            lease.dropped = lease.dropped.min(last);
            lease.sent = lease.sent.min(last);
        }
    }

    /// End the lease of a client that caches nothing any more.
    pub fn remove(&mut self, client: u64) {
        self.leases.remove(&client);
    }

    fn remove_ended(&mut self, now: Instant) {
        self.leases.retain(|_, lease| lease.until > now);
        if self.leases.is_empty() {
            self.pending.clear();
        }
    }
}

/// The objects that these entries touch. `None`: they may touch anything, or too many objects to list.
fn objects_of<'a>(entries: impl Iterator<Item = &'a Touched>) -> Option<Vec<Object>> {
    let mut objects = Vec::new();
    for entry in entries {
        objects.extend_from_slice(entry.objects.as_ref()?);
        if objects.len() > OBJECTS_MAX {
            return None;
        }
    }
    Some(objects)
}

/// The pending entries after `index`.
fn after(pending: &VecDeque<Touched>, index: u64) -> impl Iterator<Item = &Touched> {
    pending.range(pending.partition_point(|entry| entry.index <= index)..)
}
