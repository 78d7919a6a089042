//! Answers that a client keeps while it has a lease of a node. (`raft::leases` has the rules.)
//!
//! An answer is valid as long as the lease lasts and nothing was touched on which it depends since it was *asked for*.
//! So an entry that overtakes an answer makes it outdated at once. Outdated answers are not searched for: they are
//! found when they are next used, or replaced when the memory is needed.
//!
//! The node does not tell the client about its own changes. What they touch is outdated from before they are sent until
//! after their replies ([`OwnChange`]). Their results are never kept.

use super::ahead::ReadAhead;
use crate::protocol::{FileRange, Head, LeasedAnswer, Renewal};
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::syntax;
use keelfs_fs::{Answer, Attributes, DirectoryEntry, Ino, Object, Query, Refusal, Request, Sequence, SessionId};
use keelfs_raft::{Awake, Invalidation};
use parking_lot::{RwLock, RwLockReadGuard};
use quick_cache::{OptionsBuilder, Weighter};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Files are kept in pieces of this size.
const PIECE_BYTES: u64 = 128 << 10;
/// For so many bytes of the cache, one object is remembered as touched. Beyond that, everything counts as touched.
const BYTES_PER_TOUCHED: u64 = 1024;
/// About how many bytes an entry of a listing needs, and an object on which an answer depends.
const ENTRY_BYTES: usize = size_of::<DirectoryEntry>() + 64;
const OBJECT_BYTES: usize = size_of::<Object>() + 32;
/// About how many bytes a kept answer needs beside its variable parts.
const ANSWER_BYTES: usize = 400;
/// The part of a full cache that is reserved for answers in frequent use. The rest must hold new answers until their
/// first use: `find` lists a whole directory before it looks at the first file.
const HOT_PART: f64 = 0.5;
/// The kernel rounds times up.
const KERNEL_MARGIN: Duration = Duration::from_millis(20);
/// The part of a lease that is not used, because two clocks may run at different rates.
const MARGIN: f64 = 0.1;

/// Called before the client confirms that it has dropped what was touched; `None`: everything.
pub type OnDrop = Box<dyn Fn(Option<&[Object]>) + Send + Sync>;

/// Awaited between [`OnDrop`] and that confirmation. Meanwhile, other answers can be used.
pub type Delay = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

pub struct Cache {
    lease: RwLock<Lease>,
    kept: quick_cache::sync::Cache<Key, Arc<Cached>, Weight>,
    touched_max: usize,
    awake: Awake,
    on_drop: OnDrop,
    pub(crate) delay: OnceLock<Delay>,
    /// An answer was asked for since the last call of [`Cache::was_used`].
    is_used: AtomicBool,
    pub(crate) wanted: Arc<Notify>,
    pub(crate) ahead: ReadAhead,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Key {
    Answer(Query),
    Piece(Ino, u64),
}

struct Cached {
    asked: u64,
    dependencies: Arc<[Object]>,
    value: Value,
}

enum Value {
    Answer(Result<Answer, Refusal>),
    Piece(Head, Bytes),
}

/// The lease, and what was touched. Time is counted in drops.
#[derive(Default)]
pub struct Lease {
    node: Option<SocketAddr>,
    /// From and to.
    time: Option<(Instant, Instant)>,
    now: u64,
    /// Answers that were asked for before are outdated.
    first: u64,
    touched: HashMap<Object, u64>,
    /// How many own changes in flight touch each object.
    changing: HashMap<Object, usize>,
    /// No own change has begun with this request or a later one.
    next_change: Option<(SessionId, Sequence)>,
    /// An own change may still be executed, and the node would not tell. Only a new lease helps.
    is_abandoned: bool,
}

/// A command of this client that is in flight. If it is dropped before [`OwnChange::settled`], the lease ends.
pub(crate) struct OwnChange<'a> {
    cache: &'a Cache,
    objects: Vec<Object>,
    is_settled: bool,
}

#[derive(Clone)]
struct Weight;

/// A question to the node that gave the lease. Its answer may be kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheFill {
    pub(crate) node: SocketAddr,
    asked: u64,
}

/// While this exists, nothing is dropped.
pub struct Held<'a> {
    cache: &'a Cache,
    lease: RwLockReadGuard<'a, Lease>,
}

/// An answer is valid for this time, unless one of these objects is touched before.
pub struct Validity {
    pub time: Duration,
    pub dependencies: Arc<[Object]>,
}

impl Weighter<Key, Arc<Cached>> for Weight {
    fn weight(&self, _: &Key, copy: &Arc<Cached>) -> u64 {
        let bytes = match &copy.value {
            Value::Answer(Ok(Answer::Bytes(bytes))) | Value::Piece(_, bytes) => bytes.len(),
            Value::Answer(Ok(Answer::Directory { entries, .. })) => entries.len() * ENTRY_BYTES,
            Value::Answer(Ok(Answer::Snapshots(all))) => all.len() * 2 * ENTRY_BYTES,
            Value::Answer(_) => 0,
        };
        (ANSWER_BYTES + copy.dependencies.len() * OBJECT_BYTES + bytes) as u64
    }
}

impl Lease {
    fn is_valid(&self, awake: &Awake) -> bool {
        self.time.is_some_and(|(from, until)| Instant::now() < until && awake.since(from))
    }

    fn is_current(&self, copy: &Cached) -> bool {
        let is_touched = |object| self.touched.get(object).is_some_and(|touched| *touched > copy.asked);
        let is_outdated = |object| is_touched(object) || self.changing.contains_key(object);
        copy.asked >= self.first && !copy.dependencies.iter().any(is_outdated)
    }

    fn touch(&mut self, objects: &[Object]) {
        self.now += 1;
        self.touched.extend(objects.iter().map(|object| (object.clone(), self.now)));
    }

    fn touch_all(&mut self) {
        self.now += 1;
        self.touched.clear();
        self.first = self.now;
    }
}

impl OwnChange<'_> {
    /// The command was executed, or certainly will not be.
    pub(crate) fn settled(mut self) {
        if !self.objects.is_empty() {
            // Again, because the shadow of a delegation may have answered for these objects meanwhile.
            let _lease = self.cache.lease.write();
            (self.cache.on_drop)(Some(&self.objects));
        }
        self.is_settled = true;
    }
}

impl Drop for OwnChange<'_> {
    fn drop(&mut self) {
        if self.objects.is_empty() {
            return;
        }
        let mut lease = self.cache.lease.write();
        for object in &self.objects {
            if let Entry::Occupied(mut changes) = lease.changing.entry(object.clone()) {
                *changes.get_mut() -= 1;
                if *changes.get() == 0 {
                    changes.remove();
                }
            }
        }
        // Without a lease, nothing else limits this.
        if lease.touched.len() < self.cache.touched_max {
            lease.touch(&self.objects);
        } else {
            lease.touch_all();
            (self.cache.on_drop)(None);
        }
        if !self.is_settled {
            lease.is_abandoned = true;
            self.cache.end_lease(&mut lease);
        }
    }
}

impl Held<'_> {
    /// Whether the kernel may keep these attributes as the answer to a query.
    pub fn validity(&self, query: &Query, attributes: &Attributes) -> Option<Validity> {
        let Held { cache, lease } = self;
        let (_, until) = lease.time.filter(|_| lease.is_valid(&cache.awake))?;
        let time = until.saturating_duration_since(Instant::now()).checked_sub(KERNEL_MARGIN)?;
        let kept = cache.kept(lease, &Key::Answer(query.clone()))?;
        matches!(&kept.value, Value::Answer(Ok(Answer::Attributes(found))) if found == attributes)
            .then(|| Validity { time, dependencies: kept.dependencies.clone() })
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        // Its task ends.
        self.wanted.notify_one();
    }
}

impl Cache {
    pub(crate) fn new(bytes_max: u64, on_drop: OnDrop) -> Cache {
        let options = OptionsBuilder::new()
            .weight_capacity(bytes_max)
            .estimated_items_capacity(bytes_max as usize / (2 * ANSWER_BYTES))
            .hot_allocation(HOT_PART)
            .build()
            .expect("both capacities are set");
        let kept = quick_cache::sync::Cache::with_options(options, Weight, Default::default(), Default::default());
        let (lease, awake, wanted) = (RwLock::default(), Awake::new(), Arc::default());
        let touched_max = (bytes_max / BYTES_PER_TOUCHED) as usize;
        Cache {
            lease,
            kept,
            touched_max,
            awake,
            on_drop,
            delay: OnceLock::new(),
            is_used: AtomicBool::new(false),
            wanted,
            ahead: ReadAhead::new(bytes_max),
        }
    }

    // --- the lease

    /// Drop what was touched, then keep answers for longer. `sent`: when the request was sent that this answers.
    /// `is_new`: the lease begins with it. `false`: this lease cannot continue.
    pub(crate) fn take(&self, node: SocketAddr, renewal: &Renewal, sent: Instant, is_new: bool) -> bool {
        let until = sent + Duration::from_micros(renewal.lease_us).mul_f64(1.0 - MARGIN);
        let mut lease = self.lease.write();
        lease.is_abandoned &= !is_new;
        if lease.is_abandoned {
            return false;
        }
        let continues = !is_new && lease.node == Some(node) && lease.is_valid(&self.awake);
        let Invalidation { objects, .. } = &renewal.invalidation;
        let objects = objects.as_deref().filter(|_| continues && lease.touched.len() < self.touched_max);
        match objects {
            Some(objects) => lease.touch(objects),
            None if is_new && bugs::is_enabled(Bug::KeptFromEarlierLease) => {}
            None => lease.touch_all(),
        }
        (lease.node, lease.time) = (Some(node), Some((sent, until)));
        if objects.is_none_or(|objects| !objects.is_empty()) {
            (self.on_drop)(objects);
        }
        true
    }

    /// This request is about to be sent.
    pub(crate) fn begin_change(&self, request: &Request) -> OwnChange<'_> {
        let (mut objects, mut lease) = (request.command.touched().unwrap_or_default(), self.lease.write());
        lease.next_change = lease.next_change.max(Some((request.session, Sequence(request.sequence.0 + 1))));
        if !objects.is_empty() {
            (self.on_drop)(Some(&objects));
        }
        if bugs::is_enabled(Bug::WriterNotInvalidated) {
            lease.touch(&std::mem::take(&mut objects));
        }
        objects.iter().for_each(|object| *lease.changing.entry(object.clone()).or_default() += 1);
        OwnChange { cache: self, objects, is_settled: false }
    }

    /// A queued change touches these objects, until [`Cache::end_queued`].
    pub(crate) fn begin_queued(&self, objects: &[Object]) {
        let mut lease = self.lease.write();
        (self.on_drop)(Some(objects));
        objects.iter().for_each(|object| *lease.changing.entry(object.clone()).or_default() += 1);
    }

    pub(crate) fn end_queued(&self, objects: Vec<Object>) {
        drop(OwnChange { cache: self, objects, is_settled: true });
    }

    /// The first request of the newest session that has not begun yet.
    pub(super) fn next_change(&self) -> Option<(SessionId, Sequence)> {
        self.lease.read().next_change
    }

    /// The lease has ended.
    pub(crate) fn end(&self) {
        self.end_lease(&mut self.lease.write());
    }

    fn end_lease(&self, lease: &mut Lease) {
        if lease.time.take().is_some() {
            (self.on_drop)(None);
        }
    }

    /// Whether an answer was asked for since the last call.
    pub(super) fn was_used(&self) -> bool {
        self.is_used.swap(false, Ordering::Relaxed)
    }

    // --- questions

    /// Begin a question whose answer may be kept. `None`: there is no lease.
    pub(crate) fn ask(&self) -> Option<CacheFill> {
        let lease = self.lease.read();
        match (lease.node, lease.is_valid(&self.awake)) {
            (Some(node), true) => Some(CacheFill { node, asked: lease.now }),
            _ => {
                self.wanted.notify_one();
                None
            }
        }
    }

    /// A kept answer that is still valid.
    pub(crate) fn answer(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        let lease = self.valid_lease()?;
        if let Some(answer) = self.kept_answer(&lease, query) {
            return Some(answer);
        }
        match query {
            Query::Xattr { ino, name } if syntax::virtual_name(name).is_none() => {
                let names = self.kept_answer(&lease, &Query::ListXattrs { ino: *ino })?;
                (names == Ok(Answer::Bytes(Bytes::new()))).then_some(Err(Refusal::NoSuchXattr))
            }
            _ => None,
        }
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.valid_lease().is_some()
    }

    /// The lease, if answers may be used now.
    fn valid_lease(&self) -> Option<RwLockReadGuard<'_, Lease>> {
        self.is_used.store(true, Ordering::Relaxed);
        Some(self.lease.read()).filter(|lease| lease.is_valid(&self.awake))
    }

    fn kept_answer(&self, lease: &Lease, query: &Query) -> Option<Result<Answer, Refusal>> {
        match &self.kept(lease, &Key::Answer(query.clone()))?.value {
            Value::Answer(answer) => Some(answer.clone()),
            Value::Piece(..) => None,
        }
    }

    fn kept(&self, lease: &Lease, key: &Key) -> Option<Arc<Cached>> {
        self.kept.get(key).filter(|copy| lease.is_current(copy))
    }

    /// Keep an answer, if the node allows it.
    pub(crate) fn keep(&self, mut fill: CacheFill, query: &Query, leased: &LeasedAnswer) {
        let Some(dependencies) = &leased.dependencies else { return };
        if bugs::is_enabled(Bug::KeptOvertaken) {
            fill.asked = self.lease.read().now;
        }
        let dependencies = Arc::<[Object]>::from(&dependencies[..]);
        match (&leased.answer, query) {
            (Ok(Answer::Attributes(attributes)), Query::Lookup { .. } | Query::Attributes { .. }) => {
                return self.keep_attributes(fill, query.clone(), *attributes, &dependencies, &leased.without_xattrs);
            }
            (Ok(Answer::Directory { entries, .. }), Query::ReadDirectory { ino, .. }) => {
                entries.iter().for_each(|entry| self.keep_entry(fill, *ino, entry, &leased.without_xattrs));
            }
            _ => {}
        }
        let cached = Cached { asked: fill.asked, dependencies, value: Value::Answer(leased.answer.clone()) };
        self.kept.insert(Key::Answer(query.clone()), Arc::new(cached));
    }

    fn keep_entry(&self, fill: CacheFill, parent: Ino, entry: &DirectoryEntry, without_xattrs: &[Ino]) {
        let Some(dependencies) = entry.attributes.dependencies_at(parent, &entry.name) else { return };
        let lookup = Query::Lookup { parent, name: entry.name.clone() };
        self.keep_attributes(fill, lookup, entry.attributes, &Arc::from(dependencies), without_xattrs);
    }

    /// Keep attributes for this query and for the inode, and that it has no extended attributes.
    fn keep_attributes(
        &self,
        CacheFill { asked, .. }: CacheFill,
        query: Query,
        attributes: Attributes,
        dependencies: &Arc<[Object]>,
        without_xattrs: &[Ino],
    ) {
        let copy =
            |value| Arc::new(Cached { asked, dependencies: dependencies.clone(), value: Value::Answer(Ok(value)) });
        let (ino, found) = (attributes.ino, copy(Answer::Attributes(attributes)));
        self.kept.insert(Key::Answer(Query::Attributes { ino }), found.clone());
        self.kept.insert(Key::Answer(query), found);
        // The list is in the order of the answer, and short unless that is a directory.
        if without_xattrs.contains(&ino) {
            self.kept.insert(Key::Answer(Query::ListXattrs { ino }), copy(Answer::Bytes(Bytes::new())));
        }
    }

    pub(crate) fn hold(&self) -> Held<'_> {
        Held { cache: self, lease: self.lease.read() }
    }

    // --- contents

    /// The range that is read for this one: whole pieces.
    pub(crate) fn whole_pieces(FileRange { ino, offset, length }: FileRange) -> FileRange {
        let from = offset / PIECE_BYTES * PIECE_BYTES;
        let to = offset.saturating_add(length.into()).next_multiple_of(PIECE_BYTES);
        FileRange { ino, offset: from, length: (to - from).min(u32::MAX.into()) as u32 }
    }

    /// Bytes of a file, if all of them are kept. They are of one version: all are valid at the same time.
    pub(crate) fn read(&self, FileRange { ino, offset, length }: FileRange) -> Option<(Head, Bytes)> {
        let lease = self.valid_lease()?;
        let piece = |number| match &self.kept(&lease, &Key::Piece(ino, number))?.value {
            Value::Piece(head, bytes) => Some((*head, bytes.clone())),
            Value::Answer(_) => None,
        };
        let part = |number: u64, bytes: &Bytes, end: u64| {
            let at = |offset: u64| (offset.saturating_sub(number * PIECE_BYTES) as usize).min(bytes.len());
            bytes.slice(at(offset)..at(end))
        };
        let first = offset / PIECE_BYTES;
        let (head, bytes) = piece(first)?;
        let end = offset.saturating_add(length.into()).min(head.size).max(offset);
        if end <= (first + 1) * PIECE_BYTES {
            return Some((head, part(first, &bytes, end)));
        }
        let mut all = BytesMut::with_capacity((end - offset) as usize);
        all.extend_from_slice(&part(first, &bytes, end));
        for number in first + 1..end.div_ceil(PIECE_BYTES) {
            let (other, bytes) = piece(number)?;
            if other != head {
                return None;
            }
            all.extend_from_slice(&part(number, &bytes, end));
        }
        Some((head, all.freeze()))
    }

    /// Whether the byte of a file at this offset is kept.
    pub(crate) fn has_piece(&self, ino: Ino, offset: u64) -> bool {
        self.kept(&self.lease.read(), &Key::Piece(ino, offset / PIECE_BYTES)).is_some()
    }

    /// Keep bytes that begin at a multiple of [`PIECE_BYTES`].
    pub(crate) fn keep_bytes(
        &self,
        fill: CacheFill,
        FileRange { ino, offset, .. }: FileRange,
        head: Head,
        bytes: &Bytes,
        dependencies: &[Object],
    ) {
        let dependencies = Arc::<[Object]>::from(dependencies);
        let end = offset + bytes.len() as u64;
        for number in offset / PIECE_BYTES..end.div_ceil(PIECE_BYTES).max(offset / PIECE_BYTES + 1) {
            let from = number * PIECE_BYTES;
            let to = (from + PIECE_BYTES).min(end);
            // Only whole pieces, and the end of the file.
            if to < head.size && to < from + PIECE_BYTES {
                return;
            }
            // A slice would keep the whole response in memory after the other pieces are evicted.
            let piece = Bytes::copy_from_slice(&bytes[(from - offset) as usize..(to - offset) as usize]);
            let value = Value::Piece(head, piece);
            let copy = Cached { asked: fill.asked, dependencies: dependencies.clone(), value };
            self.kept.insert(Key::Piece(ino, number), Arc::new(copy));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::{Command, ExpiryChange};

    const NODE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);
    const QUERY: Query = Query::ListXattrs { ino: Ino(2) };

    fn renew(cache: &Cache, is_new: bool) -> bool {
        let invalidation = Invalidation { through: 0, objects: (!is_new).then(Vec::new) };
        cache.take(NODE, &Renewal { invalidation, lease_us: 3_600_000_000 }, Instant::now(), is_new)
    }

    /// Whether the answer to this question is used.
    fn is_kept(cache: &Cache, fill: CacheFill) -> bool {
        let (answer, dependencies) = (Ok(Answer::Bytes(Bytes::new())), Some(vec![Object::Inode(Ino(2))]));
        cache.keep(fill, &QUERY, &LeasedAnswer { answer, dependencies, without_xattrs: Vec::new() });
        cache.answer(&QUERY).is_some()
    }

    fn change(cache: &Cache) -> OwnChange<'_> {
        cache.begin_change(&Request::sessionless(Command::SetExpiry { ino: Ino(2), expiry: ExpiryChange::Keep }))
    }

    #[test]
    fn nothing_that_an_own_change_touches_is_kept_until_its_reply() {
        let (dropped, drops) = std::sync::mpsc::channel();
        let cache = Cache::new(1 << 20, Box::new(move |objects| drop(dropped.send(objects.map(<[_]>::to_vec)))));
        assert!(renew(&cache, true) && is_kept(&cache, cache.ask().unwrap()));
        let (first, second) = (change(&cache), change(&cache));
        assert_eq!(drops.try_iter().last(), Some(Some(vec![Object::Inode(Ino(2))])), "the kernel drops it too");
        assert!(cache.answer(&QUERY).is_none());
        first.settled();
        let during = cache.ask().unwrap();
        assert!(!is_kept(&cache, during), "the second one is in flight");
        second.settled();
        assert!(!is_kept(&cache, during), "this answer may be from before the change");
        assert!(is_kept(&cache, cache.ask().unwrap()));
    }

    #[test]
    fn a_lease_does_not_continue_after_a_change_with_an_unknown_outcome() {
        let cache = Cache::new(1 << 20, Box::new(|_| ()));
        assert!(renew(&cache, true));
        drop(change(&cache));
        assert!(!renew(&cache, false) && cache.ask().is_none());
        assert!(renew(&cache, true) && is_kept(&cache, cache.ask().unwrap()));
    }

    #[test]
    fn a_full_cache_stays_within_its_limit_and_keeps_new_answers() {
        const CAPACITY: u64 = 50_000;
        let cache = Cache::new(CAPACITY * ANSWER_BYTES as u64, Box::new(|_| ()));
        let value = Value::Answer(Err(Refusal::NoSuchXattr));
        let answer = Arc::new(Cached { asked: 0, dependencies: Arc::new([]), value });
        let keys = || (0..2 * CAPACITY).map(|number| Key::Answer(Query::ListXattrs { ino: Ino(number) }));
        keys().for_each(|key| cache.kept.insert(key, answer.clone()));
        assert!(cache.kept.len() as u64 <= CAPACITY);
        assert!(keys().rev().take(CAPACITY as usize / 8).all(|key| cache.kept.contains_key(&key)));
    }
}
