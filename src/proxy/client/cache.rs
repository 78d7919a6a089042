//! Answers that a client keeps while it has a lease of a node. (`raft::leases` has the rules.)
//!
//! An answer is valid as long as the lease lasts and nothing was touched on which it depends since it was *asked for*.
//! So an entry that overtakes an answer makes it outdated at once. Outdated answers are not searched for: they are
//! found when they are next used, or replaced when the memory is needed.
//!
//! The node does not tell the client about its own changes. What they touch is outdated from before they are sent until
//! after their replies ([`OwnChange`]). Their results are never kept. Of the [contents](super::contents) of a file, an
//! own write outdates only its range.

use super::ahead::ReadAhead;
use super::changes::{Changes, Touch};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::CLOCK_RATE_MARGIN;
use keelfs_base::uptime::Awake;
use keelfs_fs::syntax;
use keelfs_fs::{Answer, Attributes, DirectoryEntry, Ino, Object, Query, Refusal, Request, Sequence, SessionId};
use keelfs_protocol::{FileRange, Head, Invalidation, LeasedAnswer, Renewal};
use parking_lot::{RwLock, RwLockReadGuard};
use quick_cache::{OptionsBuilder, Weighter};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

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

/// Called before the client confirms that it has dropped what was touched; `None`: everything.
pub type OnDrop = Box<dyn Fn(Option<&[Object]>) + Send + Sync>;

/// Awaited between [`OnDrop`] and that confirmation. Meanwhile, other answers can be used.
pub type Delay = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

pub struct Cache {
    pub(super) lease: RwLock<Lease>,
    pub(super) entries: quick_cache::sync::Cache<Key, Arc<Cached>, Weight>,
    awake: Awake,
    on_drop: OnDrop,
    pub(crate) on_change_by_other: OnceLock<OnDrop>,
    pub(crate) delay: OnceLock<Delay>,
    /// An answer was asked for since the last call of [`Cache::was_used`].
    is_used: AtomicBool,
    pub(crate) wanted: Arc<Notify>,
    pub(crate) ahead: ReadAhead,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Key {
    Answer(Query),
    /// A file, and the number of one of its [pieces](super::contents).
    Piece(Ino, u64),
    Range(FileRange),
    /// The last range in this piece that was fetched alone.
    LastMiss(Ino, u64),
    /// What the last fetch has shown of this file.
    Head(Ino),
}

pub(super) struct Cached {
    pub(super) asked: u64,
    pub(super) dependencies: Arc<[Object]>,
    pub(super) value: Value,
}

pub(super) enum Value {
    Answer(Result<Answer, Refusal>),
    Bytes(Head, Bytes),
    Miss { end: u64, file_bytes: u64 },
    Head(Head),
}

/// The lease, and what was touched.
pub struct Lease {
    pub(super) node: Option<SocketAddr>,
    /// From and to.
    time: Option<(Instant, Instant)>,
    pub(super) changes: Changes,
    /// No own change has begun with this request or a later one.
    next_change: Option<(SessionId, Sequence)>,
    /// An own change may still be executed, and the node would not tell. Only a new lease helps.
    is_abandoned: bool,
}

/// A command of this client that is in flight. If it is dropped before [`OwnChange::settle`], the lease ends.
pub(crate) struct OwnChange<'a> {
    cache: &'a Cache,
    touches: Vec<Touch>,
    is_settled: bool,
}

#[derive(Clone)]
pub(super) struct Weight;

/// A question to the node that gave the lease. Its answer may be kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheFill {
    pub(crate) node: SocketAddr,
    pub(super) asked: u64,
}

/// While this exists, nothing is dropped.
pub struct CacheGuard<'a> {
    cache: &'a Cache,
    lease: RwLockReadGuard<'a, Lease>,
    /// The attributes of a borrowed inode, and how long its delegation remains usable.
    pub(crate) borrowed: Option<(Attributes, Duration)>,
}

/// An answer is valid for this time, unless one of these objects is touched before.
pub struct Validity {
    pub time: Duration,
    pub dependencies: Arc<[Object]>,
}

impl Weighter<Key, Arc<Cached>> for Weight {
    fn weight(&self, _: &Key, copy: &Arc<Cached>) -> u64 {
        let bytes = match &copy.value {
            Value::Answer(Ok(Answer::Bytes(bytes))) | Value::Bytes(_, bytes) => bytes.len(),
            Value::Answer(Ok(Answer::Directory { entries, .. })) => entries.len() * ENTRY_BYTES,
            Value::Answer(Ok(Answer::Snapshots(all))) => all.len() * 2 * ENTRY_BYTES,
            Value::Answer(_) | Value::Miss { .. } | Value::Head(_) => 0,
        };
        (ANSWER_BYTES + copy.dependencies.len() * OBJECT_BYTES + bytes) as u64
    }
}

impl Lease {
    fn is_valid(&self, awake: &Awake) -> bool {
        self.time.is_some_and(|(from, until)| Instant::now() < until && awake.since(from))
    }

    pub(super) fn is_current(&self, copy: &Cached) -> bool {
        self.changes.are_untouched(&copy.dependencies, copy.asked)
    }
}

impl OwnChange<'_> {
    /// The command was executed, or certainly will not be.
    pub(crate) fn settle(mut self) {
        if !self.touches.is_empty() {
            // Again, because the shadow of a delegation may have answered for these objects meanwhile.
            self.cache.report(&self.cache.lease.write(), &self.touches);
        }
        self.is_settled = true;
    }
}

impl Drop for OwnChange<'_> {
    fn drop(&mut self) {
        if self.touches.is_empty() {
            return;
        }
        let mut lease = self.cache.lease.write();
        lease.changes.end(&self.touches);
        // Without a lease, nothing else limits this.
        if lease.changes.is_full() {
            lease.changes.touch_all();
            (self.cache.on_drop)(None);
        }
        if !self.is_settled {
            lease.is_abandoned = true;
            self.cache.end_lease(&mut lease);
        }
    }
}

impl CacheGuard<'_> {
    /// Whether the kernel may keep these attributes as the answer to a query.
    pub fn validity(&self, query: &Query, attributes: &Attributes) -> Option<Validity> {
        let CacheGuard { cache, lease, borrowed } = self;
        let (_, until) = lease.time.filter(|_| lease.is_valid(&cache.awake))?;
        let time = until.saturating_duration_since(Instant::now()).checked_sub(KERNEL_MARGIN)?;
        if let Some((current, usable)) = borrowed {
            // Only this client can change the inode, and it reports each change and the return by the inode's number.
            let dependencies = Arc::new([Object::Inode(current.ino)]);
            return (current == attributes).then(|| Validity { time: time.min(*usable), dependencies });
        }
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
        let entries = quick_cache::sync::Cache::with_options(options, Weight, Default::default(), Default::default());
        let changes = Changes::new((bytes_max / BYTES_PER_TOUCHED) as usize);
        Cache {
            lease: RwLock::new(Lease { node: None, time: None, changes, next_change: None, is_abandoned: false }),
            entries,
            awake: Awake::new(),
            on_drop,
            on_change_by_other: OnceLock::new(),
            delay: OnceLock::new(),
            is_used: AtomicBool::new(false),
            wanted: Arc::default(),
            ahead: ReadAhead::new(bytes_max),
        }
    }

    pub(crate) fn resize(&self, bytes_max: u64) {
        self.entries.set_capacity(bytes_max);
    }

    // --- the lease

    /// Drop what was touched, then keep answers for longer. `sent`: when the request was sent that this answers.
    /// `is_new`: the lease begins with it. `false`: this lease cannot continue.
    pub(crate) fn apply_renewal(&self, node: SocketAddr, renewal: &Renewal, sent: Instant, is_new: bool) -> bool {
        let until = sent + Duration::from_micros(renewal.lease_us).mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let mut lease = self.lease.write();
        lease.is_abandoned &= !is_new;
        if lease.is_abandoned {
            return false;
        }
        let continues = !is_new && lease.node == Some(node) && lease.is_valid(&self.awake);
        let Invalidation { objects, .. } = &renewal.invalidation;
        let objects = objects.as_deref().filter(|_| continues && !lease.changes.is_full());
        match objects {
            Some(objects) => lease.changes.touch(objects),
            None if is_new && bugs::is_enabled(Bug::KeptFromEarlierLease) => {}
            None => lease.changes.touch_all(),
        }
        (lease.node, lease.time) = (Some(node), Some((sent, until)));
        if objects.is_none_or(|objects| !objects.is_empty()) {
            (self.on_drop)(objects);
            if let Some(on_change_by_other) = self.on_change_by_other.get() {
                on_change_by_other(objects);
            }
        }
        true
    }

    /// This request is about to be sent.
    pub(crate) fn begin_change(&self, request: &Request) -> OwnChange<'_> {
        let mut touches = Touch::of(&request.command);
        let mut lease = self.lease.write();
        lease.next_change = lease.next_change.max(Some((request.session, Sequence(request.sequence.0 + 1))));
        self.report(&lease, &touches);
        lease.changes.begin(&touches);
        if bugs::is_enabled(Bug::WriterNotInvalidated) {
            lease.changes.end(&std::mem::take(&mut touches));
        }
        OwnChange { cache: self, touches, is_settled: false }
    }

    /// A queued change is in flight until [`Cache::end_queued`].
    pub(crate) fn begin_queued(&self, touches: &[Touch]) {
        let mut lease = self.lease.write();
        self.report(&lease, touches);
        lease.changes.begin(touches);
    }

    pub(crate) fn end_queued(&self, touches: Vec<Touch>) {
        drop(OwnChange { cache: self, touches, is_settled: true });
    }

    /// The front end must drop what the shadow has answered about these inodes. `None`: everything.
    pub(crate) fn report_borrowed(&self, inodes: Option<Vec<Ino>>) {
        let objects: Option<Vec<Object>> = inodes.map(|inodes| inodes.into_iter().map(Object::Inode).collect());
        self.report_objects(&self.lease.write(), objects.as_deref());
    }

    /// Tell the front end of an own change.
    fn report(&self, lease: &Lease, touches: &[Touch]) {
        if !touches.is_empty() {
            let objects: Vec<Object> = touches.iter().map(Touch::object).collect();
            self.report_objects(lease, Some(&objects));
        }
    }

    /// The front end takes single objects to mean that it has missed no change. That is not so after the lease has run out.
    fn report_objects(&self, lease: &Lease, objects: Option<&[Object]>) {
        (self.on_drop)(objects.filter(|_| lease.is_valid(&self.awake)));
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
    pub(crate) fn begin_fill(&self) -> Option<CacheFill> {
        let lease = self.lease.read();
        match (lease.node, lease.is_valid(&self.awake)) {
            (Some(node), true) => Some(CacheFill { node, asked: lease.changes.now }),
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
    pub(super) fn valid_lease(&self) -> Option<RwLockReadGuard<'_, Lease>> {
        self.is_used.store(true, Ordering::Relaxed);
        Some(self.lease.read()).filter(|lease| lease.is_valid(&self.awake))
    }

    fn kept_answer(&self, lease: &Lease, query: &Query) -> Option<Result<Answer, Refusal>> {
        match &self.kept(lease, &Key::Answer(query.clone()))?.value {
            Value::Answer(answer) => Some(answer.clone()),
            _ => None,
        }
    }

    fn kept(&self, lease: &Lease, key: &Key) -> Option<Arc<Cached>> {
        self.entries.get(key).filter(|copy| lease.is_current(copy))
    }

    /// Keep an answer, if the node allows it.
    pub(crate) fn keep(&self, mut fill: CacheFill, query: &Query, leased: &LeasedAnswer) {
        let Some(dependencies) = &leased.dependencies else { return };
        if bugs::is_enabled(Bug::KeptOvertaken) {
            fill.asked = self.lease.read().changes.now;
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
        self.entries.insert(Key::Answer(query.clone()), Arc::new(cached));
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
        self.entries.insert(Key::Answer(Query::Attributes { ino }), found.clone());
        self.entries.insert(Key::Answer(query), found);
        // The list is in the order of the answer, and short unless that is a directory.
        if without_xattrs.contains(&ino) {
            self.entries.insert(Key::Answer(Query::ListXattrs { ino }), copy(Answer::Bytes(Bytes::new())));
        }
    }

    pub(crate) fn hold(&self) -> CacheGuard<'_> {
        CacheGuard { cache: self, lease: self.lease.read(), borrowed: None }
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
        cache.apply_renewal(NODE, &Renewal { invalidation, lease_us: 3_600_000_000 }, Instant::now(), is_new)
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
        assert!(renew(&cache, true) && is_kept(&cache, cache.begin_fill().unwrap()));
        let (first, second) = (change(&cache), change(&cache));
        assert_eq!(drops.try_iter().last(), Some(Some(vec![Object::Inode(Ino(2))])), "the kernel drops it too");
        assert!(cache.answer(&QUERY).is_none());
        first.settle();
        let during = cache.begin_fill().unwrap();
        assert!(!is_kept(&cache, during), "the second one is in flight");
        second.settle();
        assert!(!is_kept(&cache, during), "this answer may be from before the change");
        assert!(is_kept(&cache, cache.begin_fill().unwrap()));
    }

    #[test]
    fn a_lease_does_not_continue_after_a_change_with_an_unknown_outcome() {
        let cache = Cache::new(1 << 20, Box::new(|_| ()));
        assert!(renew(&cache, true));
        drop(change(&cache));
        assert!(!renew(&cache, false) && cache.begin_fill().is_none());
        assert!(renew(&cache, true) && is_kept(&cache, cache.begin_fill().unwrap()));
    }

    #[test]
    fn a_full_cache_stays_within_its_limit_and_keeps_new_answers() {
        const CAPACITY: u64 = 50_000;
        let cache = Cache::new(CAPACITY * ANSWER_BYTES as u64, Box::new(|_| ()));
        let value = Value::Answer(Err(Refusal::NoSuchXattr));
        let answer = Arc::new(Cached { asked: 0, dependencies: Arc::new([]), value });
        let keys = || (0..2 * CAPACITY).map(|number| Key::Answer(Query::ListXattrs { ino: Ino(number) }));
        keys().for_each(|key| cache.entries.insert(key, answer.clone()));
        assert!(cache.entries.len() as u64 <= CAPACITY);
        assert!(keys().rev().take(CAPACITY as usize / 8).all(|key| cache.entries.contains_key(&key)));
    }
}
