//! How a request reaches a node, and how it is repeated until it has a response.
//!
//! A [`Client`] knows the addresses of the nodes, and sends each request to one node at a time, over TCP. (A client in
//! the process of a node calls that node through memory instead.) Any node accepts a command, and forwards it to the
//! leader. A *try* sends a request once ([`Client::try_at`]). A *call* repeats tries until its deadline
//! ([`Client::call`]).
//!
//! For example, a mount submits a write with the session 7 and the sequence number 12:
//!
//! 1. [`Client::submit`] wraps the command in the request `Submit`, and the first try sends it to node 1.
//! 2. Node 1 forwards the command, and then dies. The connection breaks, so the write may or may not have been
//!    executed. From now on the call is *uncertain*.
//! 3. Further tries fail to connect to node 1. So the client leaves that node, and sends the same request to node 2.
//! 4. If the first try was executed, the state machine recognizes the two numbers, and returns the stored reply.
//!    Otherwise it executes the write now.
//!
//! Invariants:
//!
//! * A command is executed at most once, because all its tries have the same session and sequence number.
//! * A failed call says what is known. If any try of a command may have been executed, the failure is
//!   [`Failure::Unknown`]. After [`Failure::NoMajority`], the command will never be executed.
//! * A command is not executed late. Each try names the newest cluster time that the client has heard of, and the
//!   leader refuses the try as *late* if that time is too old. The client then tries again with a newer time, but only
//!   while the [program that waits](caller) is alive.
//! * A node that hangs does not block a call. A try has a time limit, and ends earlier if the node
//!   [falls silent](liveness), or if a read finds that it [lags](lag).
//!
//! [`nodes`] chooses the node. [`members`] learns the addresses of new nodes, so that a mount survives the nodes that
//! it was started with. The [`cache`] and the modules around it avoid requests while the client has a [`lease`].

mod admin;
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
use keelfs_fs::{self as fs, Answer, Query, Refusal};
use keelfs_net::{Identity, Keys, NodeId, Resolver, Start};
use keelfs_protocol::links::{ConnectionKind, Destination, Links};
use keelfs_protocol::*;
use nodes::Nodes;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::time::sleep_until;

/// How often a large command that was refused as late is repeated without its body, before the body is sent again.
const TRIES_WITHOUT_BODY: u32 = 16;
/// The client leaves a node at which the tries of one call have failed for this long.
const STAY_TIME: Duration = Duration::from_millis(500);
/// How long the client waits for a response after the time that it has given the node.
const GRACE: Duration = Duration::from_millis(500);
/// The first retry comes at once. The pause before each further one doubles, from the shortest to the longest.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A client of one cluster. Cloning shares the connections.
#[derive(Clone)]
pub struct Client {
    inner: Arc<ClientParts>,
    /// With write-behind, the cluster delegates inodes to a session, their *holder*. A read of such an inode makes the
    /// holder give it back, unless the read names the holder's own session. This is that session, once this client has
    /// asked for a delegation; until then it is 0.
    pub(super) holder_session: Arc<AtomicU64>,
}

/// What the clones of a [`Client`] share, even across sessions.
struct ClientParts {
    /// The node of this process. `None`: the client uses `nodes`.
    local_node: Option<Arc<dyn LocalNode>>,
    nodes: Mutex<Nodes>,
    links: Links,
    resolver: Resolver,
    /// Notified when a call has left its node for the next one, so that [`liveness`] checks the next node at once.
    node_changed: Arc<Notify>,
    /// The node that was last found [silent](liveness).
    silent: watch::Sender<Option<SocketAddr>>,
    /// Whether a test for [lag] is running.
    is_testing_lag: AtomicBool,
    /// The node that such a test has last found as a substitute for a lagging node.
    substitute: watch::Sender<Option<Substitute>>,
}

/// A node that has passed a test for [lag] while the node in use has failed it.
#[derive(Clone, Copy)]
struct Substitute {
    address: SocketAddr,
    found: Instant,
}

/// Why a client has no node to connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no address of a node was given: name at least one, as HOST:PORT")]
pub struct NoAddress;

/// Where a request goes.
#[derive(Clone)]
pub(super) enum Route {
    /// To the node of this process, through memory.
    Local(Arc<dyn LocalNode>),
    /// To the node at this address, over TCP.
    Remote(SocketAddr),
}

/// How a call repeats its request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    /// The request is repeated even if an earlier try may have been executed. A try over TCP takes at most `TRY_TIME`.
    Normal,
    /// As `Normal`, and a try is also given up if its node [lags](lag). This is for reads of the tree.
    AlsoIfLagging,
    /// As `Normal`, but a try may take the whole time of the call. On a slow link, a second copy of a large request
    /// would only delay the first one.
    WithoutTryLimit,
    /// The request is not repeated once a try may have been executed, because it takes long, or because a node would
    /// execute it again.
    OnlyIfNotExecuted,
}

impl Retry {
    /// Until when the node may work on a try that has `begun` at this time, in a call with this deadline.
    fn end_of_try(self, target: &Route, begun: Instant, deadline: Instant) -> Instant {
        match (target, self) {
            (Route::Remote(_), Retry::Normal | Retry::AlsoIfLagging) => deadline.min(begun + TRY_TIME),
            _ => deadline,
        }
    }
}

/// The result of a successful call.
pub(super) struct Answered<T> {
    pub(super) response: T,
    pub(super) body: Bytes,
    /// An earlier try may have been executed too.
    uncertain: bool,
    /// The node that has responded.
    pub(super) from: Route,
}

/// What a call remembers from one try to the next.
#[derive(Default)]
struct CallProgress {
    /// Some try may have been executed.
    uncertain: bool,
    failed_tries: u32,
    /// Since when the tries at the current node have failed.
    failing_since: Option<Instant>,
    /// Where the next try goes, if the last node has named another one.
    redirect: Option<Route>,
}

impl Client {
    /// A client of nodes without certificates. It does not connect yet. `cluster` is the id that the nodes must have;
    /// nil: any.
    pub fn new(addresses: Vec<SocketAddr>, cluster: uuid::Uuid) -> Result<Client, NoAddress> {
        Client::with_keys(addresses, cluster, None)
    }

    /// As [`Client::new`], with an optional certificate. If there is one, the nodes must have certificates of the same
    /// cluster.
    pub fn with_keys(addresses: Vec<SocketAddr>, cluster: uuid::Uuid, keys: Option<Keys>) -> Result<Client, NoAddress> {
        if addresses.is_empty() {
            return Err(NoAddress);
        }
        Ok(Client::from_parts(Identity { cluster, node: None, start: Start::default(), keys }, addresses, None))
    }

    /// A client of the node in this process.
    pub fn within(server: impl LocalNode) -> Client {
        Client::from_parts(server.identity().clone(), Vec::new(), Some(Arc::new(server)))
    }

    fn from_parts(own: Identity, addresses: Vec<SocketAddr>, local_node: Option<Arc<dyn LocalNode>>) -> Client {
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

    /// A client with the same connections, for another session.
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

    /// Add `holder_session` to a query or a read, so that the request does not end this client's own delegation.
    fn as_holder(&self, request: impl Call) -> Request {
        request.into().with_holder(self.holder_session())
    }

    /// Whether the certificate of this client is scoped to a directory, or to reading.
    pub fn is_scoped(&self) -> bool {
        self.inner.links.own.keys.as_ref().and_then(Keys::limit).is_some()
    }

    /// The addresses that this client tries, beginning with the preferred one.
    pub fn known_addresses(&self) -> Vec<SocketAddr> {
        self.inner.nodes.lock().all()
    }

    /// The path of the directory that this client sees as its root: `/`, unless its certificate is scoped.
    pub fn scope(&self) -> Vec<u8> {
        let limit = self.inner.links.own.keys.as_ref().and_then(Keys::limit);
        limit.map_or(b"/".into(), |limit| limit.path.clone())
    }

    /// The node of this process. `None`: this client uses nodes of other processes.
    pub fn node(&self) -> Option<NodeId> {
        self.inner.local_node.as_ref()?.identity().node
    }

    /// The node that is asked now. `None`: it is in this process.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.inner.nodes.lock().current()
    }

    // --- calls

    /// Have a command executed. The request already has its session and its sequence number.
    pub(super) async fn submit(
        &self,
        request: &fs::Request,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Executed, Failure> {
        // The leader refuses a try as late if the cluster time that the try names is too old. A command that does no
        // harm if it is late names no time, and so is never refused.
        let is_harmless = request.command.delivery().if_late == fs::IfLate::Harmless;
        let build_request = |wait_ms| {
            let submit = Submit { request: request.clone(), wait_ms };
            let heard = if is_harmless { None } else { self.heard_time() };
            // This pair is a `Call`. It is sent as `TimelySubmit` if it has a time, and otherwise as `Submit`.
            (submit, heard)
        };
        let Answered { response, uncertain, .. } =
            self.call(None, Retry::Normal, build_request, body, deadline).await?;
        Ok(Executed { outcome: response.outcome, uncertain: uncertain || response.uncertain })
    }

    /// Send queued entries of write-behind. `body` is the concatenation of their bodies.
    pub(super) async fn flush(
        &self,
        flush: &Flush,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<fs::DelegationStatus, Failure> {
        let request = |wait_ms| Flush { wait_ms, ..flush.clone() };
        let answered = self.call(None, Retry::WithoutTryLimit, request, body, deadline).await?;
        Ok(*answered.response?)
    }

    /// Run a query at any node, without the cache.
    pub(super) async fn query(
        &self,
        query: &Query,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        let ask = async |freshness| {
            let request = |wait_ms| RunQuery { query: query.clone(), freshness, wait_ms };
            let answer = self.ask_tree(request, deadline).await?.response;
            answer.map_err(Failure::Refused)
        };
        match ask(freshness).await {
            Err(failure) if lacks_confirmed_reads(&failure, freshness) => ask(Freshness::Linearizable).await,
            answer => answer,
        }
    }

    /// Read at most [`READ_BYTES_MAX`] bytes of a file at any node, without the cache.
    pub(super) async fn read(
        &self,
        range: FileRange,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<(Head, Bytes), Failure> {
        let ask = async |freshness| {
            let request = |wait_ms| ReadFile { range, freshness, wait_ms };
            let Answered { response, body, .. } = self.ask_tree(request, deadline).await?;
            Ok((response?, body))
        };
        match ask(freshness).await {
            Err(failure) if lacks_confirmed_reads(&failure, freshness) => ask(Freshness::Linearizable).await,
            read => read,
        }
    }

    /// Call any node with a request that changes nothing.
    pub(super) async fn ask<C: Call>(
        &self,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<C::Response, Failure> {
        Ok(self.ask_of(None, request, deadline).await?.response)
    }

    /// As [`Client::ask`], but also returns the body of the response, and the node that has responded. If `only` is
    /// set, all tries go to that node.
    pub(super) async fn ask_of<C: Call>(
        &self,
        only: Option<&Route>,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        without_unknown(self.call(only, Retry::Normal, request, &Bytes::new(), deadline).await)
    }

    /// As [`Client::ask_of`], for a read of the tree. Any node can answer such a read, so the call moves to another
    /// node if the one in use lags.
    pub(super) async fn ask_tree<C: Call>(
        &self,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        without_unknown(self.call(None, Retry::AlsoIfLagging, request, &Bytes::new(), deadline).await)
    }

    // --- the retry loop

    /// Send a request until a node answers it, or the time is up.
    ///
    /// `build_request` builds the request for each try, from the milliseconds that the node may take. If `only` is set,
    /// all tries go to that node.
    async fn call<C: Call>(
        &self,
        only: Option<&Route>,
        retry: Retry,
        build_request: impl Fn(u32) -> C,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        // Giving up a try at a silent node helps only if the request may then be repeated at another node.
        let may_repeat_elsewhere = only.is_none() && retry != Retry::OnlyIfNotExecuted;
        let is_read = retry == Retry::AlsoIfLagging;
        let is_large_command = C::IS_COMMAND && ConnectionKind::of(body) == ConnectionKind::Bulk;
        let mut progress = CallProgress::default();

        while Instant::now() < deadline {
            // Choose the node: the required one, the one that the last try has named, a substitute for a lagging node
            // of this process (the detour), or else the node in use.
            let detour = if is_read { self.detour() } else { None };
            let redirect = progress.redirect.take();
            let target = only.cloned().or(redirect).or(detour).or_else(|| self.target()).ok_or(Failure::NoMajority)?;
            let begun = Instant::now();
            let until = retry.end_of_try(&target, begun, deadline);

            let heard_before_try = self.heard_time();
            // A command names a cluster time as proof that its program was still alive at that time. So build the
            // request first, which fixes the time, and check the program afterwards. In the other order, the program
            // could die in between, and the leader would accept its command with a time from after its death.
            let request = build_request(wait_ms(until));
            if C::IS_COMMAND && caller::is_gone() {
                break;
            }

            let mut tried = tokio::select! {
                biased;
                tried = self.try_at(&target, request, body, deadline.min(until + GRACE)) => tried,
                () = self.falls_silent(&target, body), if may_repeat_elsewhere => Err(TryError::Unknown),
                // Giving up a try makes the call uncertain, and this branch is then disabled. So a call gives up at
                // most one try for lag. Otherwise, wrong results of the test for lag could interrupt a long read
                // forever.
                () = self.falls_behind(&target), if is_read && !progress.uncertain => Err(TryError::Unknown),
            };
            if is_large_command && self.may_be_late(&tried, heard_before_try) {
                tried = Box::pin(self.try_without_body(&target, &build_request, deadline)).await;
            }

            match tried {
                Ok((response, body)) => {
                    return Ok(Answered { response, body, uncertain: progress.uncertain, from: target });
                }
                // Another client holds a delegation that this request needs, and has not given it back yet. The node is
                // not at fault, so stay with it. The pause stays short, because during a longer pause the other client
                // could get a new delegation.
                Err(TryError::Borrowed) if has_time_for_recall(deadline) => {
                    progress.failing_since = None;
                    sleep_until((begun + PAUSE_MIN).into()).await;
                    continue;
                }
                Err(error) => self.handle_error::<C>(error, &target, &mut progress)?,
            }
            if progress.uncertain && retry == Retry::OnlyIfNotExecuted {
                break;
            }

            progress.failed_tries += 1;
            self.leave_if_failing(&target, begun, until, &mut progress);
            sleep_until(deadline.min(Instant::now() + pause(progress.failed_tries)).into()).await;
        }
        Err(if progress.uncertain { Failure::Unknown } else { Failure::NoMajority })
    }

    /// Prepare the next try of a call after this error. `Err`: no further try can help, and the call ends with this
    /// failure.
    fn handle_error<C: Call>(
        &self,
        error: TryError,
        target: &Route,
        progress: &mut CallProgress,
    ) -> Result<(), Failure> {
        let may_have_changed = progress.uncertain && C::IS_COMMAND;
        match error {
            TryError::Unreadable { why } => return Err(Failure::Damaged(why)),
            // A refusal says that nothing was changed. If an earlier try may have changed something, the call goes on
            // instead (see the last arm).
            TryError::Unsupported if !may_have_changed => return Err(Refusal::Unsupported.into()),
            // The client's certificate does not allow the request. The response to a command has no way to say
            // `Denied`, so this arm need not check `may_have_changed`.
            TryError::Denied => return Err(Refusal::NotPermitted.into()),
            // The node of this process has stopped, so this process is ending.
            TryError::Stopped { why } if matches!(target, Route::Local(_)) => {
                return Err(if progress.uncertain { Failure::Unknown } else { Failure::Stopped(why) });
            }
            // The call has no time left to wait for the delegation again.
            TryError::Borrowed => return Err(if may_have_changed { Failure::Unknown } else { Failure::Borrowed }),

            TryError::NotLeader { leader: Some((_, address)) } => progress.redirect = Some(Route::Remote(address)),
            TryError::NotLeader { leader: None } | TryError::Late => {}
            TryError::NoMajority | TryError::Unavailable(_) | TryError::Stopped { .. } => match target {
                // The node of this process cannot be left. But if it is a witness, it names a data node to try.
                Route::Local(server) => progress.redirect = server.data_node().map(Route::Remote),
                Route::Remote(_) => self.leave(target),
            },
            // `Unsupported` gets here only if the call is uncertain already.
            TryError::Unknown | TryError::Unsupported => progress.uncertain = true,
        }
        Ok(())
    }

    /// After a failed try, which had the time from `begun` to `until`: leave its node if that node hangs or keeps
    /// failing. One quick failure is no reason to leave, because a healthy node ends a try when it learns of a new
    /// leader.
    fn leave_if_failing(&self, target: &Route, begun: Instant, until: Instant, progress: &mut CallProgress) {
        let now = Instant::now();
        // The node hangs if the try has used nearly all of its time, unless that time was short anyway.
        let has_used_its_time = now + GRACE >= until;
        let has_taken_long = now >= begun + STAY_TIME;
        let hangs = has_used_its_time && has_taken_long;
        let failing_since = *progress.failing_since.get_or_insert(now);
        let keeps_failing = now >= failing_since + STAY_TIME;
        if hangs || keeps_failing {
            self.leave(target);
            progress.failing_since = None;
        }
    }

    /// The newest cluster time that a response has named.
    fn heard_time(&self) -> Option<fs::ClusterTime> {
        *self.inner.links.heard.lock()
    }

    /// Whether the leader may have refused a try as late. The protocol has no response of its own for that refusal. It
    /// arrives as `NotLeader` without a leader, as other failures do, but always brings a newer cluster time.
    fn may_be_late<T>(&self, tried: &Result<T, TryError>, heard_before_try: Option<fs::ClusterTime>) -> bool {
        matches!(tried, Err(TryError::NotLeader { leader: None })) && self.heard_time() > heard_before_try
    }

    /// Repeat a large command that the leader has refused as late. On a slow link, sending the body takes so long that
    /// each try with it could be late again. So the leader keeps the body, and these tries send only the command.
    ///
    /// If the leader no longer has the body, or the tries stay late, this returns `NotLeader`. That error makes
    /// [`Client::call`] try again, with the body.
    async fn try_without_body<C: Call>(
        &self,
        target: &Route,
        build_request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<(C::Response, Bytes), TryError> {
        let until = deadline.min(Instant::now() + TRY_TIME);
        for _ in 0..TRIES_WITHOUT_BODY {
            let heard_before_try = self.heard_time();
            let request = build_request(wait_ms(until));
            if caller::is_gone() || Instant::now() >= until {
                break;
            }
            match self.try_at(target, request, &Bytes::new(), deadline.min(until + GRACE)).await {
                Ok((response, _)) if C::may_lack_body(&response) => break,
                tried if self.may_be_late(&tried, heard_before_try) => {}
                tried => return tried,
            }
        }
        Err(TryError::NotLeader { leader: None })
    }

    /// The node in use. `None`: the client has no address.
    fn target(&self) -> Option<Route> {
        match &self.inner.local_node {
            Some(server) => Some(Route::Local(server.clone())),
            None => self.inner.nodes.lock().current().map(Route::Remote),
        }
    }

    /// Use the next node instead of this one, for all calls. The node of this process is never left.
    fn leave(&self, target: &Route) {
        if let Route::Remote(address) = target {
            self.inner.nodes.lock().leave(*address);
            self.inner.node_changed.notify_one();
            self.end_detour();
        }
    }

    // --- single tries

    /// Send a request to one node, once. Returns the response and its body.
    async fn try_at<C: Call>(
        &self,
        target: &Route,
        request: C,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<(C::Response, Bytes), TryError> {
        let request = self.as_holder(request);
        let (response, response_body) = match target {
            Route::Local(server) => server.answer_client(request, body.clone()).await,
            Route::Remote(address) => {
                let to = Destination { address: *address, node: None, lane: ConnectionKind::of(body) };
                self.inner.links.send(to, request, body.clone(), deadline).await?
            }
        };
        Ok((C::from_response(response)?, response_body))
    }

    /// Ask one node once, and wait only briefly. `None`: the try has failed.
    pub(super) async fn ask_at<C: Call>(
        &self,
        node: SocketAddr,
        request: impl FnOnce(u32) -> C,
        deadline: Instant,
    ) -> Option<(C::Response, Bytes)> {
        let deadline = deadline.min(Instant::now() + LEASED_REQUEST_TIME);
        self.try_at(&Route::Remote(node), request(wait_ms(deadline)), &Bytes::new(), deadline).await.ok()
    }

    /// Ask the node in use whether this session holds no lock, delegation or deleted file. An idle mount then renews
    /// the session less often. `false` also if the node cannot tell, or does not respond.
    pub(super) async fn may_idle(&self, session: fs::SessionId) -> bool {
        let Some(node) = self.address() else { return false };
        // A node whose state is older than `heard` may lack this client's last commands, and so answers `false`.
        let Some(heard) = self.heard_time() else { return false };
        let answer = self.ask_at(node, |_| MayRest { session, heard }, Instant::now() + LEASED_REQUEST_TIME).await;
        answer.is_some_and(|(may_idle, _)| may_idle)
    }

    /// Renew the lease with the number `lease`, and wait for the next invalidation. `dropped` is the log index up to
    /// which the cache has applied the invalidations. If `dropped` is `None`, the lease is given back instead.
    pub(super) async fn renew_lease(
        &self,
        node: SocketAddr,
        lease: u64,
        dropped: Option<u64>,
    ) -> Result<Renewal, TryError> {
        let to = Destination { address: node, node: None, lane: ConnectionKind::Renewal };
        let deadline = Instant::now() + LEASED_REQUEST_TIME;
        let request = RenewLease { client: lease, dropped };
        let (renewal, _) = self.inner.links.ask(to, request, Bytes::new(), deadline).await?;
        Ok(renewal)
    }

    /// Read a range ahead, at the node of the lease. This uses the connection for much data, so that small requests
    /// need not wait. `None`: the try has failed, or the read was refused.
    pub(super) async fn read_ahead(&self, node: SocketAddr, range: FileRange) -> Option<(LeasedHead, Bytes)> {
        let to = Destination { address: node, node: None, lane: ConnectionKind::Bulk };
        let deadline = Instant::now() + LEASED_REQUEST_TIME;
        let request = self.as_holder(LeasedRead { range, wait_ms: wait_ms(deadline) });
        let (response, bytes) = self.inner.links.send(to, request, Bytes::new(), deadline).await.ok()?;
        let Ok(Ok(head)) = LeasedRead::from_response(response) else { return None };
        Some((head, bytes))
    }
}

/// Whether a node of an earlier release has refused [`Freshness::Confirmed`]. Such nodes ask a majority for every
/// linearizable read, so the caller gets the same guarantee by asking again with [`Freshness::Linearizable`].
fn lacks_confirmed_reads(failure: &Failure, freshness: Freshness) -> bool {
    freshness == Freshness::Confirmed && *failure == Failure::Refused(Refusal::Unsupported)
}

/// Whether a call has time for another try that waits until a delegation is given back. A shorter try would probably
/// time out, and the call would then report a missing majority instead of the delegation.
fn has_time_for_recall(deadline: Instant) -> bool {
    Instant::now() + 2 * RECALL_TIME_MIN < deadline
}

/// For a request that changes nothing: turn `Unknown` into `NoMajority`. It does not matter whether a try was executed.
fn without_unknown<T>(result: Result<T, Failure>) -> Result<T, Failure> {
    result.map_err(|failure| if failure == Failure::Unknown { Failure::NoMajority } else { failure })
}

/// The pause after so many failed tries: none after the first one, and then a doubling one.
fn pause(failed_tries: u32) -> Duration {
    if failed_tries == 1 {
        return Duration::ZERO;
    }
    // The second failure is followed by `PAUSE_MIN`, with no doubling. The limit of 10 only keeps the shift from
    // overflowing: `PAUSE_MAX` is reached earlier.
    let doublings = (failed_tries - 2).min(10);
    PAUSE_MIN.saturating_mul(1 << doublings).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests;
