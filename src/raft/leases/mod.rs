//! Leases: nodes and mounts answer reads by themselves, and every answer is still linearizable.
//!
//! Without a lease, each read costs a round trip to the leader. With one, a node answers from its state, and a mount
//! from its cache. One invariant keeps that correct: *a change becomes visible only after everyone who may answer from
//! memory has heard of it.*
//!
//! For example, a mount on node 2 has cached the size of a file, and entry 42 appends to that file:
//!
//! 1. Node 2 receives entry 42, and tells its mount to drop the file from the cache.
//! 2. The mount confirms that. Node 2 has now *heard* the entry, and reports this to the leader. From now on, node 2
//!    answers nothing about the file before it has applied entry 42.
//! 3. When the entry is committed and all holders of a lease have heard it, the leader *announces* it: the leader
//!    applies the entry, and lets the followers apply it.
//!
//! | rule | |
//! |---|---|
//! | trust | a leader is trusted while nobody else can be elected ([`trust`]). All leases end within this time |
//! | node lease | a node with readers has a lease from the leader. The node answers nothing before it has applied the last entry that the leader had when the lease began |
//! | hearing | a node with a lease *reports* every entry to the leader after its own clients have dropped what the entry touches. The entry need not be durable. If it becomes durable within a millisecond, the response to the append *carries* the report, which saves a message |
//! | announcing | a committed entry is applied and shown only when every holder of a lease has heard it, or the holder's lease has ended ([`holders`]) |
//! | local answers | a node with a lease answers from its state, unless an entry that it has reported as heard is missing there and touches the answer ([`touches`]) |
//! | client lease | a client with a lease may cache such answers until it is told to drop them ([`clients`]). Its lease lies within that of its node |
//! | own changes | a client is not told about its own commands. It caches nothing that they touch until it has their replies. If it cannot tell whether a command was executed, it ends its lease |
//!
//! A holder that dies delays changes once, for the rest of its lease. An orderly stop returns the lease.
//!
//! Clocks need not agree on the time. Only their rates matter, with a margin of 10 %. But the monotonic clock stands
//! still while a machine is suspended, so after a suspension, a lease that has ended would still seem valid to its
//! holder. A machine therefore watches for suspensions, and treats its leases as ended after one.
//!
//! `tests/models/leases.rs` searches a model of these rules for a stale read. Each `Bug::…` below is a deliberate bug
//! that breaks one rule. Only tests enable these bugs, to show that they find the stale read.

mod clients;
mod holders;
mod tasks;
mod touches;
mod trust;

pub use trust::Trust;

use super::base::blocking::compute;
use super::base::published::Published;
use super::base::types::{Entry, LogId};
use super::peers::messages::{LeaseAnswer, LeaseRequest};
use clients::{Clients, RequestId, Touched};
use holders::{HolderId, Holders};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::{LEASE_RENEW_AFTER, LEASE_TIME};
use keelfs_fs::{LogIndex, Object, Sequence, SessionId, State};
use keelfs_log::EntryId;
use keelfs_net::NodeId;
use keelfs_protocol::Invalidation;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::time::timeout_at;
use touches::{StateTooOld, Touches};
use trust::Leading;

/// From this format of the state on, all nodes know the rules above, and leases are used.
const LEASES_FORMAT: u32 = 4;
/// From this format of the state on, the response to an append may carry a report of what its sender has heard.
const CARRIED_REPORTS_FORMAT: u32 = 6;
/// How long a report waits for the response to an append, which could carry it. That response waits for the disk, so
/// this limit keeps a holder's slow disk from delaying changes.
const CARRY_TIME: Duration = Duration::from_millis(1);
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

/// All mutable data of [`Leases`], under one lock.
#[derive(Default)]
struct LeaseTable {
    /// The received entries that are not applied yet, and what they touch.
    touches: Touches,
    /// The leases that this node has given to its clients.
    clients: Clients,
    /// The leases that this node, as the leader, has given to other nodes.
    holders: Holders,
    /// The lease that the leader has given to this node. It may have ended.
    lease: Option<NodeLease>,
    /// Identifies this run of the process to the leader.
    run: u64,
    /// The last entry that this node has reported to the leader as heard.
    reported: u64,
    /// The last entry whose report is not repeated, because the leader has answered the report, or the response to an
    /// append has carried it. If such a response is lost, the next renewal of the lease makes up for the report.
    delivered: u64,
    /// When new entries must be reported in a separate request, unless the response to an append carries their report
    /// earlier. `None`: at once.
    report_by: Option<Instant>,
    /// When a reader last wanted an answer from this node's state.
    last_read: Option<Instant>,
    /// The last announced entry, which this node and its followers may apply.
    announced: u64,
    /// As leader: the last commit index that was sent to each node.
    told: BTreeMap<NodeId, u64>,
    /// This node is about to stop, and gives no more leases.
    is_stopping: bool,
}

/// A lease that the leader of `term` has given to this node.
#[derive(Clone, Copy)]
struct NodeLease {
    term: u64,
    /// Nothing is answered before this entry is applied.
    first: u64,
    /// When the request for the last renewal was sent.
    since: Instant,
    until: Instant,
}

/// Says that this node may answer reads by itself now, and on what terms.
struct ReadPermit {
    /// Nothing is answered before this entry is applied.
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

/// How many nodes and clients have a lease from this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseCounts {
    pub nodes: usize,
    pub clients: usize,
}

/// An answer from this node's state.
pub struct LocalAnswer<T> {
    pub value: T,
    /// A client with a lease may keep the answer until one of these objects is touched. `None`: it may not.
    pub dependencies: Option<Vec<Object>>,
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

    /// Wake the tasks that wait for a change of the table.
    fn wake_waiters(&self) {
        // `send` does nothing if nobody waits, as on most followers, and its error means only that.
        let _ = self.changed.send(());
    }

    // --- entries

    /// Note entries that the log is about to write.
    pub fn receive(&self, entries: &[Entry]) {
        {
            let mut table = self.table.lock();
            table.touches.receive(entries);
            // The report of these entries waits a moment for the response to their append, which can carry it.
            if self.published.state().format() >= CARRIED_REPORTS_FORMAT {
                table.report_by.get_or_insert_with(|| Instant::now() + CARRY_TIME);
            }
        }
        self.examine();
    }

    /// Note that the log was truncated after `last`. Other entries will get the later indexes.
    pub fn truncate(&self, last: Option<EntryId>) {
        let mut table = self.table.lock();
        table.touches.truncate(last);
        table.clients.truncate(last.map_or(0, |id| id.index));
    }

    /// Note that this node's state was replaced with a Raft snapshot that ends with `last`.
    pub fn replace(&self, last: EntryId) {
        {
            let mut table = self.table.lock();
            // If the Raft snapshot covers entries that this node has not examined, clients must drop everything.
            if table.touches.examined() < last.index {
                table.clients.add(vec![Touched::anything(last.index)], Instant::now());
            }
            table.touches.replace(last);
        }
        self.examine();
    }

    /// Note that a new state was published.
    pub fn apply(&self) {
        {
            let mut table = self.table.lock();
            table.touches.forget_applied(self.published.applied().0);
            // On the leader, the applied entries were announced just before. The nodes with a lease must learn that.
            let has_holders = table.holders.nodes(Instant::now()).next().is_some();
            if has_holders {
                self.announcement_wanted.notify_one();
            }
        }
        self.examine();
    }

    /// Examine the received entries: find out what they touch, and queue that for the clients.
    fn examine(&self) {
        {
            let mut table = self.table.lock();
            let now = Instant::now();
            let touched = table.touches.examine(&self.published.state());
            table.clients.add(touched, now);
            // What an entry touches may depend on the state before it, which `run_previews` computes. That work is
            // needed only for clients with a lease: without them, an entry is heard as soon as it arrives.
            if table.touches.is_waiting() && table.clients.any_has_lease(now) {
                self.preview_wanted.notify_one();
            }
        }
        self.wake_waiters();
    }

    /// The task that computes *previews*. What some entries touch depends on the state before them, so this node
    /// applies the earlier entries to a private copy of its state ([`touches`]). That may take long, so it is not done
    /// in the task that receives the entries, which also sends heartbeats.
    pub async fn run_previews(&self) -> Infallible {
        loop {
            self.preview_wanted.notified().await;
            compute(|| self.preview());
        }
    }

    /// Compute previews until no entry waits for one. The table is not locked while the entries are applied.
    fn preview(&self) {
        loop {
            let Some(mut preview) = self.table.lock().touches.next_preview(&self.published.state()) else { return };
            preview.apply();
            self.table.lock().touches.keep_preview(preview);
            self.examine();
        }
    }

    // --- the leader

    /// Announce the entries up to `committed` that all holders of a lease have heard. Returns the last of them, up to
    /// which entries may be applied and shown. A follower calls this too, but its `committed` contains only what the
    /// leader has announced already.
    pub fn announce(&self, committed: u64) -> u64 {
        self.table.lock().announce(committed, Instant::now())
    }

    /// Like [`Leases::announce`], for the commit index in a message to a follower. `None`: the term of the announced
    /// entry is unknown.
    ///
    /// The message needs the announced entry's whole log id, and a wrong term would make the follower delete a good
    /// entry. But only the term of `committed` is at hand. For example, the leader's term began with entry 40, and
    /// entry 45 is committed. If an entry from 40 to 45 is announced, it has the same term as entry 45. If entry 39 is
    /// announced, its term is unknown.
    ///
    /// Normally no holder keeps the announcement as far back as entry 39: the leases of earlier terms have ended before
    /// the election, and a new holder counts as having heard the leader's whole log, which includes entry 40. Only a
    /// broken clock can keep a lease of an earlier term alive.
    pub fn announced_id(&self, committed: Option<LogId>) -> Option<LogId> {
        let committed = committed?;
        let mut table = self.table.lock();
        let announced = table.announce(committed.index, Instant::now());
        let is_term_known = announced >= committed.index || announced >= table.touches.term_began;
        is_term_known.then(|| LogId::new(committed.leader_id, announced))
    }

    /// Note that an append lets `node` apply the entries up to `index`, so that it needs no separate announcement of
    /// them.
    pub fn note_told(&self, node: NodeId, index: u64) {
        self.table.lock().mark_told(node, index);
    }

    /// Wait until the entry `index` may be applied. Returns the last entry up to `committed` that may be applied.
    pub async fn wait_announced(&self, index: u64, committed: u64) -> u64 {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let announced = self.announce(committed);
            if announced >= index {
                return announced;
            }
            // An entry is announced when a holder reports it, or when the lease of a holder ends.
            self.wait_for_lease_end_or(changed.changed()).await;
        }
    }

    /// Wait for an event, until the lease of any node ends, or until the last lease of a client ends. If there is no
    /// lease, wait at most for [`IDLE_TIME`].
    async fn wait_for_lease_end_or<T>(&self, event: impl Future<Output = T>) {
        let end = {
            let table = self.table.lock();
            let now = Instant::now();
            let end_of_clients = table.clients.last_end().filter(|end| *end > now);
            table.holders.ends(now).chain(end_of_clients).min()
        };
        let deadline = end.unwrap_or_else(|| Instant::now() + IDLE_TIME);
        let _ = timeout_at(deadline.into(), event).await;
    }

    /// The index that a node must have applied to answer a read: nobody has seen a later entry. `None`: this node is
    /// not a trusted leader, or leases are not enabled, so a majority must confirm the index.
    pub fn read_index(&self) -> Option<LogIndex> {
        if !self.is_enabled() || self.trust.leading().is_none() {
            return None;
        }
        Some(LogIndex(self.table.lock().announced).max(self.published.applied()))
    }

    /// Respond to another node, which reports what it has heard, and asks for a lease or returns it.
    pub fn lease(&self, node: NodeId, request: &LeaseRequest) -> LeaseAnswer {
        let arrived = Instant::now();
        let leading = self.trust.leading().filter(|_| self.is_enabled());
        let holder = HolderId { node, run: request.run };
        let answer = self.table.lock().lease(holder, request, leading, arrived);
        self.announcement_wanted.notify_one();
        self.wake_waiters();
        answer
    }

    /// Note the report that another node's response to an append has carried.
    pub fn hear(&self, node: NodeId, report: &LeaseRequest) {
        if self.trust.leader().is_some_and(|leader| leader.term == report.term) {
            self.table.lock().holders.hear(HolderId { node, run: report.run }, report.heard);
            self.wake_waiters();
        }
    }

    /// Prepare a transfer of leadership. Each lease promises that no other leader is elected while it lasts. So give no
    /// more leases in this term, and wait until the given ones have ended.
    pub async fn end_promises(&self) {
        let Some(leader) = self.trust.leader() else { return };
        self.trust.stop_promising(leader);
        // The deliberate bug transfers leadership while the leases last.
        if !bugs::is_enabled(Bug::TransferAtOnce) {
            self.wait_until_end(|table| {
                let end_of_nodes = table.holders.ends(Instant::now()).max();
                end_of_nodes.max(table.clients.last_end())
            })
            .await;
        }
        self.trust.hand_over(leader);
    }

    /// Wait until some leases have ended or were returned. `last_end` computes when the last of them ends.
    async fn wait_until_end(&self, last_end: impl Fn(&LeaseTable) -> Option<Instant>) {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let end = last_end(&self.table.lock());
            let Some(end) = end.filter(|end| *end > Instant::now()) else { return };
            let _ = timeout_at(end.into(), changed.changed()).await;
        }
    }

    /// The nodes and the clients that have a lease of this node now.
    pub fn holders(&self) -> LeaseCounts {
        let table = self.table.lock();
        let now = Instant::now();
        LeaseCounts { nodes: table.holders.nodes(now).count(), clients: table.clients.count(now) }
    }

    /// Whether the cluster's format allows leases.
    pub fn is_enabled(&self) -> bool {
        self.published.state().format() >= LEASES_FORMAT
    }

    // --- a node with readers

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
        let permit = self.note_reader()?;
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

    /// Note that this node has a reader, so that it gets or keeps a lease. `None`: it may not answer by itself now.
    fn note_reader(&self) -> Option<ReadPermit> {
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

    /// The lease of this node, unless it has ended.
    fn valid_lease(&self, table: &LeaseTable, now: Instant) -> Option<NodeLease> {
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
        // The state lacks entries that may touch the answer, but only those that somebody may have seen make it stale.
        // The leader knows what it has announced. A follower must assume that each entry that it has heard is visible.
        // The follower also needs `reported`, because `heard` can fall: without clients it counts all received entries,
        // but once a client has a lease, only examined ones. The leader still relies on the earlier, higher report.
        let maybe_seen = if leads { table.announced } else { table.heard(Instant::now()).max(table.reported) };
        let wait_for = last_missing.min(maybe_seen);
        if wait_for > applied { Freshness::Stale { wait_for } } else { Freshness::Uncacheable }
    }

    /// Give a client a lease, or renew its lease. The client has dropped what the entries up to `dropped` touch. If
    /// `dropped` is `None`, the client caches nothing and wants no lease.
    ///
    /// This is a long poll: it returns when the client has something to drop, or its lease is due for renewal. The
    /// result is what to drop, and for how long from the beginning of this call the client may cache answers.
    pub async fn renew_lease(&self, client: u64, dropped: Option<u64>) -> (Invalidation, Duration) {
        let arrived = Instant::now();
        // `objects: None` tells the client to drop everything.
        let no_lease = (Invalidation { through: 0, objects: None }, Duration::ZERO);
        match dropped {
            Some(dropped) => self.table.lock().clients.confirm_dropped(client, dropped, arrived),
            None => self.table.lock().clients.remove(client),
        }
        self.wake_waiters();
        if dropped.is_none() {
            return no_lease;
        }

        let renewal = arrived + LEASE_RENEW_AFTER;
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let now = Instant::now();
            let is_renewal_due = now >= renewal;
            // A client's lease must lie within that of this node. If this node has none, `note_reader` asks for one,
            // and the client waits for it until the renewal is due. `note_reader` also notices if a suspension of the
            // machine has ended this node's lease, whereas `own_end` looks only at the monotonic clock.
            let may_answer = self.note_reader().is_some();
            let own_end = if may_answer { self.own_end() } else { None };
            {
                let mut table = self.table.lock();
                if table.is_stopping || (own_end.is_none() && is_renewal_due) {
                    return no_lease;
                }
                if let Some(own_end) = own_end
                    && (is_renewal_due || !table.clients.is_up_to_date(client, now))
                {
                    let until = own_end.min(now + LEASE_TIME);
                    let received = table.received();
                    let invalidation = table.clients.extend(client, received, until, now);
                    return (invalidation, until.saturating_duration_since(arrived));
                }
            }
            let _ = timeout_at(renewal.into(), changed.changed()).await;
        }
    }

    /// Note which session is the client's own, for the rule "own changes". From the command `first` on, the client
    /// itself drops what the commands of this session touch, so it need not be told about them. This holds as long as
    /// the client's present lease lasts.
    pub fn name_session(&self, client: u64, session: SessionId, first: Sequence) {
        self.table.lock().clients.name_session(client, RequestId { session, sequence: first });
    }

    /// When this node's trust as the leader ends, or else its lease. `None`: it has neither.
    fn own_end(&self) -> Option<Instant> {
        let end = match self.trust.leading() {
            Some(leading) => leading.until,
            None => self.table.lock().lease?.until,
        };
        (end > Instant::now()).then_some(end)
    }

    /// Before this node stops, refuse its clients' renewals, which makes them drop their caches. Returns when each
    /// client has returned its lease, or the lease has ended.
    pub async fn end_clients(&self) {
        self.table.lock().is_stopping = true;
        self.wake_waiters();
        self.wait_until_end(|table| table.clients.last_end()).await;
    }
}

impl LeaseTable {
    /// See [`Leases::announce`].
    fn announce(&mut self, committed: u64, now: Instant) -> u64 {
        // This node's own clients must have heard the entries too.
        let heard_here = if self.clients.any_has_lease(now) { self.heard(now) } else { committed };
        // The deliberate bug announces entries that the holders have not heard.
        let announced = if bugs::is_enabled(Bug::AnnouncedUnheard) {
            committed
        } else {
            self.holders.heard_by_all(committed, now).min(heard_here)
        };
        self.announced = self.announced.max(announced);
        announced
    }

    /// Note that the commit index `index` is about to be sent to `node`. Returns whether it is new to the node.
    fn mark_told(&mut self, node: NodeId, index: u64) -> bool {
        let told = self.told.entry(node).or_default();
        let is_new = index > *told;
        *told = index.max(*told);
        is_new
    }

    /// See [`Leases::lease`]. `leading` is `None` if this node may give no lease.
    fn lease(
        &mut self,
        holder: HolderId,
        request: &LeaseRequest,
        leading: Option<Leading>,
        arrived: Instant,
    ) -> LeaseAnswer {
        if request.ends {
            self.holders.remove(holder);
            return LeaseAnswer::default();
        }
        let Some(leading) = leading else { return LeaseAnswer::default() };
        // What a node has heard of another leader says nothing about this one's entries.
        let heard = if leading.id.term == request.term { request.heard } else { 0 };
        // A stopping leader extends no lease. It still calls `renew`, which records what the holder has heard, because
        // committed entries may be waiting for that report.
        let wanted_end = if self.is_stopping { arrived } else { leading.until.min(arrived + LEASE_TIME) };
        // The present end of the log is the entry that a new holder must apply before it answers anything.
        let first = self.received();
        let until = self.holders.renew(holder, heard, first, wanted_end, arrived);
        if self.is_stopping {
            return LeaseAnswer::default();
        }
        let micros = until.saturating_duration_since(arrived).as_micros() as u64;
        LeaseAnswer { term: leading.id.term, first, micros }
    }

    /// The last entry in this node's log.
    fn received(&self) -> u64 {
        self.touches.received.map_or(0, |id| id.index)
    }

    /// The last entry that this node and all its clients have heard.
    fn heard(&self, now: Instant) -> u64 {
        // The deliberate bug reports entries as heard before the clients have dropped what they touch.
        if self.clients.any_has_lease(now) && !bugs::is_enabled(Bug::HeardBeforeClients) {
            // Clients are told only of examined entries. So even if they have confirmed all, they have heard no others.
            let examined = self.touches.examined();
            self.clients.heard(now).map_or(examined, |confirmed| confirmed.min(examined))
        } else {
            self.received()
        }
    }
}

#[cfg(test)]
mod tests;
