//! The grants for names. Each records one reply that lets the kernel cache a name, and goes through these steps:
//!
//! 1. It is added before the reply is sent, without an expiry.
//! 2. It gets its expiry at the proof that the thread has processed the reply.
//! 3. It expires. It ends earlier if a program removes or renames the name through this mount: the kernel then drops or
//!    moves the cached name itself.
//!
//! Nothing here reads a clock, so that tests can simulate the time. Times are durations on the kernel's monotonic
//! clock.

use crate::callers::threads::Progress;
use keelfs_fs::{Ino, Location, Name};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64;

/// This only bounds the memory: a mount cannot answer this many lookups within one cache time.
const GRANTS_MAX: usize = 10_000;

#[derive(Clone)]
pub struct CachedName {
    pub at: Location,
    /// `None`: the kernel caches that the name does not exist.
    pub found: Option<Ino>,
}

/// The grants of one directory form one range of ids, as do those of one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GrantId {
    pub parent: Ino,
    name_hash: u64,
    /// Each lookup gets a grant of its own.
    number: u64,
}

#[derive(Clone, Copy)]
pub struct Requester {
    /// How much the thread had run while it waited for the reply.
    pub thread: Progress,
    /// Tells the requests of one thread apart.
    pub arrived: Instant,
}

struct Grant {
    name: CachedName,
    expiry: Expiry,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expiry {
    /// The reply may be unprocessed, so the cache time may not have begun.
    Unknown,
    At(Duration),
}

/// A reply that its thread may not have processed yet.
struct Reply {
    requester: Requester,
    /// Until the reply is sent, its thread sleeps. That sleep must not count as proof.
    is_sent: bool,
    effect: Effect,
}

/// What happens when a thread processes its reply.
enum Effect {
    /// The cache time of this name begins.
    Caches(GrantId),
    /// The reply to a change, after which the kernel removes or moves these names itself.
    Ends(Vec<GrantId>),
}

#[derive(Default)]
pub struct NameGrants {
    grants: BTreeMap<GrantId, Grant>,
    by_inode: BTreeSet<(Ino, GrantId)>,
    /// May still contain grants that have ended earlier.
    by_expiry: BTreeSet<(Duration, GrantId)>,
    doubted: BTreeSet<GrantId>,
    /// By thread id: the last reply to that thread, while it may be unprocessed.
    replies: HashMap<u32, Reply>,
    last_number: u64,
    /// The longest time for which the kernel uses a name after the reply was processed.
    lifetime: Duration,
}

impl GrantId {
    const MIN: GrantId = GrantId { parent: Ino(0), name_hash: 0, number: 0 };
    const MAX: GrantId = GrantId { parent: Ino(u64::MAX), name_hash: u64::MAX, number: u64::MAX };

    fn new(parent: Ino, name: &Name, number: u64) -> GrantId {
        GrantId { parent, name_hash: xxh3_64(name.as_bytes()), number }
    }

    fn all_in(parent: Ino) -> RangeInclusive<GrantId> {
        GrantId { parent, ..GrantId::MIN }..=GrantId { parent, ..GrantId::MAX }
    }
}

/// How grants begin and end.
impl NameGrants {
    pub fn new(lifetime: Duration) -> NameGrants {
        NameGrants { lifetime, ..NameGrants::default() }
    }

    /// `None`: there are too many grants.
    pub fn add(&mut self, name: CachedName, requester: Requester) -> Option<GrantId> {
        if self.grants.len() >= GRANTS_MAX {
            return None;
        }
        let id = self.insert(name);
        self.expect_reply(requester, Effect::Caches(id));
        Some(id)
    }

    /// Add a grant for the new name `to` of a rename, because the kernel keeps the remaining cache time when it renames
    /// a name. `None`: the old grant has ended, has no expiry yet, or is for a name that does not exist.
    pub fn copy(&mut self, id: GrantId, to: &Location) -> Option<GrantId> {
        let grant = self.grants.get(&id)?;
        let Expiry::At(expires) = grant.expiry else { return None };
        let copy = self.insert(CachedName { at: to.clone(), found: Some(grant.name.found?) });
        self.set_expiry(copy, expires);
        Some(copy)
    }

    pub fn end_with_reply(&mut self, ids: Vec<GrantId>, requester: Requester) {
        self.expect_reply(requester, Effect::Ends(ids));
    }

    pub fn remove(&mut self, id: GrantId) {
        if let Some(ino) = self.grants.remove(&id).and_then(|grant| grant.name.found) {
            self.by_inode.remove(&(ino, id));
        }
        self.doubted.remove(&id);
    }

    pub fn put_in_doubt(&mut self, ids: &[GrantId]) {
        self.doubted.extend(ids);
    }

    pub fn mark_sent(&mut self, tid: u32, arrived: Instant) {
        if let Some(reply) = self.replies.get_mut(&tid).filter(|reply| reply.requester.arrived == arrived) {
            reply.is_sent = true;
        }
    }

    /// The thread has processed the reply to this request. If it has sent a later request meanwhile, the effect is
    /// applied already.
    pub fn apply_reply(&mut self, requester: Requester, now: Duration) {
        let Requester { thread, arrived } = requester;
        if self.replies.get(&thread.tid).is_some_and(|reply| reply.requester.arrived == arrived) {
            self.apply_last_reply(thread.tid, now);
        }
    }

    /// Must be called for each new request, even if the last reply is not marked as sent yet.
    pub fn apply_last_reply(&mut self, tid: u32, now: Duration) {
        match self.replies.remove(&tid).map(|reply| reply.effect) {
            Some(Effect::Caches(id)) => self.set_expiry(id, now + self.lifetime),
            Some(Effect::Ends(ids)) => {
                for id in ids {
                    self.remove(id);
                }
            }
            None => {}
        }
    }

    /// `last_tick` is the time of the last tick of the kernel's timer, and not the present time.
    pub fn expire(&mut self, last_tick: Duration) {
        while let Some(&(_, id)) = self.by_expiry.first().filter(|(expires, _)| *expires <= last_tick) {
            self.by_expiry.pop_first();
            self.remove(id);
        }
    }

    fn insert(&mut self, name: CachedName) -> GrantId {
        self.last_number += 1;
        let id = GrantId::new(name.at.parent, &name.at.name, self.last_number);
        if let Some(ino) = name.found {
            self.by_inode.insert((ino, id));
        }
        self.grants.insert(id, Grant { name, expiry: Expiry::Unknown });
        id
    }

    /// This overwrites no earlier reply: [`NameGrants::apply_last_reply`] has removed that when the present request
    /// arrived.
    fn expect_reply(&mut self, requester: Requester, effect: Effect) {
        self.replies.insert(requester.thread.tid, Reply { requester, is_sent: false, effect });
    }

    fn set_expiry(&mut self, id: GrantId, expires: Duration) {
        if let Some(grant) = self.grants.get_mut(&id) {
            grant.expiry = Expiry::At(expires);
            self.by_expiry.insert((expires, id));
        }
    }
}

/// Queries.
impl NameGrants {
    /// `None`: the grant has ended.
    pub fn get(&self, id: GrantId) -> Option<&CachedName> {
        self.grants.get(&id).map(|grant| &grant.name)
    }

    pub fn is_unprocessed(&self, id: GrantId) -> bool {
        self.grants.get(&id).is_some_and(|grant| grant.expiry == Expiry::Unknown)
    }

    pub fn is_empty(&self) -> bool {
        self.grants.is_empty() && self.replies.is_empty()
    }

    pub fn all(&self) -> Vec<GrantId> {
        self.grants.keys().copied().collect()
    }

    pub fn in_directory(&self, parent: Ino) -> Vec<GrantId> {
        self.grants.range(GrantId::all_in(parent)).map(|(id, _)| *id).collect()
    }

    pub fn doubted_in(&self, parent: Ino) -> Vec<GrantId> {
        self.doubted.range(GrantId::all_in(parent)).copied().collect()
    }

    pub fn of_name(&self, parent: Ino, name: &Name) -> Vec<GrantId> {
        let same_hash = self.grants.range(GrantId::new(parent, name, 0)..=GrantId::new(parent, name, u64::MAX));
        same_hash.filter(|(_, grant)| grant.name.at.name == *name).map(|(id, _)| *id).collect()
    }

    pub fn of_inode(&self, ino: Ino) -> Vec<GrantId> {
        self.by_inode.range((ino, GrantId::MIN)..=(ino, GrantId::MAX)).map(|(_, id)| *id).collect()
    }

    pub fn elsewhere(&self, ino: Ino, at: &Location) -> Vec<GrantId> {
        let mut ids = self.of_inode(ino);
        ids.retain(|id| self.get(*id).is_some_and(|name| name.at != *at));
        ids
    }

    /// The threads whose reply about a wanted grant was sent, but may be unprocessed.
    pub fn awaiting_proof(&self, is_wanted: impl Fn(&GrantId) -> bool) -> Vec<Requester> {
        let is_about_wanted = |reply: &&Reply| match &reply.effect {
            Effect::Caches(id) => is_wanted(id),
            Effect::Ends(ids) => ids.iter().any(&is_wanted),
        };
        let sent = self.replies.values().filter(|reply| reply.is_sent);
        sent.filter(is_about_wanted).map(|reply| reply.requester).collect()
    }
}
