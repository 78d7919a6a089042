//! Leases: nodes and mounts answer reads by themselves, and every answer is still linearizable.
//!
//! One invariant carries everything: *a change becomes visible only after everyone who may answer from memory has heard
//! of it.*
//!
//! | rule | |
//! |---|---|
//! | trust | a leader is trusted while nobody else can be elected ([`trust`]). All leases end within this time |
//! | node lease | a node with readers has a lease of the leader. It begins with the last entry that the leader has then: the node answers nothing before it has applied that |
//! | hearing | a node with a lease reports every entry after its own clients have dropped what the entry touches. It need not be durable, but if it is so within a millisecond, one response says both |
//! | announcing | a committed entry is applied and shown only when every holder of a lease has heard it, or the holder's lease has ended ([`holders`]) |
//! | local answers | a node with a lease answers from its state, unless an entry that it has reported as heard is missing there and touches the answer ([`touches`]) |
//! | client lease | a client with a lease may keep such answers until it is told to drop them ([`clients`]). Its lease lies within that of its node |
//! | own changes | a client is not told about its own commands. It keeps nothing that they touch until it has their replies, and ends its lease if an outcome is unknown |
//!
//! A holder that dies delays changes once, for the rest of its lease. An orderly stop hands the lease back.
//!
//! Only rates of clocks matter, with a margin of 10 %. Leases end when the machine has slept.
//!
//! `tests/models/leases.rs` searches a model of these rules for a stale read.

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
use clients::{Clients, Touched};
use holders::Holders;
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
use touches::Touches;
use trust::Leading;

/// The format of the state in which all nodes know these rules.
const FORMAT: u32 = 4;
/// The format of the state in which all leaders find reports in the responses to their appends.
const CARRIED_REPORTS_FORMAT: u32 = 6;
/// How long a report waits for such a response. A slow disk of a holder delays changes by no more.
const CARRY_TIME: Duration = Duration::from_millis(1);
/// A node without readers for this time hands its lease back.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// The leases that this node has and gives.
pub struct Leases {
    pub trust: Trust,
    published: Arc<Published>,
    table: Mutex<LeaseTable>,
    /// Changes whenever somebody may have waited for it.
    changed: watch::Sender<()>,
    /// This node has readers and no lease.
    wanted: Notify,
    /// Clients cannot hear of an entry before the state that precedes it is known.
    waiting: Notify,
    /// Nodes with a lease may not know how far they can apply.
    announcing: Notify,
}

#[derive(Default)]
struct LeaseTable {
    touches: Touches,
    clients: Clients,
    holders: Holders,
    /// The lease of this node, from another one.
    lease: Option<NodeLease>,
    /// Identifies this run of the process to the leader.
    run: u64,
    /// The last entry that was reported to the leader as heard, and the last such report that need not be repeated.
    reported: u64,
    confirmed: u64,
    /// Until then, the next report waits for the response to an append, which can carry it.
    report_by: Option<Instant>,
    last_read: Option<Instant>,
    /// The last entry that this node has allowed anybody to apply.
    announced: u64,
    /// As leader: the last commit index that was sent to each node.
    told: BTreeMap<NodeId, u64>,
    is_stopping: bool,
}

#[derive(Clone, Copy)]
struct NodeLease {
    term: u64,
    /// Nothing is answered before this entry is applied.
    first: u64,
    since: Instant,
    until: Instant,
}

/// How many have a lease.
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
    pub fn new(trust: Trust, published: Arc<Published>, last: Option<EntryId>) -> Leases {
        let table = Mutex::new(LeaseTable { touches: Touches::after(last), ..LeaseTable::default() });
        let (changed, wanted, waiting, announcing) = Default::default();
        Leases { trust, published, table, changed, wanted, waiting, announcing }
    }

    fn note_change(&self) {
        // This fails early if nobody waits, as on most followers.
        let _ = self.changed.send(());
    }

    // --- entries

    /// The log is about to write these entries.
    pub fn receive(&self, entries: &[Entry]) {
        {
            let mut table = self.table.lock();
            table.touches.receive(entries);
            if self.published.state().format() >= CARRIED_REPORTS_FORMAT {
                table.report_by.get_or_insert_with(|| Instant::now() + CARRY_TIME);
            }
        }
        self.examine();
    }

    /// The log ends with this entry. Other entries will get the later indexes.
    pub fn truncate(&self, last: Option<EntryId>) {
        let mut table = self.table.lock();
        table.touches.truncate(last);
        table.clients.truncate(last.map_or(0, |id| id.index));
    }

    /// This node's state was replaced with a snapshot.
    pub fn replace(&self, last: EntryId) {
        {
            let mut table = self.table.lock();
            if table.touches.examined() < last.index {
                table.clients.add(vec![Touched::anything(last.index)], Instant::now());
            }
            table.touches.replace(last);
        }
        self.examine();
    }

    /// Readers find a new state.
    pub fn apply(&self) {
        {
            let mut table = self.table.lock();
            table.touches.apply(self.published.applied().0);
            if table.holders.nodes(Instant::now()).next().is_some() {
                self.announcing.notify_one();
            }
        }
        self.examine();
    }

    fn examine(&self) {
        {
            let (mut table, now) = (self.table.lock(), Instant::now());
            let found = table.touches.examine(&self.published.state());
            table.clients.add(found, now);
            // Without clients, an entry is heard as soon as it arrives.
            if table.touches.is_waiting() && table.clients.any(now) {
                self.waiting.notify_one();
            }
        }
        self.note_change();
    }

    /// Compute the states that entries wait for ([`touches`]). A task of its own, because entries arrive in the task
    /// that also sends heartbeats.
    pub async fn look_ahead(&self) -> Infallible {
        loop {
            self.waiting.notified().await;
            compute(|| self.preview());
        }
    }

    fn preview(&self) {
        loop {
            let Some(mut preview) = self.table.lock().touches.preview(&self.published.state()) else { return };
            preview.apply();
            self.table.lock().touches.advance(preview);
            self.examine();
        }
    }

    // --- the leader

    /// How far a leader may show committed entries to anybody, itself included. On other nodes, it is all that the
    /// leader has shown them.
    pub fn announce(&self, committed: u64) -> u64 {
        self.table.lock().announce(committed, Instant::now())
    }

    /// The same for the commit index in a message to a follower.
    ///
    /// Only leases of the leader's own term can hold entries back, and they begin after its first entry. If a broken
    /// clock has kept an earlier lease alive, the follower gets no index: with the wrong term, it would delete a good
    /// entry.
    pub fn announced_id(&self, committed: Option<LogId>) -> Option<LogId> {
        let committed = committed?;
        let mut table = self.table.lock();
        let announced = table.announce(committed.index, Instant::now());
        let is_known = announced >= committed.index || announced >= table.touches.term_began;
        is_known.then(|| LogId::new(committed.leader_id, announced))
    }

    /// A request lets this node apply the entries up to here, so it needs no announcement of them.
    pub fn note_told(&self, node: NodeId, index: u64) {
        self.table.lock().tell(node, index);
    }

    /// Wait until this entry may be applied. Returns the last one that may be.
    pub async fn wait_announced(&self, index: u64, committed: u64) -> u64 {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let announced = self.announce(committed);
            if announced >= index {
                return announced;
            }
            self.next_end_or(changed.changed()).await;
        }
    }

    /// Wait for an event, or until a lease ends.
    async fn next_end_or<T>(&self, event: impl Future<Output = T>) {
        let end = {
            let (table, now) = (self.table.lock(), Instant::now());
            let clients = table.clients.end().filter(|end| *end > now);
            table.holders.ends(now).map(|(next, _)| next).into_iter().chain(clients).min()
        };
        let _ = timeout_at(end.unwrap_or_else(|| Instant::now() + IDLE_TIME).into(), event).await;
    }

    /// Leader only: an index at or above everything that anybody has seen. `None`: a majority must be asked.
    pub fn read_index(&self) -> Option<LogIndex> {
        self.is_enabled().then_some(())?;
        self.trust.leading()?;
        Some(LogIndex(self.table.lock().announced).max(self.published.applied()))
    }

    /// Another node reports what it has heard, and asks for a lease.
    pub fn lease(&self, node: NodeId, request: &LeaseRequest) -> LeaseAnswer {
        let arrived = Instant::now();
        let leading = self.trust.leading().filter(|_| self.is_enabled());
        let answer = self.table.lock().lease((node, request.run), request, leading, arrived);
        self.announcing.notify_one();
        self.note_change();
        answer
    }

    /// The response of another node to an append contains this report.
    pub fn hear(&self, node: NodeId, report: &LeaseRequest) {
        if self.trust.leader().is_some_and(|leader| leader.term == report.term) {
            self.table.lock().holders.hear((node, report.run), report.heard);
            self.note_change();
        }
    }

    /// Leader only: give no more leases in this term, and wait until those that were given have ended.
    pub async fn end_promises(&self) {
        let Some(leader) = self.trust.leader() else { return };
        self.trust.end(leader);
        if !bugs::is_enabled(Bug::TransferAtOnce) {
            self.wait_until_end(|table| {
                let nodes = table.holders.ends(Instant::now()).map(|(_, last)| last);
                nodes.max(table.clients.end())
            })
            .await;
        }
        self.trust.hand_over(leader);
    }

    /// Wait until these leases have ended, or were handed back.
    async fn wait_until_end(&self, end: impl Fn(&LeaseTable) -> Option<Instant>) {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let end = end(&self.table.lock());
            let Some(end) = end.filter(|end| *end > Instant::now()) else { return };
            let _ = timeout_at(end.into(), changed.changed()).await;
        }
    }

    /// The nodes and the clients that have a lease of this node now.
    pub fn holders(&self) -> LeaseCounts {
        let (table, now) = (self.table.lock(), Instant::now());
        LeaseCounts { nodes: table.holders.nodes(now).count(), clients: table.clients.count(now) }
    }

    pub fn is_enabled(&self) -> bool {
        self.published.state().format() >= FORMAT
    }

    // --- a node with readers

    /// Answer from this node's state. `answer` returns also what the answer depends on, or `None` if that is unknown.
    /// `None`: this node cannot answer by itself.
    pub async fn answer<T>(
        &self,
        deadline: Instant,
        answer: impl Fn(&Arc<State>) -> (T, Option<Vec<Object>>),
    ) -> Option<LocalAnswer<T>> {
        let (first, leads) = self.may_answer()?;
        loop {
            let state = self.published.state();
            if state.applied().0 < first && !bugs::is_enabled(Bug::LeaseWithoutFirst) {
                self.published.wait(LogIndex(first), deadline).await.then_some(())?;
                continue;
            }
            let (value, dependencies) = answer(&state);
            let dependencies = dependencies?;
            match self.may_keep(state.applied().0, &dependencies, leads) {
                Ok(true) => return Some(LocalAnswer { value, dependencies: Some(dependencies) }),
                Ok(false) => return Some(LocalAnswer { value, dependencies: None }),
                Err(missing) => self.published.wait(LogIndex(missing), deadline).await.then_some(())?,
            }
        }
    }

    /// Whether this node may answer by itself now. Returns the entry that must be applied first, and whether it leads.
    fn may_answer(&self) -> Option<(u64, bool)> {
        if !self.is_enabled() {
            return None;
        }
        let leads = self.trust.leading().is_some();
        let (mut table, now) = (self.table.lock(), Instant::now());
        table.last_read = Some(now);
        match self.valid_lease(&table, now) {
            _ if leads => Some((0, true)),
            Some(lease) => Some((lease.first, false)),
            None => {
                self.wanted.notify_one();
                None
            }
        }
    }

    /// The lease of this node, unless it has ended.
    fn valid_lease(&self, table: &LeaseTable, now: Instant) -> Option<NodeLease> {
        table.lease.filter(|lease| lease.until > now && self.trust.is_awake_since(lease.since))
    }

    /// Whether clients may keep an answer from a state at `applied`: not if entries are missing there, which nobody can
    /// have seen yet. `Err`: the state is too old for an answer before this entry is applied.
    fn may_keep(&self, applied: u64, dependencies: &[Object], leads: bool) -> Result<bool, u64> {
        let table = self.table.lock();
        match table.touches.missing(applied, dependencies) {
            Err(()) => Err(0),
            Ok(None) => Ok(true),
            Ok(Some(_)) if bugs::is_enabled(Bug::HeardNotAwaited) => Ok(true),
            Ok(Some(missing)) => {
                let shown = if leads { table.announced } else { table.heard(Instant::now()).max(table.reported) };
                match missing.min(shown) {
                    shown if shown > applied => Err(shown),
                    _ => Ok(false),
                }
            }
        }
    }

    /// A client has dropped what entries up to `dropped` touch; `None`: it keeps nothing, and wants no lease. Returns
    /// what it is to drop next, as soon as there is something or its lease is to be renewed, and for how long from the
    /// beginning of this call it may keep answers.
    pub async fn renew_lease(&self, client: u64, dropped: Option<u64>) -> (Invalidation, Duration) {
        let (arrived, none) = (Instant::now(), (Invalidation { through: 0, objects: None }, Duration::ZERO));
        match dropped {
            Some(dropped) => self.table.lock().clients.drop_through(client, dropped, arrived),
            None => self.table.lock().clients.remove(client),
        }
        self.note_change();
        if dropped.is_none() {
            return none;
        }
        let (renewal, mut changed) = (arrived + LEASE_RENEW_AFTER, self.changed.subscribe());
        loop {
            changed.mark_unchanged();
            let now = Instant::now();
            let end = self.may_answer().and_then(|_| self.own_end());
            {
                let mut table = self.table.lock();
                match end.filter(|_| !table.is_stopping) {
                    Some(end) if now >= renewal || !table.clients.is_up_to_date(client, now) => {
                        let until = end.min(now + LEASE_TIME);
                        let received = table.received();
                        let invalidation = table.clients.extend(client, received, until, now);
                        return (invalidation, until.saturating_duration_since(arrived));
                    }
                    None if now >= renewal || table.is_stopping => return none,
                    _ => {}
                }
            }
            let _ = timeout_at(renewal.into(), changed.changed()).await;
        }
    }

    /// A client keeps nothing that the commands of its session touch, from this one on, as long as this lease lasts.
    pub fn name_session(&self, client: u64, session: SessionId, first: Sequence) {
        self.table.lock().clients.name_session(client, (session, first));
    }

    /// When the lease of this node ends.
    fn own_end(&self) -> Option<Instant> {
        let leading = self.trust.leading().map(|leading| leading.until);
        leading.or_else(|| self.table.lock().lease.map(|lease| lease.until)).filter(|end| *end > Instant::now())
    }

    /// This node is about to stop: its clients drop what they keep. Returns when they have, or when their leases have
    /// ended.
    pub async fn end_clients(&self) {
        self.table.lock().is_stopping = true;
        self.note_change();
        self.wait_until_end(|table| table.clients.end()).await;
    }
}

impl LeaseTable {
    fn announce(&mut self, committed: u64, now: Instant) -> u64 {
        let own = if self.clients.any(now) { self.heard(now) } else { committed };
        let announced = if bugs::is_enabled(Bug::AnnouncedUnheard) {
            committed
        } else {
            self.holders.heard_by_all(committed, now).min(own)
        };
        self.announced = self.announced.max(announced);
        announced
    }

    /// This commit index is about to be sent. Returns whether it is new to the node.
    fn tell(&mut self, node: NodeId, index: u64) -> bool {
        let told = self.told.entry(node).or_default();
        std::mem::replace(told, index.max(*told)) < index
    }

    fn lease(
        &mut self,
        holder: (NodeId, u64),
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
        let longest = if self.is_stopping { arrived } else { leading.until.min(arrived + LEASE_TIME) };
        let first = self.received();
        let until = self.holders.renew(holder, heard, first, longest, arrived);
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
        if self.clients.any(now) && !bugs::is_enabled(Bug::HeardBeforeClients) {
            self.clients.heard(now).unwrap_or(u64::MAX).min(self.touches.examined())
        } else {
            self.received()
        }
    }
}

#[cfg(test)]
mod tests;
