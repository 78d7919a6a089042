//! The response to each request.
//!
//! [`Server::handle`] decodes a message, and the `match` in `Server::execute` calls the handler for its type of
//! request. For example, `Submit` with a write goes to [`Server::submit`], which checks the command, and has the leader
//! propose it. `RunQuery` goes to the [`Reader`]. A request waits for the leader only while this node is in contact
//! with a leader, so that the client of a node that is cut off soon tries another node.
//!
//! Many handlers get these values:
//!
//! * `wait_ms`: how long the client waits for the response.
//! * `client_time`: the newest cluster time that the client of a command knows. The leader refuses the command as
//!   *late* if that time is too old. `None`: the request carries no time.
//! * `holder`: the session of a reading client that holds a delegation, and must not wait for its own delegation.
//!   Otherwise it is session 0, which here and elsewhere means "no session".
//!
//! The order in this file: decoding and the `match`; the simple handlers; those that wait for the leader, with their
//! helpers; the checks of commands.

use super::leader::LeaderClient;
use super::open_files::OpenFilesPoll;
use super::reading::{ReadOptions, Reader};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use keelfs_base::limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX};
use keelfs_base::telemetry::timings::Timings;
use keelfs_base::timing::{LEADERLESS_TIME, RECALL_TRY_TIME};
use keelfs_fs::{self as fs, Blocked, ClusterTime, Command, NodeCommand, Object, Refusal, Reply, SessionId, State};
use keelfs_net::{Identity, Message, NodeId, reaches};
use keelfs_protocol::*;
use keelfs_raft::{MemberError, Replica, compute};
use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::time::{sleep, timeout_at};

/// A request waits at least this long for a leader. Otherwise clients would ask all nodes in turn without a pause.
const LEADER_TIME_MIN: Duration = Duration::from_millis(500);
/// How often a waiting request checks whether this node is still in contact with a leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a client waits for a node that lags behind because its disk is full.
const LAGGING_TIME: Duration = Duration::from_millis(200);
/// How long a witness delays its response to `GetRoster`, the request for the list of members. A client whose node
/// falls silent sends that request to the other nodes, and moves to the one that answers first. That must not be a
/// witness, which serves no reads, and might send the client back to the silent node.
const WITNESS_ROSTER_DELAY: Duration = Duration::from_millis(100);
/// The most orphans in one response.
const ORPHANS_MAX: usize = 4096;

/// Answers the requests of the client protocol: the messages of kinds from [`KIND_FIRST`] on. Cloning is cheap.
#[derive(Clone)]
pub struct Server {
    pub(crate) inner: Arc<ServerParts>,
}

/// What the clones of a [`Server`] share.
pub(crate) struct ServerParts {
    pub(crate) replica: Replica,
    leader: Arc<LeaderClient<Replica>>,
    pub(crate) reader: Reader,
    /// The identity of this node.
    pub(crate) own: Identity,
    /// Returns the response to `GetStatus`.
    pub(crate) status: Box<dyn Fn() -> NodeStatus + Send + Sync>,
    /// The durations of the answered requests, by type.
    requests: Arc<Timings>,
    traffic: Arc<Traffic>,
    /// Returns the response to `GetMetrics`.
    metrics: OnceLock<Box<dyn Fn() -> String + Send + Sync>>,
    /// Locked during a `CheckState`, so that only one check runs at a time. A check cannot be stopped, and occupies one
    /// of the threads that read the log.
    checking: Arc<tokio::sync::Mutex<()>>,
    open_files_poll: OpenFilesPoll,
}

/// The data of files that clients have sent to a node, and got from it, in bytes.
#[derive(Debug, Default)]
pub struct Traffic {
    pub written: AtomicU64,
    pub read: AtomicU64,
}

/// Put a result into the response to a request of type `C`. The compiler checks that the types fit.
pub(crate) fn respond<C: Call>(result: Result<C::Response, TryError>) -> Response {
    C::to_response(result)
}

impl Server {
    pub fn new(replica: Replica, own: Identity, status: impl Fn() -> NodeStatus + Send + Sync + 'static) -> Server {
        let leader = Arc::new(LeaderClient::new(own.clone(), replica.clone()));
        let reader = Reader::new(replica.clone(), leader.clone());
        let inner = ServerParts {
            replica,
            leader,
            reader,
            own,
            status: Box::new(status),
            requests: Arc::new(Timings::new(REQUEST_TYPES)),
            traffic: Arc::default(),
            metrics: OnceLock::new(),
            checking: Arc::default(),
            open_files_poll: OpenFilesPoll::default(),
        };
        Server { inner: Arc::new(inner) }
    }

    /// The durations of the answered requests, by type.
    pub fn requests(&self) -> Arc<Timings> {
        self.inner.requests.clone()
    }

    pub fn traffic(&self) -> Arc<Traffic> {
        self.inner.traffic.clone()
    }

    /// Set the function that answers requests for metrics. Only the first call counts.
    pub fn report_metrics(&self, metrics: impl Fn() -> String + Send + Sync + 'static) {
        let _ = self.inner.metrics.set(Box::new(metrics));
    }

    /// Answer one message, within the time that it allows. `from` is the sending node, or `None` for a client.
    #[inline(never)]
    pub fn handle(&self, from: Option<NodeId>, message: Message) -> BoxFuture<'static, Message> {
        let server = self.clone();
        async move {
            match Server::decode(&message) {
                Ok(request) => {
                    let (response, body) = server.answer(from, request, message.body).await;
                    response.message(body)
                }
                Err(refused) => refused,
            }
        }
        .boxed()
    }

    /// Decode and check the request in a message. `Err` is the message that refuses an invalid request.
    pub(crate) fn decode(message: &Message) -> Result<Request, Message> {
        if message.header.len() > COMMAND_BYTES_MAX {
            return Err(Message::refused("the request is too large"));
        }
        let request = Request::from_message(message).map_err(|e| Message::refused(e.to_string()))?;
        request.check(&message.body).map_err(Message::refused)?;
        Ok(request)
    }

    /// The most bytes that the response to this message may have; 0 if it is always small. (See
    /// [`Handler`](keelfs_net::Handler).)
    pub fn answer_bytes(&self, message: &Message) -> usize {
        Request::from_message(message).map_or(0, |request| request.response_bytes())
    }

    /// Answer one request. Returns the response and its body. The future is boxed, so that the compiler does not build
    /// it again in each crate that awaits it.
    #[inline(never)]
    pub(crate) fn answer(
        &self,
        from: Option<NodeId>,
        request: Request,
        body: Bytes,
    ) -> BoxFuture<'_, (Response, Bytes)> {
        self.execute(from, request, body).boxed()
    }

    async fn execute(&self, from: Option<NodeId>, request: Request, body: Bytes) -> (Response, Bytes) {
        // A request may come in a wrapper that adds the client's time, or the holder. Take these wrappers off.
        let (request, client_time) = request.without_time();
        let (request, holder) = request.without_holder();
        let _timed = self.inner.requests.begin(request.position());
        let ServerParts { replica, reader, .. } = &*self.inner;
        let response = match request {
            // These responses have a body.
            Request::Propose(propose) => return self.respond_to_propose(from, propose, body, client_time).await,
            Request::Submit(submit) => return self.respond_to_submit(submit, body, client_time).await,
            Request::ReadFile(read) => return self.read_file(read, holder).await,
            Request::LeasedRead(read) => return self.leased_read(read, holder).await,
            Request::ReadView(read) => return self.read_view(read).await,
            Request::FetchBody(fetch) => return self.fetch_body(fetch).await,
            Request::GetOrphans(get) => return self.orphans(get),
            Request::GetRoster(_) => return self.respond_with_roster(replica.roster()).await,

            // These responses have no body.
            Request::Flush(flush) => self.respond_to_flush(from, flush, body).await,
            Request::RunQuery(query) => self.run_query(query, holder).await,
            Request::LeasedQuery(query) => self.leased_query(query, holder).await,
            Request::ReadIndex(ask) => respond::<ReadIndex>(within(deadline(ask.wait_ms), replica.read_index()).await),
            Request::ConfirmIndex(confirm) => self.confirm_index(confirm).await,
            Request::RenewLease(renew) => self.renew_lease(renew).await,
            Request::NameSession(name) => self.name_session(name),
            // This client may read the whole tree. For a scoped certificate, `keep_view` is called with another path.
            Request::KeepView(keep) => self.keep_view(keep, "/".into()).await,
            Request::QueryView(QueryView { at, query }) => respond::<QueryView>(reader.query_view(at, &query)),
            Request::EndView(end) => self.end_view(end),
            Request::AwaitChange(wait) => self.await_change(wait).await,
            Request::AwaitLocks(wait) => self.await_locks(wait).boxed().await,
            Request::AwaitEvents(wait) => respond::<AwaitEvents>(self.await_events(wait).boxed().await),
            Request::GetCapacity(get) => respond::<GetCapacity>(Ok(reader.capacity(deadline(get.wait_ms)).await)),
            Request::GetWritable(_) => respond::<GetWritable>(Ok(replica.writable_bytes())),
            Request::ListOpenFiles(_) => self.open_files().await,
            Request::MayRest(question) => self.may_idle(question),
            Request::ReportOpenFiles(report) => self.receive_open_files(report),
            Request::GetUsersOfDeleted(get) => self.users_of_deleted(get).await,
            Request::GetStatus(_) => respond::<GetStatus>(Ok(Box::new((self.inner.status)()))),
            Request::GetMetrics(_) => self.metrics(),
            Request::GetActivity(_) => respond::<GetActivity>(Ok(replica.activity())),
            Request::GetClock(_) => respond::<GetClock>(Ok(wall_time_ns())),
            Request::GetFormat(_) => respond::<GetFormat>(Ok(fs::FORMAT)),
            Request::GetHash(get) => self.hash(get).await,
            Request::CheckState(_) => respond::<CheckState>(self.check_state().await),
            Request::StartScrub(StartScrub { repair }) => respond::<StartScrub>(Ok(replica.scrub(repair))),
            Request::GetMembers(_) => respond::<GetMembers>(Ok(replica.members())),
            Request::ChangeMembers(change) => self.change_members(change).await,
            Request::TestAddress(test) => respond::<TestAddress>(Ok(reaches(&test.node_address, test.token).await)),

            // These are the wrappers that were taken off above.
            Request::TimelySubmit(_) | Request::TimelyPropose(_) | Request::HolderRead(_) => unreachable!("unwrapped"),
        };
        (response, Bytes::new())
    }

    // --- handlers

    /// Propose a command that another node has forwarded, or has made itself.
    async fn respond_to_propose(
        &self,
        from: Option<NodeId>,
        Propose { request, wait_ms }: Propose,
        body: Bytes,
        client_time: Option<ClusterTime>,
    ) -> (Response, Bytes) {
        // `may_be_proposed` has the rules for clients. A node is exempt from them for two commands: the recall of a
        // delegation, and the report of its own start.
        let is_recall = from.is_some() && matches!(request.command, Command::Recall(_));
        let is_allowed_for_node = is_recall || is_own_start(from, &request);
        let outcome = match may_be_proposed(&request, &body, client_time) {
            Err(refusal) if !is_allowed_for_node => Ok(Err(refusal)),
            _ => within(deadline(wait_ms), self.inner.replica.propose_unless_late(request, body, client_time)).await,
        };
        (respond::<Propose>(outcome), self.time_as_body())
    }

    async fn respond_to_submit(
        &self,
        submit: Submit,
        body: Bytes,
        client_time: Option<ClusterTime>,
    ) -> (Response, Bytes) {
        let tried = self.submit(submit.request, body, client_time, deadline(submit.wait_ms)).await;
        // `uncertain` warns the client that an earlier try of the command may have been executed. This node never has
        // to warn: when a try has an unknown outcome, `submit` returns that error, and makes no further try.
        let executed = tried.map(|outcome| Executed { outcome, uncertain: false });
        (respond::<Submit>(executed), self.time_as_body())
    }

    /// Handle a `Flush`, with which a mount with write-behind sends its queued changes.
    async fn respond_to_flush(&self, from: Option<NodeId>, flush: Flush, body: Bytes) -> Response {
        // The node that has forwarded a request has counted its bytes already.
        let is_forwarded = from.is_some();
        if !is_forwarded {
            self.inner.traffic.written.fetch_add(body.len() as u64, Relaxed);
        }
        respond::<Flush>(self.flush(flush, body, is_forwarded).boxed().await)
    }

    fn read_options(&self, freshness: Freshness, holder: SessionId, wait_ms: u32) -> ReadOptions {
        ReadOptions { freshness, holder, deadline: self.shorten_if_lagging(deadline(wait_ms)) }
    }

    async fn run_query(&self, RunQuery { query, freshness, wait_ms }: RunQuery, holder: SessionId) -> Response {
        let options = self.read_options(freshness, holder, wait_ms);
        let answer = self.inner.reader.query(&query, options).map_ok(|leased| leased.answer).boxed();
        respond::<RunQuery>(self.unless_leaderless(freshness, answer).await)
    }

    async fn leased_query(&self, LeasedQuery { query, wait_ms }: LeasedQuery, holder: SessionId) -> Response {
        let options = self.read_options(Freshness::Linearizable, holder, wait_ms);
        let answer = self.inner.reader.query(&query, options).map_ok(Box::new).boxed();
        respond::<LeasedQuery>(self.unless_leaderless(Freshness::Linearizable, answer).await)
    }

    async fn read_file(
        &self,
        ReadFile { range, freshness, wait_ms }: ReadFile,
        holder: SessionId,
    ) -> (Response, Bytes) {
        let read = self.inner.reader.read(range, self.read_options(freshness, holder, wait_ms)).boxed();
        let without_dependencies = read.map_ok(|result| result.map(|(leased, bytes)| (leased.head, bytes)));
        self.respond_with_bytes::<ReadFile, _>(self.unless_leaderless(freshness, without_dependencies).await)
    }

    async fn leased_read(&self, LeasedRead { range, wait_ms }: LeasedRead, holder: SessionId) -> (Response, Bytes) {
        let read = self.inner.reader.read(range, self.read_options(Freshness::Linearizable, holder, wait_ms)).boxed();
        self.respond_with_bytes::<LeasedRead, _>(self.unless_leaderless(Freshness::Linearizable, read).await)
    }

    async fn read_view(&self, ReadView { at, range, wait_ms }: ReadView) -> (Response, Bytes) {
        let read = self.inner.reader.read_view(at, range, deadline(wait_ms)).boxed();
        self.respond_with_bytes::<ReadView, _>(read.await)
    }

    fn end_view(&self, EndView { at }: EndView) -> Response {
        self.inner.replica.views().end(at);
        respond::<EndView>(Ok(Some(at)))
    }

    async fn confirm_index(&self, ConfirmIndex { wait_ms }: ConfirmIndex) -> Response {
        respond::<ConfirmIndex>(within(deadline(wait_ms), self.inner.replica.confirmed_index()).await)
    }

    /// Begin or renew the lease of a client. The client has dropped from its cache what the entries up to `dropped`
    /// touch. The response says what it must drop next.
    async fn renew_lease(&self, RenewLease { client, dropped }: RenewLease) -> Response {
        if self.inner.replica.is_witness() {
            return respond::<RenewLease>(Err(Unavailable::Witness.into()));
        }
        let (invalidation, lease) = self.inner.replica.leases().renew_lease(client, dropped).await;
        respond::<RenewLease>(Ok(Renewal { invalidation, lease_us: lease.as_micros() as u64 }))
    }

    /// A client with a lease tells this node which session is its own. The node then sends the client no invalidations
    /// for that session's commands with a sequence number of at least `first`: the client drops what they touch itself.
    fn name_session(&self, NameSession { client, session, first }: NameSession) -> Response {
        self.inner.replica.leases().name_session(client, session, first);
        respond::<NameSession>(Ok(()))
    }

    /// Respond with the applied index, once it is above `seen`.
    async fn await_change(&self, AwaitChange { seen, wait_ms }: AwaitChange) -> Response {
        let mut applied = self.inner.replica.applied();
        // If the time is up without a change, the response has the old index.
        let _ = timeout_at(deadline(wait_ms).into(), applied.wait_for(|applied| *applied > seen)).await;
        respond::<AwaitChange>(Ok(*applied.borrow()))
    }

    /// Respond with the waiting lock requests of a session, once their hash differs from `seen`, or the time is up.
    async fn await_locks(&self, AwaitLocks { session, seen, count_max, wait_ms }: AwaitLocks) -> Response {
        let replica = &self.inner.replica;
        let until = deadline(wait_ms);
        let mut applied = replica.applied();
        loop {
            let state = replica.state();
            let hash_of_all_locks = state.locks_hash();
            let (waits, hash) = state.lock_waits(session, count_max.into());
            drop(state);
            if hash != seen || Instant::now() >= until {
                return respond::<AwaitLocks>(Ok((waits, hash)));
            }

            // List the requests again only after an entry has changed some lock.
            let any_lock_changed = async {
                while applied.changed().await.is_ok() {
                    if replica.state().locks_hash() != hash_of_all_locks {
                        break;
                    }
                }
            };
            let has_timed_out = timeout_at(until.into(), any_lock_changed).await.is_err();
            if has_timed_out {
                return respond::<AwaitLocks>(Ok((waits, hash)));
            }
        }
    }

    /// The next orphans, above the inode `after`, for which this session must report whether it uses them.
    fn orphans(&self, GetOrphans { session, after }: GetOrphans) -> (Response, Bytes) {
        let orphans = self.inner.replica.state().orphans_of(session, after, ORPHANS_MAX);
        // A node cannot call its mounts. So during a poll of open files, this response has a body, which asks the mount
        // to report its open files. The content of the body does not matter.
        let body = if self.inner.open_files_poll.is_running() { Bytes::from_static(b"census") } else { Bytes::new() };
        (respond::<GetOrphans>(Ok(orphans)), body)
    }

    /// Whether an idle mount may renew its session seldom, because the session holds nothing: no lock, no delegation,
    /// and no orphan that the mount may have open. Only a node whose state is up to date may say yes. A state that is
    /// older than `client_time` may lack the mount's last commands.
    fn may_idle(&self, MayRest { session, heard: client_time }: MayRest) -> Response {
        let state = self.inner.replica.state();
        // When another client deletes a file, this session holds the orphan until the mount reports it as unused. A
        // node that is cut off would not learn of that deletion.
        let is_connected = self.inner.replica.hears_leader(LEADERLESS_TIME);
        let is_up_to_date = is_connected && state.cluster_time() >= client_time;
        respond::<MayRest>(Ok(is_up_to_date && state.may_idle(session)))
    }

    /// Poll this node's mounts for their open files. A mount whose session has ended meanwhile is left out.
    async fn open_files(&self) -> Response {
        let reports = self.inner.open_files_poll.collect().await;
        let state = self.inner.replica.state();
        let labelled = |(session, files)| Some(OpenFiles { label: state.session_label(session)?.into(), files });
        respond::<ListOpenFiles>(Ok(reports.into_iter().filter_map(labelled).collect()))
    }

    fn receive_open_files(&self, ReportOpenFiles { session, files }: ReportOpenFiles) -> Response {
        self.inner.open_files_poll.receive(session, files);
        respond::<ReportOpenFiles>(Ok(()))
    }

    /// The labels of the mounts that may still use files which were deleted in the part of the tree that `place`
    /// selects.
    async fn users_of_deleted(&self, GetUsersOfDeleted { place, wait_ms }: GetUsersOfDeleted) -> Response {
        let find_users = |state: &Arc<State>| (compute(|| state.users_of_deleted(&place)), UNKNOWN_DEPENDENCIES);
        let users = self.with_state(Freshness::Linearizable, deadline(wait_ms), no_blockers, find_users);
        respond::<GetUsersOfDeleted>(users.boxed().await)
    }

    fn metrics(&self) -> Response {
        respond::<GetMetrics>(Ok(self.inner.metrics.get().map(|metrics| metrics()).unwrap_or_default()))
    }

    async fn hash(&self, GetHash { index, wait_ms }: GetHash) -> Response {
        let is_applied = self.inner.replica.wait_applied(index, deadline(wait_ms)).await;
        let hash = if is_applied { self.inner.replica.hash_at(index) } else { None };
        respond::<GetHash>(Ok(hash))
    }

    /// Respond to `GetRoster` with this list of members. The body has the ids of the witnesses.
    pub(crate) async fn respond_with_roster(&self, roster: Roster) -> (Response, Bytes) {
        if self.inner.replica.is_witness() {
            sleep(WITNESS_ROSTER_DELAY).await;
        }
        let witnesses = self.inner.replica.witnesses().into_iter().flat_map(NodeId::to_le_bytes).collect();
        (respond::<GetRoster>(Ok(Box::new(roster))), witnesses)
    }

    /// Send a part of a body to another node, whose disk has lost it.
    async fn fetch_body(&self, FetchBody { part }: FetchBody) -> (Response, Bytes) {
        if part.length > BODY_BYTES_MAX as u32 {
            let why = format!("no body has {} bytes", part.length);
            return (respond::<FetchBody>(Err(TryError::Unreadable { why })), Bytes::new());
        }
        // An entry that is not applied here may not be committed. Its body may then differ from the committed one.
        if self.inner.replica.state().applied() < part.index {
            return (respond::<FetchBody>(Err(Unavailable::Lagging.into())), Bytes::new());
        }
        match self.inner.reader.own_body(part).await {
            Ok(bytes) => (respond::<FetchBody>(Ok(())), bytes),
            Err(damage) => (respond::<FetchBody>(Err(TryError::Unreadable { why: damage.to_string() })), Bytes::new()),
        }
    }

    async fn change_members(&self, ChangeMembers { change, wait_ms }: ChangeMembers) -> Response {
        // In the response, the inner `Err` says why the change was refused, and the outer one that this try has failed.
        let changed = self.inner.replica.change_members(change).map(|changed| match changed {
            Err(MemberError::Refused(why)) => Ok(Err(why)),
            Err(MemberError::InProgress) => Ok(Err(keelfs_raft::CHANGE_IN_PROGRESS.into())),
            Err(MemberError::Failed(error)) => Err(error),
            Ok(changed) => Ok(Ok(changed)),
        });
        respond::<ChangeMembers>(within(deadline(wait_ms), changed).await)
    }

    // --- requests that wait for the leader, and their helpers

    /// The body of a response to a command: the newest cluster time that this node knows, from its state or from the
    /// leader's last response. The client sends that time with its next commands, to show that they are not late. The
    /// body is empty while the cluster's format is too old for the refusal of late commands, which came with barriers.
    pub(crate) fn time_as_body(&self) -> Bytes {
        let state = self.inner.replica.state();
        let has_barriers = state.format() >= Command::Barrier.format();
        let own_time = if has_barriers { Some(state.cluster_time()) } else { None };
        let leader_time = *self.inner.leader.links.heard.lock();
        let newest = own_time.max(leader_time);
        newest.map_or_else(Bytes::new, |time| Bytes::copy_from_slice(&time.0.to_le_bytes()))
    }

    /// As [`respond`], for a read of a file. The bytes become the body of the response, and count as traffic.
    fn respond_with_bytes<C: Call<Response = Result<H, Refusal>>, H>(
        &self,
        read: Tried<(H, Bytes)>,
    ) -> (Response, Bytes) {
        match read {
            Ok(Ok((head, bytes))) => {
                self.inner.traffic.read.fetch_add(bytes.len() as u64, Relaxed);
                (respond::<C>(Ok(Ok(head))), bytes)
            }
            Ok(Err(refusal)) => (respond::<C>(Ok(Err(refusal))), Bytes::new()),
            Err(error) => (respond::<C>(Err(error)), Bytes::new()),
        }
    }

    /// Keep a view for a client that may read what is below `path`.
    pub(crate) async fn keep_view(&self, KeepView { wait_ms }: KeepView, path: Bytes) -> Response {
        let kept = self.inner.reader.keep_view(path, self.shorten_if_lagging(deadline(wait_ms))).boxed();
        respond::<KeepView>(self.unless_leaderless(Freshness::Linearizable, kept).await)
    }

    /// Compute a value from this node's state, as fresh as requested. `blockers` returns the delegations that must end
    /// first. `evaluate` returns the value and its *dependencies*, the objects whose change would outdate it.
    pub(crate) async fn with_state<T: Send>(
        &self,
        freshness: Freshness,
        deadline: Instant,
        blockers: impl Fn(&State) -> Vec<Blocked> + Send + Sync,
        evaluate: impl Fn(&Arc<State>) -> (T, Option<Vec<Object>>) + Send + Sync,
    ) -> Result<T, TryError> {
        let options = ReadOptions { freshness, holder: SessionId(0), deadline: self.shorten_if_lagging(deadline) };
        let value = self.inner.reader.with_state(options, blockers, evaluate).map_ok(|local| local.value).boxed();
        self.unless_leaderless(freshness, value).await
    }

    /// Return the events, such as the creation of a file, that follow the entry `after`. If there are none, wait for
    /// some, but only for half of the request's time, so that the empty response still reaches the client in time. A
    /// client that begins to watch has no `after`, and only gets the index at which to begin.
    async fn await_events(&self, request: AwaitEvents) -> Result<Result<Events, Gap>, TryError> {
        let AwaitEvents { path, after, except, wait_ms } = request;
        let wait_until = deadline(wait_ms / 2);

        // Begin with a linearizable read of the applied index, for two reasons. The read fails on a node that is cut
        // off, so the watcher moves to another node. And the read keeps this node's lease in use, and a node with a
        // lease learns of commits at once.
        let applied_index = |state: &Arc<State>| {
            // A state that has reached `after` is new enough, because the watcher waits for the later entries anyway.
            // The dependencies tell `with_state` whether to accept the state. With an empty list, no entry can outdate
            // the value, so a node with a lease answers at once. With unknown dependencies, the node first asks the
            // leader for a read index, and waits until it has applied that index.
            let has_reached_after = after.is_some_and(|after| after <= state.applied());
            let dependencies = if has_reached_after { Some(Vec::new()) } else { UNKNOWN_DEPENDENCIES };
            (state.applied(), dependencies)
        };
        let newest = self.with_state(Freshness::Linearizable, deadline(wait_ms), no_blockers, applied_index).await?;

        Ok(match after {
            None => Ok(Events { events: Vec::new(), through: newest }),
            Some(after) if after > newest => Err(Gap::Future { newest }),
            Some(after) => self.inner.replica.history().wait(&path, after, except, wait_until).await,
        })
    }

    /// The deadline for an answer from this node's state. While this node lags behind because its disk is full, the
    /// deadline is short, so that the client soon asks another node.
    fn shorten_if_lagging(&self, deadline: Instant) -> Instant {
        if self.inner.replica.lags_behind() { deadline.min(Instant::now() + LAGGING_TIME) } else { deadline }
    }

    /// Wait for an answer. If the freshness needs a leader, fail as soon as this node has lost contact with the leader.
    async fn unless_leaderless<T>(
        &self,
        freshness: Freshness,
        answer: impl Future<Output = Result<T, TryError>>,
    ) -> Result<T, TryError> {
        match freshness {
            Freshness::Nearest => answer.await,
            Freshness::Linearizable | Freshness::Confirmed => tokio::select! {
                // Most answers are ready at once, and need no timer.
                biased;
                answer = answer => answer,
                () = self.until_leaderless() => Err(TryError::NoMajority),
            },
        }
    }

    /// Resolves when this node has had no contact with a leader for some time. Its clients should then try another
    /// node, which may still reach the leader.
    async fn until_leaderless(&self) {
        sleep(LEADER_TIME_MIN).await;
        while self.inner.replica.hears_leader(LEADERLESS_TIME) {
            sleep(LEADER_CHECK_INTERVAL).await;
        }
    }

    /// Check a client's command, and have the leader propose it.
    pub(crate) async fn submit(
        &self,
        request: fs::Request,
        body: Bytes,
        client_time: Option<ClusterTime>,
        deadline: Instant,
    ) -> Tried<Reply> {
        let replica = &self.inner.replica;
        let is_too_new = || request.command.format() > replica.state().format();
        // The command may only seem too new, because this node lags. For example, a new cluster sets its format in one
        // entry, and opens the client's session in a later one, and this node has applied neither. So wait for the
        // entry that opened the session, whose index is the number of the session, and test the format again below.
        if is_too_new() {
            let session_entry = fs::LogIndex(request.session.0);
            let is_applied = replica.wait_applied(session_entry, self.shorten_if_lagging(deadline)).await;
            if !is_applied {
                return Err(Unavailable::Lagging.into());
            }
        }

        self.inner.traffic.written.fetch_add(body.len() as u64, Relaxed);
        if let Err(refusal) = may_be_proposed(&request, &body, client_time) {
            return Ok(Err(refusal));
        }
        // Do not forward a command beyond the cluster's format: the leader may run an earlier release, which could not
        // decode it.
        if is_too_new() {
            return Ok(Err(Refusal::Unsupported));
        }

        // A command that needs a delegated inode is refused, and that refusal recalls the delegation. The node then
        // waits for the end of the delegation, and normally leaves the next try to the client.
        //
        // Only a command for snapshots is proposed again here. Such a command needs a moment without any delegation,
        // and the holders would borrow again during the pause between the client's tries. For all other commands,
        // `request_to_repeat` is `None`, so the loop runs once.
        let request_to_repeat =
            if matches!(request.command, Command::Snapshot(_)) { Some(request.clone()) } else { None };
        let mut next_try = Some(request);
        while let Some(request) = next_try {
            let cut_off = self.until_leaderless();
            let outcome = self.inner.leader.propose(request, body.clone(), client_time, deadline, cut_off).await?;
            let Err(Refusal::Delegated(blocked)) = outcome else { return Ok(outcome) };

            let until = deadline.min(Instant::now() + RECALL_TRY_TIME);
            let has_ended = self.inner.reader.delegations.wait_until_ended(blocked, until).await.is_ok();
            next_try = if has_ended { request_to_repeat.clone() } else { None };
        }
        // After this error, the client sends the command again, if its caller still waits.
        Err(TryError::Borrowed)
    }

    /// Pass the queued entries of a mount with write-behind on to the leader. Gives up when this node has lost contact
    /// with the leader, which is safe, because the mount may always send the entries again.
    pub(crate) async fn flush(
        &self,
        flush: Flush,
        body: Bytes,
        is_forwarded: bool,
    ) -> Tried<Box<fs::DelegationStatus>> {
        let flushed = self.inner.reader.delegations.flush(flush, body, is_forwarded);
        self.unless_leaderless(Freshness::Linearizable, flushed).await
    }

    /// Before this node stops: have the mounts that write behind send their changes, while there is a majority.
    pub async fn drain_delegations(&self, deadline: Instant) {
        tokio::select! {
            () = self.inner.reader.delegations.drain(deadline) => {}
            () = self.until_leaderless() => {}
        }
    }

    /// Have the leader propose a command of this node itself, which no client may send. `false`: the command was not
    /// executed, or its outcome is unknown.
    pub async fn propose_own(&self, command: Command, deadline: Instant) -> bool {
        let request = fs::Request::sessionless(command);
        let client_time = None;
        let never_cut_off = pending();
        let tried = self.inner.leader.propose(request, Bytes::new(), client_time, deadline, never_cut_off).await;
        matches!(tried, Ok(Ok(_)))
    }

    /// Test the invariants of the state, and return the first one that does not hold.
    async fn check_state(&self) -> Result<Option<String>, TryError> {
        let one_at_a_time = self.inner.checking.clone().lock_owned().await;
        let state = self.inner.replica.state();
        // With millions of inodes this takes minutes, so it gets a thread of its own.
        let check = move || {
            // The thread holds the lock, because it continues even if the request is cancelled.
            let _one_at_a_time = one_at_a_time;
            state.check()
        };
        match tokio::task::spawn_blocking(check).await {
            Ok(checked) => Ok(checked.err().map(|broken| broken.to_string())),
            Err(e) => Err(TryError::Stopped { why: e.to_string() }),
        }
    }
}

fn wall_time_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}

/// Lets a client in the node's own process use this server without a connection.
impl LocalNode for Server {
    fn identity(&self) -> &Identity {
        &self.inner.own
    }

    fn data_node(&self) -> Option<SocketAddr> {
        self.inner.replica.data_node()
    }

    fn answer_client(&self, request: Request, body: Bytes) -> BoxFuture<'_, (Response, Bytes)> {
        self.answer(None, request, body)
    }
}

/// For [`Server::with_state`], if it is not known on which objects the value depends.
pub(crate) const UNKNOWN_DEPENDENCIES: Option<Vec<Object>> = None;

/// For [`Server::with_state`], if no delegation can affect the value.
pub(crate) fn no_blockers(_: &State) -> Vec<Blocked> {
    Vec::new()
}

/// Wait for `result` until the deadline. After that, the outcome is unknown.
async fn within<T>(deadline: Instant, result: impl Future<Output = Result<T, TryError>>) -> Result<T, TryError> {
    timeout_at(deadline.into(), result).await.unwrap_or(Err(TryError::Unknown))
}

/// Whether the request reports the start of the node that sent it. No node may report the start of another one.
fn is_own_start(from: Option<NodeId>, request: &fs::Request) -> bool {
    matches!(&request.command, Command::Node(NodeCommand::Start { node, .. }) if from == Some(*node))
        && request.session == SessionId(0)
}

/// Check that a client may send this request with this body.
fn may_be_proposed(request: &fs::Request, body: &Bytes, client_time: Option<ClusterTime>) -> Result<(), Refusal> {
    // Queued entries arrive only in a `Flush`.
    if request.command.is_for_nodes() || matches!(request.command, Command::Queued(_)) {
        return Err(Refusal::Invalid);
    }
    // `OpenSession` must come without a session, and every other command with one.
    let opens_session = matches!(request.command, Command::OpenSession { .. });
    let has_session = request.session != SessionId(0);
    if opens_session == has_session {
        return Err(Refusal::Invalid);
    }
    // When the leader refuses a command as late, it keeps the body for a while, and the client repeats the command
    // without a body. So a command with a time may lack its body. If the leader no longer has it, the leader refuses.
    if client_time.is_some() && body.is_empty() {
        return Ok(());
    }
    check_body(&request.command, body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::{Ino, LogIndex, NodeStart, Request};

    #[test]
    fn requests_that_no_client_could_mean_are_refused_before_the_log() {
        let in_session = |command| Request { session: SessionId(7), ..Request::sessionless(command) };
        let write = |length| Command::Write { ino: Ino(2), offset: 0, length };
        let body = Bytes::from_static(b"four");
        let none = Bytes::new();
        let refused = [
            (Request::sessionless(Command::Tick), &none),
            (in_session(Command::Expire { ino: Ino(2), deadline: ClusterTime(1) }), &none),
            (in_session(Command::EndSession { session: SessionId(3), last_seen: ClusterTime(1) }), &none),
            (Request::sessionless(Command::Node(NodeCommand::Allocate)), &none),
            (Request::sessionless(write(4)), &body),
            (in_session(Command::OpenSession { label: "n".into() }), &none),
            (in_session(write(5)), &body),
            (in_session(Command::CloseSession), &body),
        ];
        for (request, body) in refused {
            assert_eq!(may_be_proposed(&request, body, None), Err(Refusal::Invalid), "{request:?}");
        }
        let start = NodeStart { instance: 1, incarnation: 1, run: 1, log_end: LogIndex(0) };
        let started = Request::sessionless(Command::Node(NodeCommand::Start { node: 3, start }));
        assert_eq!(may_be_proposed(&started, &none, None), Err(Refusal::Invalid));
        assert_eq!([None, Some(2), Some(3)].map(|from| is_own_start(from, &started)), [false, false, true]);
        assert_eq!(may_be_proposed(&in_session(write(4)), &body, None), Ok(()));
        let open = Request::sessionless(Command::OpenSession { label: "n".into() });
        assert_eq!(may_be_proposed(&open, &none, None), Ok(()));
    }
}
