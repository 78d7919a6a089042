//! Tells the clients of this node, usually mounts, what to drop from their caches.
//!
//! The response to each renewal of a lease names what the new entries touch. With its next renewal, the client
//! *confirms* that it has dropped these objects.
//!
//! A client is told about all entries, whatever it has cached, so the node need not remember the contents of caches.
//! The only exception is the client's own commands ([`Clients::name_session`]).

use super::cost::{FarClient, is_lasting};
use keelfs_base::limits::OBJECTS_MAX;
use keelfs_base::round_trip::RoundTrips;
use keelfs_fs::{Object, Sequence, SessionId};
use keelfs_protocol::Invalidation;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

/// What one entry touches.
pub struct Touched {
    pub index: u64,
    pub objects: TouchedObjects,
    /// Set only if `objects` follow from the command alone. The client that sent the command can then work out the
    /// objects itself, and need not be told.
    pub request: Option<RequestId>,
}

pub enum TouchedObjects {
    Listed(Vec<Object>),
    /// The objects are unknown, or too many to list.
    Anything,
}

#[derive(Clone, Copy)]
pub struct RequestId {
    pub session: SessionId,
    pub sequence: Sequence,
}

impl Touched {
    pub fn anything(index: u64) -> Touched {
        Touched { index, objects: TouchedObjects::Anything, request: None }
    }
}

#[derive(Default)]
pub struct Clients {
    /// By the id that the client has chosen.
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
    /// The client's own commands are those of this session, from this sequence number on.
    first_own: Option<RequestId>,
    /// When this node last responded to a renewal. The client's next request follows at once, which gives a round trip.
    responded: Instant,
    round_trips: RoundTrips,
    /// How often a change of another client has waited for this client.
    invalidations: u32,
}

impl ClientLease {
    /// `received` is the last entry that this node has received.
    fn new(received: u64, until: Instant, now: Instant) -> ClientLease {
        let round_trips = RoundTrips::default();
        ClientLease {
            dropped: received,
            sent: received,
            until,
            first_own: None,
            responded: now,
            round_trips,
            invalidations: 0,
        }
    }

    fn session(&self) -> Option<SessionId> {
        self.first_own.map(|first| first.session)
    }

    fn is_own(&self, entry: &Touched) -> bool {
        let (Some(first), Some(request)) = (self.first_own, entry.request) else { return false };
        request.session == first.session && request.sequence >= first.sequence
    }
}

impl Clients {
    pub fn add(&mut self, entries: Vec<Touched>, now: Instant) {
        self.remove_ended(now);
        if !self.leases.is_empty() {
            self.pending.extend(entries);
            self.forget_confirmed();
        }
    }

    /// From the request `first` on, the client drops by itself what its commands touch.
    pub fn name_session(&mut self, client: u64, first: RequestId) {
        if let Some(lease) = self.leases.get_mut(&client) {
            lease.first_own = Some(first);
        }
    }

    fn forget_confirmed(&mut self) {
        // A client need not confirm its own commands. They count as confirmed as soon as all earlier entries are.
        for lease in self.leases.values_mut() {
            let next_own = pending_after(&self.pending, lease.dropped).take_while(|entry| lease.is_own(entry));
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

    pub(crate) fn any_has_lease(&self, now: Instant) -> bool {
        self.count(now) > 0
    }

    pub fn count(&self, now: Instant) -> usize {
        self.leases.values().filter(|lease| lease.until > now).count()
    }

    pub fn has_session(&self, session: SessionId) -> bool {
        self.leases.values().any(|lease| lease.session() == Some(session))
    }

    /// The farthest of the clients whose lease is a [lasting cost](is_lasting).
    pub fn farthest(&self, now: Instant) -> Option<FarClient> {
        let far = self.leases.values().filter(|lease| lease.until > now).filter_map(|lease| {
            let delay = lease.round_trips.shortest()?;
            is_lasting(delay, lease.invalidations).then_some(FarClient { delay, session: lease.session() })
        });
        far.max_by_key(|client| client.delay)
    }

    pub fn last_end(&self) -> Option<Instant> {
        self.leases.values().map(|lease| lease.until).max()
    }

    /// The index up to which all clients with a lease have confirmed the entries. `None`: no entry waits for a
    /// confirmation.
    pub fn heard(&self, now: Instant) -> Option<u64> {
        let leases = self.leases.values().filter(|lease| lease.until > now);
        let first_unconfirmed = leases.filter_map(|lease| pending_after(&self.pending, lease.dropped).next());
        first_unconfirmed.map(|entry| entry.index.saturating_sub(1)).min()
    }

    /// A confirmation counts only as far as the client was asked to drop, because a truncation of the log may have
    /// given later indexes to other entries.
    pub(crate) fn confirm_dropped(&mut self, client: u64, dropped: u64, now: Instant) {
        self.remove_ended(now);
        if let Some(lease) = self.leases.get_mut(&client) {
            lease.dropped = lease.dropped.max(dropped.min(lease.sent));
            lease.round_trips.record(now.saturating_duration_since(lease.responded));
        }
        self.forget_confirmed();
    }

    /// Whether this client has a lease and nothing to drop.
    pub fn is_up_to_date(&self, client: u64, now: Instant) -> bool {
        let lease = self.leases.get(&client).filter(|lease| lease.until > now);
        lease.is_some_and(|lease| pending_after(&self.pending, lease.dropped).next().is_none())
    }

    /// Give the client a lease, or extend the one that it has. Returns what the client must drop.
    ///
    /// `received` is the last entry that this node has received. A client without a lease is told to drop everything.
    /// After that, the node lets it cache an answer only if no received entry outdates the answer. So the entries up to
    /// `received` cannot concern its cache, and count as confirmed.
    pub fn extend(&mut self, client: u64, received: u64, until: Instant, now: Instant) -> Invalidation {
        self.remove_ended(now);
        let Some(lease) = self.leases.get_mut(&client) else {
            self.leases.insert(client, ClientLease::new(received, until, now));
            return drop_everything(received);
        };
        lease.until = lease.until.max(until);
        lease.sent = self.pending.back().map_or(0, |entry| entry.index).max(lease.dropped);
        // For its own write, a client drops only the written range. A response could name only the whole inode, which
        // would make the client drop all cached contents of the file.
        let of_others = pending_after(&self.pending, lease.dropped).filter(|entry| !lease.is_own(entry));
        let invalidation = drop_touched(of_others, lease.sent);
        lease.responded = now;
        if invalidation.objects.as_ref().is_none_or(|objects| !objects.is_empty()) {
            lease.invalidations = lease.invalidations.saturating_add(1);
        }
        invalidation
    }

    /// Forget the entries after `last`, which the log has removed. Other entries will get their indexes, and no client
    /// has heard of those.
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

pub(super) fn drop_everything(through: u64) -> Invalidation {
    Invalidation { through, objects: None }
}

fn drop_touched<'a>(entries: impl Iterator<Item = &'a Touched>, through: u64) -> Invalidation {
    let mut objects = Vec::new();
    for entry in entries {
        match &entry.objects {
            TouchedObjects::Listed(listed) => objects.extend_from_slice(listed),
            TouchedObjects::Anything => return drop_everything(through),
        }
        if objects.len() > OBJECTS_MAX {
            return drop_everything(through);
        }
    }
    Invalidation { through, objects: Some(objects) }
}

fn pending_after(pending: &VecDeque<Touched>, index: u64) -> impl Iterator<Item = &Touched> {
    pending.range(pending.partition_point(|entry| entry.index <= index)..)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// What is reported of a client so many milliseconds away, after it has confirmed so many changes.
    fn reported_delay(round_trip: u64, changes: u64) -> Option<u128> {
        let mut clients = Clients::default();
        let mut now = Instant::now();
        let until = now + Duration::from_secs(60);
        clients.extend(7, 0, until, now);
        for index in 1..=changes {
            now += Duration::from_millis(round_trip);
            clients.confirm_dropped(7, index - 1, now);
            clients.add(vec![Touched::anything(index)], now);
            clients.extend(7, index, until, now);
        }
        assert_eq!(clients.farthest(until), None, "the lease has ended");
        clients.farthest(now).map(|client| client.delay.as_millis())
    }

    #[test]
    fn only_a_far_client_that_keeps_delaying_changes_is_reported() {
        assert_eq!([reported_delay(80, 20), reported_delay(80, 2), reported_delay(5, 500)], [Some(80), None, None]);
    }
}
