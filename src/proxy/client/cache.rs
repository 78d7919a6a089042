//! The answers that a client caches while it has a lease of a node. (`raft::leases` has the rules of leases.)
//!
//! Each answer comes with its *dependencies*: the inodes and names whose change would outdate it. The answer is valid
//! as long as the lease lasts, and no dependency was touched since the answer was *requested*. For example, the client
//! asks for the attributes of inode 5. Before the response arrives, the node sends an invalidation of inode 5. The
//! response is cached, but never used, because the invalidation is later than the request.
//!
//! An invalidation only records [when objects were touched](super::changes), and does not search the cache. An outdated
//! answer is recognized when it is next looked up, or is evicted when its memory is needed. The times of requests and
//! touches come from a *logical clock*, a counter that rises with each invalidation.
//!
//! The node sends no invalidations for the client's *own changes*, the commands that the client has sent itself. So
//! what such a command touches counts as outdated from before it is sent until after its reply ([`OwnChange`]), and the
//! reply is never cached. Of the [contents](super::contents) of a file, an own write outdates only its range.
//!
//! The *front end*, such as a mount, may pass answers on to the kernel, which caches them too. So the cache reports
//! each invalidation to the front end ([`OnDrop`]). With write-behind, the front end also gets answers that bypass this
//! cache: they come from the *shadow*, the client's in-memory copy of the inodes that it has *borrowed* from the
//! cluster. The cache reports the changes of those inodes too.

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
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The record of touched objects may hold one object for every so many bytes of the cache. When the record is full, it
/// is emptied, and everything counts as touched.
const BYTES_PER_TOUCHED: u64 = 1024;
/// About how many bytes an entry of a listing needs.
const ENTRY_BYTES: usize = size_of::<DirectoryEntry>() + 64;
/// About how many bytes a dependency needs.
const OBJECT_BYTES: usize = size_of::<Object>() + 32;
/// About how many bytes a cached answer needs beside its variable parts.
const ANSWER_BYTES: usize = 400;
/// The part of a full cache that is reserved for answers in frequent use. The rest must hold new answers until their
/// first use: `find` lists a whole directory before it looks at the first file.
const HOT_PART: f64 = 0.5;
/// The kernel rounds timeouts up. So it may keep an answer only until this long before the end of the lease.
const KERNEL_MARGIN: Duration = Duration::from_millis(20);

/// Tells the front end which objects were touched; `None`: everything. It is called before the client confirms the
/// invalidation to its node.
pub type OnDrop = Box<dyn Fn(Option<&[Object]>) + Send + Sync>;

/// Returns a future that the client awaits after [`OnDrop`], and before it confirms the invalidation. Meanwhile, other
/// answers can be used.
pub type Delay = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The cached answers and contents of one proxy, and the lease under which they are valid.
pub struct Cache {
    pub(super) lease: RwLock<Lease>,
    /// The cached values, including outdated ones.
    pub(super) entries: quick_cache::sync::Cache<Key, Arc<Cached>, Weight>,
    /// Tells whether the machine has slept, which ends the lease.
    awake: Awake,
    on_drop: OnDrop,
    /// Called after `on_drop`, but only for the invalidations that the node sends, and not for own changes.
    pub(crate) on_change_by_other: OnceLock<OnDrop>,
    pub(crate) delay: OnceLock<Delay>,
    /// Somebody has looked into the cache since the last call of [`Cache::take_is_used`].
    is_used: AtomicBool,
    /// Wakes the [task that gets a lease](super::lease).
    pub(crate) lease_wanted: Arc<Notify>,
    pub(crate) ahead: ReadAhead,
}

/// What a cached value is about. All keys but `Answer` are for the [contents](super::contents) of files, which are
/// cached in numbered *pieces* of a fixed size, or as single ranges.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Key {
    /// The [`Value::Answer`] to this query.
    Answer(Query),
    /// The [`Value::Bytes`] of the piece of a file with this number.
    Piece(Ino, u64),
    /// The [`Value::Bytes`] of exactly this range.
    Range(FileRange),
    /// The last read that has fetched only a part of this piece ([`Value::Miss`]). A second such read may show that the
    /// whole piece is worth fetching.
    LastMiss(Ino, u64),
    /// The version and the size that the last fetch from this file has returned ([`Value::Head`]).
    Head(Ino),
}

/// A cached value, with what decides whether it is still valid.
pub(super) struct Cached {
    /// When the value was requested, by the logical clock.
    pub(super) requested_at: u64,
    pub(super) dependencies: Arc<[Object]>,
    pub(super) value: Value,
}

/// The value for a [`Key`].
pub(super) enum Value {
    Answer(Result<Answer, Refusal>),
    Bytes(Head, Bytes),
    /// The offset at which the fetched range ended, and the size of the file then.
    Miss {
        end: u64,
        file_bytes: u64,
    },
    Head(Head),
}

/// The client's lease, and what was touched.
pub struct Lease {
    /// The node that has given the lease.
    pub(super) node: Option<SocketAddr>,
    /// From when the last renewal was requested until the lease runs out. `None`: the lease was ended.
    period: Option<Range<Instant>>,
    pub(super) changes: Changes,
    /// The client's newest session, and the first sequence number in it that no own change has used yet.
    next_sequence: Option<(SessionId, Sequence)>,
    /// The outcome of an own change is unknown. That change may still be executed, and the node would send no
    /// invalidation for it. So this lease must not be renewed.
    is_abandoned: bool,
}

/// A command of this client that is in flight. If it is dropped before [`OwnChange::settle`], the lease ends.
pub(crate) struct OwnChange<'a> {
    cache: &'a Cache,
    touches: Vec<Touch>,
    is_settled: bool,
}

/// Estimates the bytes of a cached value, for eviction.
#[derive(Clone)]
pub(super) struct Weight;

/// The start of a request whose answer may be cached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheFill {
    /// The node of the lease, to which the request must go.
    pub(crate) node: SocketAddr,
    /// When the request began, by the logical clock.
    pub(super) requested_at: u64,
}

/// Blocks invalidations while it exists, so that a front end can pass an answer on to the kernel before it is
/// invalidated.
pub struct CacheGuard<'a> {
    cache: &'a Cache,
    lease: RwLockReadGuard<'a, Lease>,
    /// Set if the answer is about a borrowed inode: its attributes, and how long its delegation remains usable.
    pub(crate) borrowed: Option<(Attributes, Duration)>,
}

/// How long the kernel may cache an answer: for `time`, unless one of the `dependencies` is touched before.
pub struct Validity {
    pub time: Duration,
    pub dependencies: Arc<[Object]>,
}

impl Weighter<Key, Arc<Cached>> for Weight {
    fn weight(&self, _: &Key, cached: &Arc<Cached>) -> u64 {
        let bytes = match &cached.value {
            Value::Answer(Ok(Answer::Bytes(bytes))) | Value::Bytes(_, bytes) => bytes.len(),
            Value::Answer(Ok(Answer::Directory { entries, .. })) => entries.len() * ENTRY_BYTES,
            // A snapshot counts as two entries of a listing. It has the attributes of a directory, and up to two names.
            Value::Answer(Ok(Answer::Snapshots(all))) => all.len() * 2 * ENTRY_BYTES,
            Value::Answer(_) | Value::Miss { .. } | Value::Head(_) => 0,
        };
        (ANSWER_BYTES + cached.dependencies.len() * OBJECT_BYTES + bytes) as u64
    }
}

impl Lease {
    /// Whether the lease lasts. The monotonic clock stands still while the machine sleeps, so a sleep ends the lease.
    fn is_valid(&self, awake: &Awake) -> bool {
        self.period.as_ref().is_some_and(|period| Instant::now() < period.end && awake.since(period.start))
    }

    /// Whether no dependency of this value was touched since the value was requested.
    pub(super) fn is_current(&self, cached: &Cached) -> bool {
        self.changes.are_untouched(&cached.dependencies, cached.requested_at)
    }
}

impl OwnChange<'_> {
    /// End the change, whose command was executed, or certainly will not be. The rest happens in `drop`.
    pub(crate) fn settle(mut self) {
        if !self.touches.is_empty() {
            // `begin_change` has told the front end already, and the cache has given no answers about these objects
            // since. But the shadow may have answered meanwhile, without the effect of this command, which was sent
            // directly to the cluster. So tell the front end again. Locking the lease for writing waits for each
            // `CacheGuard`, under which such an answer may be on its way to the kernel.
            self.cache.report_own_change(&self.cache.lease.write(), &self.touches);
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
        // The record of touched objects must stay bounded. Renewals empty a full record, but a client without a lease
        // gets no renewals. So the record is emptied here too.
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
    /// How long the kernel may cache these attributes as the answer to a query. `None`: not at all, because they are
    /// outdated or the lease is about to end.
    pub fn validity(&self, query: &Query, attributes: &Attributes) -> Option<Validity> {
        let CacheGuard { cache, lease, borrowed } = self;
        if !lease.is_valid(&cache.awake) {
            return None;
        }
        let lease_left = lease.period.as_ref()?.end.saturating_duration_since(Instant::now());
        let time = lease_left.checked_sub(KERNEL_MARGIN)?;

        if let Some((current, usable_time)) = borrowed {
            // Only this client can change a borrowed inode. The front end gets an invalidation of the inode itself at
            // each change, and before the client gives the inode back. So the inode is the only dependency.
            let dependencies = Arc::new([Object::Inode(current.ino)]);
            return (current == attributes).then(|| Validity { time: time.min(*usable_time), dependencies });
        }

        // The attributes are still current if the cache would give the same answer now.
        let cached = cache.current_entry(lease, &Key::Answer(query.clone()))?;
        let is_same = matches!(&cached.value, Value::Answer(Ok(Answer::Attributes(found))) if found == attributes);
        is_same.then(|| Validity { time, dependencies: cached.dependencies.clone() })
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        // Wake the task of the lease, which then finds the cache gone, and ends.
        self.lease_wanted.notify_one();
    }
}

impl Cache {
    pub(crate) fn new(bytes_max: u64, on_drop: OnDrop) -> Cache {
        // The estimate of the number of values assumes that an average value is twice as large as the smallest.
        let options = OptionsBuilder::new()
            .weight_capacity(bytes_max)
            .estimated_items_capacity(bytes_max as usize / (2 * ANSWER_BYTES))
            .hot_allocation(HOT_PART)
            .build()
            .expect("both capacities are set");
        let entries = quick_cache::sync::Cache::with_options(options, Weight, Default::default(), Default::default());
        let changes = Changes::new((bytes_max / BYTES_PER_TOUCHED) as usize);
        Cache {
            lease: RwLock::new(Lease { node: None, period: None, changes, next_sequence: None, is_abandoned: false }),
            entries,
            awake: Awake::new(),
            on_drop,
            on_change_by_other: OnceLock::new(),
            delay: OnceLock::new(),
            is_used: AtomicBool::new(false),
            lease_wanted: Arc::default(),
            ahead: ReadAhead::new(bytes_max),
        }
    }

    pub(crate) fn resize(&self, bytes_max: u64) {
        self.entries.set_capacity(bytes_max);
    }

    // --- the lease

    /// Apply the invalidation in a renewal, and extend the lease. Returns `false` if this lease must not continue.
    ///
    /// `sent` is when the request for this renewal was sent. `is_new`: this is the first renewal of a lease.
    pub(crate) fn apply_renewal(&self, node: SocketAddr, renewal: &Renewal, sent: Instant, is_new: bool) -> bool {
        // The lease ends early here, in case this machine's clock runs slower than the node's.
        let until = sent + Duration::from_micros(renewal.lease_us).mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let mut lease = self.lease.write();
        // Only the lease in which an own change had an unknown outcome is abandoned. A new lease begins without that
        // mark, and outdates all earlier answers (see below).
        if is_new {
            lease.is_abandoned = false;
        }
        if lease.is_abandoned {
            return false;
        }

        // `objects` is what was touched, and `None` means everything. Everything also counts as touched after a gap in
        // the lease, because the client may have missed invalidations, and when the record of touched objects is full.
        let is_unbroken = !is_new && lease.node == Some(node) && lease.is_valid(&self.awake);
        let Invalidation { objects, .. } = &renewal.invalidation;
        let objects = if is_unbroken && !lease.changes.is_full() { objects.as_deref() } else { None };
        match objects {
            Some(objects) => lease.changes.touch(objects),
            // A deliberate bug that the tests must find: answers from an earlier lease stay in use.
            None if is_new && bugs::is_enabled(Bug::KeptFromEarlierLease) => {}
            None => lease.changes.touch_all(),
        }
        lease.node = Some(node);
        lease.period = Some(sent..until);

        let has_touched_something = objects.is_none_or(|objects| !objects.is_empty());
        if has_touched_something {
            (self.on_drop)(objects);
            if let Some(on_change_by_other) = self.on_change_by_other.get() {
                on_change_by_other(objects);
            }
        }
        true
    }

    /// Outdate what an own command touches, until the returned [`OwnChange`] is settled or dropped. Call this before
    /// sending the request.
    pub(crate) fn begin_change(&self, request: &Request) -> OwnChange<'_> {
        let mut touches = Touch::of(&request.command);
        let mut lease = self.lease.write();
        let following = (request.session, Sequence(request.sequence.0 + 1));
        // Concurrent commands can get here in any order. A later session has a higher id, so the greater pair is newer.
        lease.next_sequence = lease.next_sequence.max(Some(following));
        self.report_own_change(&lease, &touches);
        lease.changes.begin(&touches);
        // A deliberate bug that the tests must find: answers may be cached again while the command is in flight.
        if bugs::is_enabled(Bug::WriterNotInvalidated) {
            lease.changes.end(&std::mem::take(&mut touches));
        }
        OwnChange { cache: self, touches, is_settled: false }
    }

    /// Outdate what a queued change of write-behind touches. It counts as in flight until [`Cache::end_queued`].
    pub(crate) fn begin_queued(&self, touches: &[Touch]) {
        let mut lease = self.lease.write();
        self.report_own_change(&lease, touches);
        lease.changes.begin(touches);
    }

    /// End queued changes, which the cluster has confirmed, or which were given up.
    pub(crate) fn end_queued(&self, touches: Vec<Touch>) {
        // They end like any other own change, by the `drop` of an `OwnChange`.
        drop(OwnChange { cache: self, touches, is_settled: true });
    }

    /// Tell the front end to drop what the shadow has answered about these inodes. `None`: everything.
    pub(crate) fn invalidate_shadow_answers(&self, inodes: Option<Vec<Ino>>) {
        let objects: Option<Vec<Object>> = inodes.map(|inodes| inodes.into_iter().map(Object::Inode).collect());
        self.report_objects(&self.lease.write(), objects.as_deref());
    }

    /// Tell the front end of an own change.
    fn report_own_change(&self, lease: &Lease, touches: &[Touch]) {
        if !touches.is_empty() {
            let objects: Vec<Object> = touches.iter().map(Touch::object).collect();
            self.report_objects(lease, Some(&objects));
        }
    }

    /// Call `on_drop`. A list of objects promises the front end that the lease still lasts, and so that nothing else
    /// has changed. Without a lease, the changes of other clients go unreported, so this passes `None`: everything.
    fn report_objects(&self, lease: &Lease, objects: Option<&[Object]>) {
        let objects = if lease.is_valid(&self.awake) { objects } else { None };
        (self.on_drop)(objects);
    }

    /// The client's newest session, and the first sequence number that it has not used yet. The client tells the node
    /// to send no invalidations for the commands from that number on, because [`Cache::begin_change`] covers them.
    pub(super) fn next_sequence(&self) -> Option<(SessionId, Sequence)> {
        self.lease.read().next_sequence
    }

    /// End the lease, so that no cached answer is used any more.
    pub(crate) fn end(&self) {
        self.end_lease(&mut self.lease.write());
    }

    fn end_lease(&self, lease: &mut Lease) {
        if lease.period.is_some() {
            lease.period = None;
            (self.on_drop)(None);
        }
    }

    /// Whether somebody has looked into the cache since the last call.
    pub(super) fn take_is_used(&self) -> bool {
        self.is_used.swap(false, Ordering::Relaxed)
    }

    // --- answers

    /// Begin a request whose answer may be cached. `None`: there is no lease. Then one is requested in the background.
    pub(crate) fn begin_fill(&self) -> Option<CacheFill> {
        let lease = self.lease.read();
        match lease.node {
            Some(node) if lease.is_valid(&self.awake) => Some(CacheFill { node, requested_at: lease.changes.now }),
            _ => {
                self.lease_wanted.notify_one();
                None
            }
        }
    }

    /// The cached answer to a query, if it is still valid.
    pub(crate) fn answer(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        let lease = self.valid_lease()?;
        if let Some(answer) = self.current_answer(&lease, query) {
            return Some(answer);
        }
        match query {
            // If the cached list of an inode's extended attributes is empty, the requested attribute does not exist.
            // That does not hold for virtual attributes, which nodes compute, and which are not in the list.
            Query::Xattr { ino, name } if syntax::virtual_name(name).is_none() => {
                let names = self.current_answer(&lease, &Query::ListXattrs { ino: *ino })?;
                (names == Ok(Answer::Bytes(Bytes::new()))).then_some(Err(Refusal::NoSuchXattr))
            }
            _ => None,
        }
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.valid_lease().is_some()
    }

    /// The lease, if cached answers may be used now. This counts as a use of the cache.
    pub(super) fn valid_lease(&self) -> Option<RwLockReadGuard<'_, Lease>> {
        self.is_used.store(true, Ordering::Relaxed);
        let lease = self.lease.read();
        if lease.is_valid(&self.awake) { Some(lease) } else { None }
    }

    fn current_answer(&self, lease: &Lease, query: &Query) -> Option<Result<Answer, Refusal>> {
        match &self.current_entry(lease, &Key::Answer(query.clone()))?.value {
            Value::Answer(answer) => Some(answer.clone()),
            _ => None,
        }
    }

    /// The value for this key, unless it is outdated.
    fn current_entry(&self, lease: &Lease, key: &Key) -> Option<Arc<Cached>> {
        self.entries.get(key).filter(|cached| lease.is_current(cached))
    }

    /// Cache an answer, if the node allows it. The answers to other queries that follow from it are cached too.
    pub(crate) fn keep(&self, mut fill: CacheFill, query: &Query, leased: &LeasedAnswer) {
        let Some(dependencies) = &leased.dependencies else { return };
        // A deliberate bug that the tests must find: invalidations between the request and its answer are ignored.
        if bugs::is_enabled(Bug::KeptOvertaken) {
            fill.requested_at = self.lease.read().changes.now;
        }
        let dependencies = Arc::<[Object]>::from(&dependencies[..]);
        match (&leased.answer, query) {
            (Ok(Answer::Attributes(attributes)), Query::Lookup { .. } | Query::Attributes { .. }) => {
                // `keep_attributes` also caches the answer to `query` itself, so the insertion below is not needed.
                return self.keep_attributes(fill, query.clone(), *attributes, &dependencies, &leased.without_xattrs);
            }
            (Ok(Answer::Directory { entries, .. }), Query::ReadDirectory { ino, .. }) => {
                for entry in entries {
                    self.keep_lookup(fill, *ino, entry, &leased.without_xattrs);
                }
            }
            _ => {}
        }
        let cached =
            Cached { requested_at: fill.requested_at, dependencies, value: Value::Answer(leased.answer.clone()) };
        self.entries.insert(Key::Answer(query.clone()), Arc::new(cached));
    }

    /// Cache an entry of a listing as the answer to a lookup of its name.
    fn keep_lookup(&self, fill: CacheFill, parent: Ino, entry: &DirectoryEntry, without_xattrs: &[Ino]) {
        let Some(dependencies) = entry.attributes.dependencies_at(parent, &entry.name) else { return };
        let lookup = Query::Lookup { parent, name: entry.name.clone() };
        self.keep_attributes(fill, lookup, entry.attributes, &Arc::from(dependencies), without_xattrs);
    }

    /// Cache attributes as the answer to this query, and to a query for the inode's attributes. If the inode is in
    /// `without_xattrs`, also cache an empty list of extended attributes.
    fn keep_attributes(
        &self,
        CacheFill { requested_at, .. }: CacheFill,
        query: Query,
        attributes: Attributes,
        dependencies: &Arc<[Object]>,
        without_xattrs: &[Ino],
    ) {
        let cached = |answer| {
            Arc::new(Cached { requested_at, dependencies: dependencies.clone(), value: Value::Answer(Ok(answer)) })
        };
        let ino = attributes.ino;
        let found = cached(Answer::Attributes(attributes));
        self.entries.insert(Key::Answer(Query::Attributes { ino }), found.clone());
        self.entries.insert(Key::Answer(query), found);
        // `without_xattrs` is not sorted by inode number, so the search is linear. That list is short unless the answer
        // is a listing.
        if without_xattrs.contains(&ino) {
            self.entries.insert(Key::Answer(Query::ListXattrs { ino }), cached(Answer::Bytes(Bytes::new())));
        }
    }

    /// Block invalidations until the guard is dropped.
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
        let answer = Arc::new(Cached { requested_at: 0, dependencies: Arc::new([]), value });
        let keys = || (0..2 * CAPACITY).map(|number| Key::Answer(Query::ListXattrs { ino: Ino(number) }));
        keys().for_each(|key| cache.entries.insert(key, answer.clone()));
        assert!(cache.entries.len() as u64 <= CAPACITY);
        assert!(keys().rev().take(CAPACITY as usize / 8).all(|key| cache.entries.contains_key(&key)));
    }
}
