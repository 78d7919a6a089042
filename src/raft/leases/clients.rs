//! The clients that keep answers of this node: mounts.
//!
//! A client with a lease may keep what it was told. So it hears of every entry that touches something before that entry
//! counts as heard. It is told about all of them, whatever it keeps: then the node need not remember what that is.
//!
//! It need not be told about its own commands, once it has named its session: it keeps nothing that they touch.

use keelfs_base::limits::OBJECTS_MAX;
use keelfs_fs::{Object, Sequence, SessionId};
use keelfs_protocol::Invalidation;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

/// What one entry touches.
pub struct Touched {
    pub index: u64,
    /// `None`: anything.
    pub objects: Option<Vec<Object>>,
    /// The request, if its sender knows these objects.
    pub request: Option<(SessionId, Sequence)>,
}

impl Touched {
    pub fn anything(index: u64) -> Touched {
        Touched { index, objects: None, request: None }
    }
}

#[derive(Default)]
pub struct Clients {
    leases: BTreeMap<u64, ClientLease>,
    /// What the clients with a lease have not all dropped yet, oldest first.
    pending: VecDeque<Touched>,
}

struct ClientLease {
    /// The client keeps nothing that entries up to here have touched.
    dropped: u64,
    /// The client was asked to drop what entries up to here touch.
    sent: u64,
    until: Instant,
    /// From this request on, the client drops what the commands of its session touch by itself.
    own: Option<(SessionId, Sequence)>,
}

impl ClientLease {
    fn is_own(&self, entry: &Touched) -> bool {
        let both = self.own.zip(entry.request);
        both.is_some_and(|((own, first), (session, sequence))| own == session && sequence >= first)
    }
}

impl Clients {
    pub fn add(&mut self, found: Vec<Touched>, now: Instant) {
        self.remove_ended(now);
        if !self.leases.is_empty() {
            self.pending.extend(found);
            self.advance();
        }
    }

    /// The client keeps nothing that the commands of this session touch, from this one on.
    pub fn name_session(&mut self, client: u64, first: (SessionId, Sequence)) {
        self.leases.entry(client).and_modify(|lease| lease.own = Some(first));
    }

    /// Let each client pass its own commands, and forget what all have passed.
    fn advance(&mut self) {
        for lease in self.leases.values_mut() {
            if let Some(own) = after(&self.pending, lease.dropped).take_while(|entry| lease.is_own(entry)).last() {
                (lease.dropped, lease.sent) = (own.index, lease.sent.max(own.index));
            }
        }
        let known = self.leases.values().map(|lease| lease.dropped).min().unwrap_or(u64::MAX);
        while self.pending.pop_front_if(|entry| entry.index <= known).is_some() {}
    }

    pub fn any(&self, now: Instant) -> bool {
        self.count(now) > 0
    }

    pub fn count(&self, now: Instant) -> usize {
        self.leases.values().filter(|lease| lease.until > now).count()
    }

    /// The last lease ends at this time.
    pub fn end(&self) -> Option<Instant> {
        self.leases.values().map(|lease| lease.until).max()
    }

    /// Entries up to here are known to all clients with a lease; `None`: there is nothing that one of them does not
    /// know.
    pub fn heard(&self, now: Instant) -> Option<u64> {
        let leases = self.leases.values().filter(|lease| lease.until > now);
        leases.filter_map(|lease| Some(after(&self.pending, lease.dropped).next()?.index.saturating_sub(1))).min()
    }

    /// The client has dropped what entries up to `dropped` touch.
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

    /// Give the client a lease, or extend the one that it has, and tell it what to drop. `received`: the last entry
    /// that this node has received. The answers that a new client gets contain what they depend on of all entries up to
    /// there.
    pub fn extend(&mut self, client: u64, received: u64, until: Instant, now: Instant) -> Invalidation {
        self.remove_ended(now);
        let Some(lease) = self.leases.get_mut(&client) else {
            self.leases.insert(client, ClientLease { dropped: received, sent: received, until, own: None });
            return Invalidation { through: received, objects: None };
        };
        lease.until = lease.until.max(until);
        lease.sent = self.pending.back().map_or(0, |entry| entry.index).max(lease.dropped);
        let (dropped, through) = (lease.dropped, lease.sent);
        // Of its own writes, the client drops less than the whole file.
        let mut of_others = after(&self.pending, dropped).filter(|entry| !lease.is_own(entry));
        let objects = of_others.try_fold(Vec::new(), |mut all, entry| {
            all.extend_from_slice(entry.objects.as_ref()?);
            (all.len() <= OBJECTS_MAX).then_some(all)
        });
        Invalidation { through, objects }
    }

    /// The entries after `last` are replaced with others, of which no client has heard.
    pub fn truncate(&mut self, last: u64) {
        self.pending.retain(|entry| entry.index <= last);
        for lease in self.leases.values_mut() {
            (lease.dropped, lease.sent) = (lease.dropped.min(last), lease.sent.min(last));
        }
    }

    /// The client keeps nothing any more.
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

fn after(pending: &VecDeque<Touched>, index: u64) -> impl Iterator<Item = &Touched> {
    pending.range(pending.partition_point(|entry| entry.index <= index)..)
}
