//! The way from a front end into the cluster.
//!
//! A client sends each request to one node at a time: the node of its own process, through memory, or one of several
//! nodes, through a connection. [`Client::call`] repeats it until its deadline. A repeated command keeps its session
//! and sequence number, so it is executed once, however often it arrives. When time runs out, the client knows whether
//! a try may have been executed: only then is the outcome unknown.
//!
//! A client asks for the members from time to time, so that a mount survives the nodes that it was started with.

pub mod ahead;
pub mod cache;
pub mod caller;
pub mod changes;
pub mod contents;
pub mod events;
mod lag;
pub mod lease;
mod liveness;
mod members;
pub mod nodes;
mod reading;
pub mod view;

use bytes::Bytes;
use keelfs_base::timing::{LEASED_REQUEST_TIME, RECALL_TIME_MIN, TRY_TIME};
use keelfs_fs::{self as fs, Answer, LogIndex, Query, Refusal};
use keelfs_net::{Identity, Keys, NetError, NodeAddress, NodeId, Resolver, Start};
use keelfs_protocol::links::{ConnectionKind, Links, Destination};
use keelfs_protocol::*;
use nodes::Nodes;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::time::sleep_until;

/// How often a late command is repeated before its body is sent again.
const TRIES_WITHOUT_BODY: u32 = 16;
/// A node that keeps failing a request for so long is left.
const STAY_TIME: Duration = Duration::from_millis(500);
/// The response may come so much later than the deadline that the node was given.
const GRACE: Duration = Duration::from_millis(500);
/// The pause before the second retry. It doubles up to the longest. The first retry comes at once.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A client of one cluster. Cloning shares the connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<ClientParts>,
    /// The session whose delegation the reads of this client do not recall; 0: none.
    pub(super) holder_session: Arc<AtomicU64>,
}

struct ClientParts {
    /// The node of this process. `None`: the client uses `nodes`.
    local_node: Option<Arc<dyn LocalNode>>,
    nodes: Mutex<Nodes>,
    links: Links,
    resolver: Resolver,
    /// A request has left its node for the next one.
    node_changed: Arc<Notify>,
    /// The node that was last found [silent](liveness).
    silent: watch::Sender<Option<SocketAddr>>,
    is_testing_lag: AtomicBool,
    /// The node that has last passed a test for [lag] instead of the node in use, and when.
    substitute: watch::Sender<Option<(SocketAddr, Instant)>>,
}

/// Why a client has no node to connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no address of a node was given: name at least one, as HOST:PORT")]
pub struct NoAddress;

/// Where a request goes.
#[derive(Clone)]
pub(super) enum Route {
    Local(Arc<dyn LocalNode>),
    Remote(SocketAddr),
}

/// Whether a request is sent again when it is unknown if an earlier try was executed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    Normal,
    /// Yes, and also if the node [lags](lag).
    AlsoIfLagging,
    /// Yes, but a try has all the time: on a slow link, a second copy would only delay the first one.
    WithoutTryLimit,
    /// It takes long, or a node would execute it again.
    OnlyIfNotExecuted,
}

/// A response, and what is known about earlier tries.
pub(super) struct Answered<T> {
    pub(super) response: T,
    pub(super) body: Bytes,
    /// An earlier try may have been executed too.
    uncertain: bool,
    pub(super) from: Route,
}

impl Client {
    /// A client of nodes without keys. It does not connect yet. `cluster`: the id that the nodes must have; nil: any.
    pub fn new(addresses: Vec<SocketAddr>, cluster: uuid::Uuid) -> Result<Client, NoAddress> {
        Client::with_keys(addresses, cluster, None)
    }

    /// The same. With keys, the nodes must have keys of the same cluster.
    pub fn with_keys(addresses: Vec<SocketAddr>, cluster: uuid::Uuid, keys: Option<Keys>) -> Result<Client, NoAddress> {
        if addresses.is_empty() {
            return Err(NoAddress);
        }
        Ok(Client::of(Identity { cluster, node: None, start: Start::default(), keys }, addresses, None))
    }

    /// A client of the node in this process.
    pub fn within(server: impl LocalNode) -> Client {
        Client::of(server.identity().clone(), Vec::new(), Some(Arc::new(server)))
    }

    fn of(own: Identity, addresses: Vec<SocketAddr>, local_node: Option<Arc<dyn LocalNode>>) -> Client {
        let inner = ClientParts {
            local_node,
            nodes: Mutex::new(Nodes::new(addresses)),
            links: Links::new(own),
            resolver: Resolver::default(),
            node_changed: Arc::default(),
            silent: watch::Sender::default(),
            is_testing_lag: AtomicBool::default(),
            substitute: watch::Sender::default(),
        };
        Client { inner: Arc::new(inner), holder_session: Arc::default() }
    }

    /// The same connections, for another session.
    pub(super) fn for_session(&self) -> Client {
        Client { inner: self.inner.clone(), holder_session: Arc::default() }
    }

    /// The id that the nodes must have; nil: any.
    pub fn cluster(&self) -> uuid::Uuid {
        self.inner.links.own.cluster
    }

    /// The session that has last asked for a delegation; 0: none.
    pub(super) fn holder_session(&self) -> fs::SessionId {
        fs::SessionId(self.holder_session.load(SeqCst))
    }

    fn as_holder(&self, request: impl Call) -> Request {
        request.into().with_holder(self.holder_session())
    }

    /// The status of the first node that answers.
    pub async fn status(&self, deadline: Instant) -> Result<NodeStatus, Failure> {
        Ok(*self.ask(|_| GetStatus {}, deadline).await?)
    }

    /// The status of the node at this address. `Err` says why it cannot be asked.
    pub async fn status_of(&self, address: SocketAddr, deadline: Instant) -> Result<NodeStatus, NetError> {
        let refused = |why: String| NetError::Refused { address, why };
        let request = Request::from(GetStatus {}).message(Bytes::new()).map_err(|e| refused(e.to_string()))?;
        let (response, _) =
            self.inner.links.call(Destination { address, node: None, lane: ConnectionKind::Small }, request, deadline).await?;
        GetStatus::from_response(response).map(|status| *status).map_err(|e| refused(e.to_string()))
    }

    /// The wall clock of the node at this address, as the time since 1970. `None`: it does not answer, or runs an
    /// earlier release.
    pub async fn clock_of(&self, address: SocketAddr, deadline: Instant) -> Option<Duration> {
        let (nanos, _) = self.ask_at(address, |_| GetClock {}, deadline).await?;
        Some(Duration::from_nanos(nanos))
    }

    /// The metrics of the node in use, in the text format of Prometheus. Nodes of earlier releases refuse this as
    /// [`Refusal::Unsupported`].
    pub async fn metrics(&self, deadline: Instant) -> Result<String, Failure> {
        self.ask(|_| GetMetrics {}, deadline).await
    }

    /// Whether the key of this client is limited to a directory, or to reading.
    pub fn is_limited(&self) -> bool {
        self.inner.links.own.keys.as_ref().and_then(Keys::limit).is_some()
    }

    /// The addresses that this client tries, beginning with the preferred one.
    pub fn known_addresses(&self) -> Vec<SocketAddr> {
        self.inner.nodes.lock().all()
    }

    /// The directory of the whole tree that is the root for this client.
    pub fn scope(&self) -> Vec<u8> {
        self.inner.links.own.keys.as_ref().and_then(Keys::limit).map_or(b"/".into(), |limit| limit.path.clone())
    }

    /// The node of this process. `None`: this client uses nodes of other processes.
    pub fn node(&self) -> Option<NodeId> {
        self.inner.local_node.as_ref()?.identity().node
    }

    /// The membership as this member knows it. `None`: the member does not answer.
    pub async fn roster_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<Roster> {
        Some(*self.ask_member(node, address, GetRoster {}, deadline).await?)
    }

    /// The metrics of this member, in the text format of Prometheus. `None`: it does not answer, or runs an earlier
    /// release.
    pub async fn metrics_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<String> {
        self.ask_member(node, address, GetMetrics {}, deadline).await
    }

    /// The newest format of the state that this member reads. `None`: it does not answer, or runs an earlier release.
    pub async fn format_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<u32> {
        self.ask_member(node, address, GetFormat {}, deadline).await
    }

    /// The losses of queued changes that this member knows. `None`: it does not answer, or runs an earlier release.
    pub async fn losses_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<Vec<fs::Loss>> {
        let query = RunQuery { query: Query::Losses, freshness: Freshness::Nearest, wait_ms: wait_ms(deadline) };
        crate::ask::typed(self.ask_member(node, address, query, deadline).await?.ok()?).ok()
    }

    /// The fenced and restarted programs that this member knows. `None`: it does not answer, or runs an earlier release.
    pub async fn incidents_of(
        &self,
        node: NodeId,
        address: SocketAddr,
        deadline: Instant,
    ) -> Option<Vec<fs::Incident>> {
        let query = RunQuery { query: Query::Incidents, freshness: Freshness::Nearest, wait_ms: wait_ms(deadline) };
        crate::ask::typed(self.ask_member(node, address, query, deadline).await?.ok()?).ok()
    }

    /// The mounts, and the changes of the last seconds. `None`: the member does not answer, runs an earlier release, or
    /// does not tell this key.
    pub async fn activity_of(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<fs::Activity> {
        self.ask_member(node, address, GetActivity {}, deadline).await
    }

    /// The same from the node in use. Nodes of earlier releases refuse this as [`Refusal::Unsupported`].
    pub async fn activity(&self, deadline: Instant) -> Result<fs::Activity, Failure> {
        self.ask(|_| GetActivity {}, deadline).await
    }

    /// The labels of the mounts that may still use files which were deleted at this place. Not for limited keys.
    pub async fn users_of_deleted(&self, place: &fs::FormerPlace, deadline: Instant) -> Result<Vec<String>, Failure> {
        self.ask(|wait_ms| GetUsersOfDeleted { place: place.clone(), wait_ms }, deadline).await
    }

    /// The files that are open on the mounts which use this member. Takes two seconds. `None`: the member does not answer,
    /// runs an earlier release, or does not tell this key.
    pub async fn open_files_at(&self, node: NodeId, address: SocketAddr, deadline: Instant) -> Option<Vec<OpenFiles>> {
        self.ask_member(node, address, ListOpenFiles {}, deadline).await
    }

    /// Ask one member, once. The node of this process answers through memory.
    async fn ask_member<C: Call>(
        &self,
        node: NodeId,
        address: SocketAddr,
        request: C,
        deadline: Instant,
    ) -> Option<C::Response> {
        let target = match &self.inner.local_node {
            Some(server) if self.node() == Some(node) => Route::Local(server.clone()),
            _ => Route::Remote(address),
        };
        Some(self.try_at(&target, request, &Bytes::new(), deadline).await.ok()?.0)
    }

    /// The state's hash right after an entry, at the first node that answers, once it has applied the entry. `None`:
    /// not applied in time, or no longer known there.
    pub async fn hash_at(&self, index: LogIndex, deadline: Instant) -> Result<Option<u128>, Failure> {
        self.ask(|wait_ms| GetHash { index, wait_ms }, deadline).await
    }

    /// The first invariant that does not hold in the state of the node in use. `None`: all hold.
    pub async fn check(&self, deadline: Instant) -> Result<Option<String>, Failure> {
        Ok(without_unknown(self.call(None, Retry::OnlyIfNotExecuted, |_| CheckState {}, &Bytes::new(), deadline).await)?.response)
    }

    /// Have the node in use read and verify everything that it stores. Returns the number of that pass; `None`: too
    /// many are waiting.
    pub async fn scrub(&self, repair: bool, deadline: Instant) -> Result<Option<u64>, Failure> {
        self.ask(|_| StartScrub { repair }, deadline).await
    }

    /// Whether the node in use reaches a program at this address that answers with `token`. `None`: the node does not
    /// answer, or runs an earlier release, which does not know this request.
    pub async fn reaches(
        &self,
        address: &NodeAddress,
        token: uuid::Uuid,
        deadline: Instant,
    ) -> Option<Result<(), String>> {
        let request = TestAddress { node_address: address.clone(), token };
        self.try_at(&self.target()?, request, &Bytes::new(), deadline).await.ok().map(|(reached, _)| reached)
    }

    /// Have the leader change the membership. The inner `Err` is a refusal with its reason: nothing was changed.
    pub async fn change_members(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<Result<MemberChanged, String>, Failure> {
        let request = |wait_ms| ChangeMembers { change: change.clone(), wait_ms };
        Ok(self.call(None, Retry::OnlyIfNotExecuted, request, &Bytes::new(), deadline).await?.response)
    }

    pub(super) async fn submit(
        &self,
        request: &fs::Request,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Executed, Failure> {
        let is_harmless = request.command.delivery().if_late == fs::IfLate::Harmless;
        let heard = || self.inner.links.heard.lock().filter(|_| !is_harmless);
        let submit = |wait_ms| (Submit { request: request.clone(), wait_ms }, heard());
        let Answered { response, uncertain, .. } = self.call(None, Retry::Normal, submit, body, deadline).await?;
        let Executed { outcome, uncertain: so_far } = response;
        Ok(Executed { outcome, uncertain: uncertain || so_far })
    }

    /// Whether the node in use has applied the commands of this client, and finds that the session holds nothing.
    pub(super) async fn may_idle(&self, session: fs::SessionId) -> bool {
        let (Some(node), Some(heard)) = (self.address(), *self.inner.links.heard.lock()) else { return false };
        let answer = self.ask_at(node, |_| MayRest { session, heard }, Instant::now() + LEASED_REQUEST_TIME).await;
        matches!(answer, Some((true, _)))
    }

    pub(super) async fn flush(&self, flush: &Flush, body: &Bytes, deadline: Instant) -> Result<fs::Receipt, Failure> {
        let request = |wait_ms| Flush { wait_ms, ..flush.clone() };
        Ok(*self.call(None, Retry::WithoutTryLimit, request, body, deadline).await?.response?)
    }

    pub(super) async fn query(
        &self,
        query: &Query,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        let ask = async |freshness| {
            let request = |wait_ms| RunQuery { query: query.clone(), freshness, wait_ms };
            let answer = self.ask_tree(request, deadline).await.map(|answered| answered.response);
            answer?.map_err(Failure::Refused)
        };
        match ask(freshness).await {
            Err(failure) if has_always_confirmed(&failure, freshness) => ask(Freshness::Linearizable).await,
            answer => answer,
        }
    }

    /// At most [`READ_BYTES_MAX`] bytes.
    pub(super) async fn read(
        &self,
        range: FileRange,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<(Head, Bytes), Failure> {
        let ask = async |freshness| {
            let read = |wait_ms| ReadFile { range, freshness, wait_ms };
            let Answered { response, body, .. } = self.ask_tree(read, deadline).await?;
            Ok((response?, body))
        };
        match ask(freshness).await {
            Err(failure) if has_always_confirmed(&failure, freshness) => ask(Freshness::Linearizable).await,
            read => read,
        }
    }

    /// The node that is asked now. `None`: it is in this process.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.inner.nodes.lock().current()
    }

    /// Tell a node that this client has dropped what entries up to `dropped` touch, and wait for what to drop next.
    pub(super) async fn renew_lease(
        &self,
        node: SocketAddr,
        client: u64,
        dropped: Option<u64>,
    ) -> Result<Renewal, TryError> {
        let to = Destination { address: node, node: None, lane: ConnectionKind::Renewal };
        let (request, deadline) = (RenewLease { client, dropped }, Instant::now() + LEASED_REQUEST_TIME);
        self.inner.links.ask(to, request, Bytes::new(), deadline).await.map(|(renewal, _)| renewal)
    }

    /// Read ahead at one node, once, without delaying small requests.
    pub(super) async fn read_ahead(&self, node: SocketAddr, range: FileRange) -> Option<(LeasedHead, Bytes)> {
        let (to, deadline) = (Destination { address: node, node: None, lane: ConnectionKind::Bulk }, Instant::now() + LEASED_REQUEST_TIME);
        let request = LeasedRead { range, wait_ms: wait_ms(deadline) };
        let (response, bytes) =
            self.inner.links.send(to, self.as_holder(request), Bytes::new(), deadline).await.ok()?;
        Some((LeasedRead::from_response(response).ok()?.ok()?, bytes))
    }

    /// Ask one node, once.
    pub(super) async fn ask_at<C: Call>(
        &self,
        node: SocketAddr,
        request: impl FnOnce(u32) -> C,
        deadline: Instant,
    ) -> Option<(C::Response, Bytes)> {
        let deadline = deadline.min(Instant::now() + LEASED_REQUEST_TIME);
        self.try_at(&Route::Remote(node), request(wait_ms(deadline)), &Bytes::new(), deadline).await.ok()
    }

    /// Ask something that changes nothing.
    pub(super) async fn ask<C: Call>(
        &self,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<C::Response, Failure> {
        Ok(self.ask_of(None, request, deadline).await?.response)
    }

    /// The same. `only`: no other node can answer.
    pub(super) async fn ask_of<C: Call>(
        &self,
        only: Option<&Route>,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        without_unknown(self.call(only, Retry::Normal, request, &Bytes::new(), deadline).await)
    }

    /// The same for a read of the tree, which every node answers alike.
    pub(super) async fn ask_tree<C: Call>(
        &self,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        without_unknown(self.call(None, Retry::AlsoIfLagging, request, &Bytes::new(), deadline).await)
    }

    /// Send a request until a node answers it, or the time is up. `request` gets the milliseconds that the node may
    /// take.
    async fn call<C: Call>(
        &self,
        only: Option<&Route>,
        retry: Retry,
        request: impl Fn(u32) -> C,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        let mut uncertain = false;
        let mut tries = 0;
        let mut failing_since = None;
        let mut redirect = None;
        let may_change_node = only.is_none() && retry != Retry::OnlyIfNotExecuted;
        let is_read = retry == Retry::AlsoIfLagging;
        while Instant::now() < deadline {
            let detour = if is_read { self.detour() } else { None };
            let target = only.cloned().or_else(|| redirect.take()).or(detour).or_else(|| self.target());
            let target = target.ok_or(Failure::NoMajority)?;
            let begun = Instant::now();
            let until = match (&target, retry) {
                (Route::Remote(_), Retry::Normal | Retry::AlsoIfLagging) => deadline.min(begun + TRY_TIME),
                _ => deadline,
            };
            let heard = *self.inner.links.heard.lock();
            let whole = request(wait_ms(until));
            // In this order: the caller has lived after the time that the request names.
            if C::IS_COMMAND && caller::is_gone() {
                break;
            }
            let mut tried = tokio::select! {
                biased;
                tried = self.try_at(&target, whole, body, deadline.min(until + GRACE)) => tried,
                () = self.falls_silent(&target, body), if may_change_node => Err(TryError::Unknown),
                // Only once, so that wrong verdicts cannot starve a long read.
                () = self.falls_behind(&target), if is_read && !uncertain => Err(TryError::Unknown),
            };
            if C::IS_COMMAND && ConnectionKind::of(body) == ConnectionKind::Bulk && self.may_be_late(&tried, heard) {
                tried = Box::pin(self.try_without_body(&target, &request, deadline)).await;
            }
            match tried {
                Ok((response, body)) => return Ok(Answered { response, body, uncertain, from: target }),
                Err(TryError::Unreadable { why }) => return Err(Failure::Damaged(why)),
                Err(TryError::Unsupported) if !uncertain || !C::IS_COMMAND => return Err(Refusal::Unsupported.into()),
                Err(TryError::Denied) => return Err(Refusal::NotPermitted.into()),
                // This process is ending, so there is no other try.
                Err(TryError::Stopped { why }) if matches!(target, Route::Local(_)) => {
                    return Err(if uncertain { Failure::Unknown } else { Failure::Stopped(why) });
                }
                // A try in the remaining time would hardly get its response, and then hide the cause.
                Err(TryError::Borrowed) if Instant::now() + 2 * RECALL_TIME_MIN >= deadline => {
                    return Err(if uncertain && C::IS_COMMAND { Failure::Unknown } else { Failure::Borrowed });
                }
                // The node has waited, and works. During a longer pause, the holder could borrow again.
                Err(TryError::Borrowed) => {
                    failing_since = None;
                    sleep_until((begun + PAUSE_MIN).into()).await;
                    continue;
                }
                Err(TryError::NotLeader { leader: Some((_, address)) }) => redirect = Some(Route::Remote(address)),
                Err(TryError::NotLeader { leader: None } | TryError::Late) => {}
                Err(TryError::NoMajority | TryError::Unavailable(_) | TryError::Stopped { .. }) => match &target {
                    Route::Local(server) => redirect = server.data_node().map(Route::Remote),
                    Route::Remote(_) => self.leave(&target),
                },
                Err(TryError::Unknown | TryError::Unsupported) => uncertain = true,
            }
            tries += 1;
            if uncertain && retry == Retry::OnlyIfNotExecuted {
                break;
            }
            // One failure is no reason to leave a node: it ends a try when it learns of a new leader.
            let now = Instant::now();
            let has_used_its_time = now + GRACE >= until && now >= begun + STAY_TIME;
            let since = *failing_since.get_or_insert(now);
            if has_used_its_time || now >= since + STAY_TIME {
                self.leave(&target);
                failing_since = None;
            }
            sleep_until(deadline.min(Instant::now() + pause(tries)).into()).await;
        }
        Err(if uncertain { Failure::Unknown } else { Failure::NoMajority })
    }

    /// Whether the leader's barrier may have refused a try that began when this client had `heard` of this time.
    fn may_be_late<T>(&self, tried: &Result<T, TryError>, heard: Option<fs::ClusterTime>) -> bool {
        matches!(tried, Err(TryError::NotLeader { leader: None })) && *self.inner.links.heard.lock() > heard
    }

    /// Repeat a late command without its body, which the leader has kept. On a slow link, a try with the body could be
    /// late every time.
    async fn try_without_body<C: Call>(
        &self,
        target: &Route,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<(C::Response, Bytes), TryError> {
        let until = deadline.min(Instant::now() + TRY_TIME);
        for _ in 0..TRIES_WITHOUT_BODY {
            let heard = *self.inner.links.heard.lock();
            let request = request(wait_ms(until));
            if caller::is_gone() || Instant::now() >= until {
                break;
            }
            match self.try_at(target, request, &Bytes::new(), deadline.min(until + GRACE)).await {
                Ok((response, _)) if C::may_lack_body(&response) => break,
                tried if self.may_be_late(&tried, heard) => {}
                tried => return tried,
            }
        }
        Err(TryError::NotLeader { leader: None })
    }

    /// Send a request to one node, once.
    async fn try_at<C: Call>(
        &self,
        target: &Route,
        request: C,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<(C::Response, Bytes), TryError> {
        let request = self.as_holder(request);
        let (response, body) = match target {
            Route::Local(server) => server.answer_client(request, body.clone()).await,
            Route::Remote(address) => {
                let to = Destination { address: *address, node: None, lane: ConnectionKind::of(body) };
                self.inner.links.send(to, request, body.clone(), deadline).await?
            }
        };
        Ok((C::from_response(response)?, body))
    }

    fn target(&self) -> Option<Route> {
        match &self.inner.local_node {
            Some(server) => Some(Route::Local(server.clone())),
            None => self.inner.nodes.lock().current().map(Route::Remote),
        }
    }

    fn leave(&self, target: &Route) {
        if let Route::Remote(address) = target {
            self.inner.nodes.lock().leave(*address);
            self.inner.node_changed.notify_one();
            self.end_detour();
        }
    }
}

/// Nodes of earlier releases do not know [`Freshness::Confirmed`], because they always ask a majority.
fn has_always_confirmed(failure: &Failure, freshness: Freshness) -> bool {
    freshness == Freshness::Confirmed && *failure == Failure::Refused(Refusal::Unsupported)
}

/// The result of a request that changes nothing. It does not matter then whether a try was executed.
fn without_unknown<T>(result: Result<T, Failure>) -> Result<T, Failure> {
    result.map_err(|failure| if failure == Failure::Unknown { Failure::NoMajority } else { failure })
}

/// The pause after so many tries: none, then doubling.
fn pause(tries: u32) -> Duration {
    match tries {
        1 => Duration::ZERO,
        n => PAUSE_MIN.saturating_mul(1 << (n - 2).min(10)).min(PAUSE_MAX),
    }
}

#[cfg(test)]
mod tests;
