//! Answers for clients with a scoped certificate, which restricts them to a directory, to reading, or both.
//!
//! [`Subtree`](keelfs_fs::Subtree) shows such a client its directory as the whole tree. For example, the certificate is
//! scoped to `/app`, and the client looks up `config` in its root: it gets `/app/config`. A command is first checked to
//! stay within `/app`, and then goes to the ordinary [`Server`]. This file also decides about all other requests: its
//! `match` is exhaustive, and refuses what is not clearly harmless.
//!
//! Decisions:
//!
//! * A request is checked against a linearizable state, then it is executed. A file that somebody moves out of the
//!   directory in between may still be changed.
//! * Scoped clients get no leases. A client with a lease hears of every change in the whole tree, and each change waits
//!   for that client. Cost: a mount with a scoped certificate asks a node for each read.
//! * Each check follows the names of a file up to the directory, however many and however deep they are. So a check
//!   runs as a long computation ([`compute`]).
//! * A session belongs to the certificate that has opened it. The session's label ends with the id of that certificate,
//!   so all nodes know the owner.
//! * An orphan, a deleted file that is still open, has no path by which a check could tell that it lies within the
//!   directory. So the node remembers which files a certificate has used, and allows only these as orphans. Cost: other
//!   nodes do not know this, so the mount loses such a file when it moves to another node.
//! * A used file may be moved out of the directory, get secret content, and then be deleted. So the node also remembers
//!   which version the certificate has seen. Unless an orphan's last name is known to have been within the directory,
//!   the certificate must have seen the orphan's present version.
//! * For a backup, a client asks a node to keep a *view*, the state at one log index. A certificate can read and end
//!   only the views that it has asked for. A node keeps a limited number of views. All scoped certificates together get
//!   half of them, so that they cannot prevent the backup of the whole tree.

use super::requests::{Server, UNKNOWN_DEPENDENCIES, no_blockers, respond};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use keelfs_base::limits::{SESSION_LABEL_BYTES_MAX, VIEWS_MAX};
use keelfs_fs::{
    self as fs, Answer, Attributes, Command, FileKind, Ino, LogIndex, Query, QueuedStep, Refusal, Reply, SessionId,
    State, only_reads,
};
use keelfs_net::{Limit, Message};
use keelfs_protocol::*;
use keelfs_raft::compute;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Instant;

/// The most used files that are remembered, for all scoped certificates together.
const USED_MAX: usize = 65_536;

/// No session has this number. Requests use it to say "no session".
const NO_SESSION: SessionId = SessionId(0);

/// The number that identifies a certificate.
type CertificateId = u64;

/// Checks the requests of clients with scoped certificates, and passes those that are allowed to the [`Server`].
/// Cloning is cheap.
#[derive(Clone)]
pub struct ScopedServer {
    server: Server,
    /// The files that each certificate has used, each with the last version that the certificate has seen.
    used: Arc<Cache<(CertificateId, Ino), LogIndex>>,
    /// The views of scoped clients: the certificate that has asked for each view, and the index of the view.
    views: Arc<Mutex<Vec<(CertificateId, LogIndex)>>>,
}

impl ScopedServer {
    pub fn new(server: Server) -> ScopedServer {
        ScopedServer { server, used: Arc::new(Cache::new(USED_MAX)), views: Arc::default() }
    }

    /// Answer one message, within the time that it allows. `key` identifies the client's certificate, and `limit` is
    /// the scope of that certificate.
    #[inline(never)]
    pub fn handle(&self, key: u64, limit: Arc<Limit>, message: Message) -> BoxFuture<'static, Message> {
        let scoped = self.clone();
        async move {
            let answered = match Server::decode(&message) {
                Ok(request) => {
                    let (request, holder) = request.without_holder();
                    let client = ScopedClient { scoped: &scoped, scope: &limit, certificate: key, holder };
                    client.answer(request, message.body).await
                }
                Err(refused) => return refused,
            };
            match answered {
                Ok((response, body)) => response.message(body),
                Err(why) => Message::refused(why),
            }
        }
        .boxed()
    }
}

/// The client of one request, and what its certificate allows.
struct ScopedClient<'a> {
    scoped: &'a ScopedServer,
    scope: &'a Limit,
    certificate: CertificateId,
    /// The session whose delegation the client claims to hold, or [`NO_SESSION`]. The client's reads do not wait for
    /// that delegation. The claim is not checked, because a false claim only gives this client old answers.
    holder: SessionId,
}

/// [`State::subtree`] takes a function that says which orphans the client may use. This one allows none.
fn no_orphans(_: Ino, _: LogIndex) -> bool {
    false
}

impl ScopedClient<'_> {
    /// Answer one request. Returns the response and its body. `Err` is the reason for refusing the whole message.
    async fn answer(&self, request: Request, body: Bytes) -> Result<(Response, Bytes), &'static str> {
        let server = &self.scoped.server;
        // A command may come with the newest cluster time that the client knows, by which the leader refuses late ones.
        let (request, client_time) = request.without_time();
        let response = match request {
            // Commands, queries and reads are checked against the scope.
            Request::Submit(Submit { request, wait_ms }) => {
                let tried = self.submit(request, body, client_time, deadline(wait_ms)).await;
                let executed = tried.map(|outcome| Executed { outcome, uncertain: false });
                return Ok((respond::<Submit>(executed), server.time_as_body()));
            }
            Request::RunQuery(RunQuery { query, freshness, wait_ms }) => {
                respond::<RunQuery>(self.query(&query, freshness, deadline(wait_ms)).await)
            }
            Request::Flush(flush) => respond::<Flush>(self.flush(flush, body).await),
            Request::ReadFile(read) => return Ok(self.read(read).await),
            Request::AwaitEvents(watch) => {
                return Ok(self.pass_on(self.restrict_watch(watch).into(), body).await);
            }

            // These responses omit what the client must not learn about the rest of the cluster.
            Request::GetCapacity(GetCapacity { wait_ms }) => {
                // The total would reveal how much the cluster stores, so the free space stands in for it.
                let Capacity { free_bytes, .. } = server.inner.reader.capacity(deadline(wait_ms)).await;
                respond::<GetCapacity>(Ok(Capacity { total_bytes: free_bytes, free_bytes }))
            }
            Request::GetStatus(_) if !self.sees_all() => {
                respond::<GetStatus>(Ok(Box::new(redacted_status((server.inner.status)()))))
            }
            Request::GetRoster(_) if !self.sees_all() => {
                return Ok(server.respond_with_roster(redacted_roster(server.inner.replica.roster())).await);
            }

            // A request for the session of another certificate gets an empty response.
            Request::GetOrphans(GetOrphans { session, .. }) if !self.owns(session) => {
                respond::<GetOrphans>(Ok(Vec::new()))
            }
            Request::ReportOpenFiles(report) if !self.owns(report.session) => respond::<ReportOpenFiles>(Ok(())),
            Request::AwaitLocks(wait) if !self.owns(wait.session) => {
                // Ask for no session instead. The list is then empty, as for a session that has ended.
                return Ok(self.pass_on(AwaitLocks { session: NO_SESSION, ..wait }.into(), body).await);
            }

            // These requests are harmless, except for the cases above. `GetOrphans` does reveal the numbers of orphans
            // outside the directory. That is necessary, because an orphan is freed only when all sessions have reported
            // that they do not use it.
            Request::GetOrphans(_)
            | Request::AwaitLocks(_)
            | Request::MayRest(_)
            | Request::ReportOpenFiles(_)
            | Request::AwaitChange(_)
            | Request::GetStatus(_)
            | Request::GetRoster(_)
            | Request::GetFormat(_)
            | Request::GetClock(_) => return Ok(self.pass_on(request, body).await),

            // A client can use only its own views.
            Request::KeepView(keep) => self.keep_view(keep).await,
            Request::EndView(EndView { at }) => respond::<EndView>(Ok(self.end_view(at))),
            Request::QueryView(QueryView { at, query }) => respond::<QueryView>(Ok(self.query_view(at, &query))),
            // The query for the attributes succeeds only for an own view, and a file within the directory.
            Request::ReadView(read) => match self.query_view(read.at, &Query::Attributes { ino: read.range.ino }) {
                Ok(_) => return Ok(self.pass_on(read.into(), body).await),
                Err(refusal) => respond::<ReadView>(Ok(Err(refusal))),
            },

            // These requests need a certificate that may read the whole tree.
            Request::GetHash(_)
            | Request::GetMembers(_)
            | Request::CheckState(_)
            | Request::GetMetrics(_)
            | Request::GetActivity(_)
                if self.sees_all() =>
            {
                return Ok(self.pass_on(request, body).await);
            }

            // All other requests are refused.
            Request::ChangeMembers(_) => respond::<ChangeMembers>(Ok(Err::<MemberChanged, _>(
                "the certificate of this client does not allow it".into(),
            ))),
            // Scoped clients get no leases. The whole message of a request about leases is refused, as by a node of an
            // earlier release that has no leases. The client then caches nothing.
            Request::RenewLease(_) | Request::NameSession(_) | Request::LeasedQuery(_) | Request::LeasedRead(_) => {
                return Err("clients with a scoped certificate keep no answers");
            }
            // The requests from `GetHash` to `GetActivity` get here only if the client does not see the whole tree.
            // `TimelySubmit` and `HolderRead` only complete the `match`: `without_time` and `without_holder` have
            // already replaced these wrappers by the requests inside them.
            Request::GetHash(_)
            | Request::GetMetrics(_)
            | Request::GetMembers(_)
            | Request::CheckState(_)
            | Request::GetActivity(_)
            | Request::GetUsersOfDeleted(_)
            | Request::ListOpenFiles(_)
            | Request::StartScrub(_)
            | Request::TestAddress(_)
            | Request::Propose(_)
            | Request::TimelyPropose(_)
            | Request::TimelySubmit(_)
            | Request::HolderRead(_)
            | Request::ReadIndex(_)
            | Request::ConfirmIndex(_)
            | Request::FetchBody(_)
            | Request::GetWritable(_) => Response::Failed(Failure::Refused(Refusal::NotPermitted)),
        };
        Ok((response, Bytes::new()))
    }

    /// Let the ordinary server answer a request, without further checks.
    async fn pass_on(&self, request: Request, body: Bytes) -> (Response, Bytes) {
        let from_node = None;
        self.scoped.server.answer(from_node, request, body).await
    }

    /// Whether the scope is the whole tree, so that the certificate only forbids changes.
    fn sees_all(&self) -> bool {
        self.scope.path == b"/"
    }

    /// Translate a request for events from the client's directory to the whole tree.
    fn restrict_watch(&self, watch: AwaitEvents) -> AwaitEvents {
        // Join the two paths: watching `/logs` within the scope `/app` means watching `/app/logs`.
        let is_slash = |byte: &u8| *byte == b'/';
        let names = self.scope.path.split(is_slash).chain(watch.path.split(is_slash));
        let path = names.filter(|name| !name.is_empty()).flat_map(|name| [b"/", name].concat()).collect();

        // The events that the session `except` has caused are left out. A client may name only its own session there.
        // Otherwise it could tell from the missing events which session has made which change.
        let except = if self.owns(watch.except) { watch.except } else { NO_SESSION };
        AwaitEvents { path, except, ..watch }
    }

    // --- files that were deleted

    /// Whether this certificate has used the file, and has seen this version of it, or a later one. `Subtree` asks this
    /// before it allows an orphan, and passes the version 0 if any earlier use of the file suffices.
    fn has_used(&self, ino: Ino, version: LogIndex) -> bool {
        self.scoped.used.get(&(self.certificate, ino)).is_some_and(|seen| seen >= version)
    }

    /// Remember that the client has seen or written this version of a file.
    fn remember(&self, Attributes { ino, nlink, version, .. }: &Attributes) {
        // A client that has seen a file as deleted may also see all later versions, because only those who have the
        // file open can still change it. So such a file is remembered with the highest possible version, for which
        // `has_used` is always true.
        const DELETED: LogIndex = LogIndex(u64::MAX);
        let key = (self.certificate, *ino);
        let seen = if *nlink == 0 { DELETED } else { *version };

        // Replies may come in another order than the changes were made, so an older version must not replace a later
        // one. The exception is a recorded `DELETED`, which holds only for a file without a name: if these attributes
        // show a name, the file may be moved out and changed by others, so their real version replaces `DELETED`.
        let knows_later_version = self.scoped.used.get(&key).is_some_and(|known| known != DELETED && known > seen);
        if !knows_later_version {
            self.scoped.used.insert(key, seen);
        }
    }

    // --- reads

    /// Answer a query as if the client's directory were the whole tree.
    async fn query(&self, query: &Query, freshness: Freshness, until: Instant) -> Tried<Answer> {
        let may_use_orphan = |ino, version| self.has_used(ino, version);
        let evaluate = |state: &Arc<State>| match state.subtree(&self.scope.path, &may_use_orphan) {
            Ok(subtree) => compute(|| subtree.answer(query).into_parts()),
            Err(refusal) => (Err(refusal), None),
        };
        // The delegations that must end before the query can be answered.
        let blockers = |state: &State| {
            // If there are no delegations, skip the costly check. Only the test of a lock can be blocked even then: a
            // mount that has been silent for too long keeps its locks only until somebody needs them. If such a lock is
            // in the way, the test waits for the end of that mount's session, as it would for the end of a delegation.
            if !state.has_delegations() && !matches!(query, Query::TestLock { .. }) {
                return Vec::new();
            }
            match state.subtree(&self.scope.path, &may_use_orphan) {
                Ok(subtree) => compute(|| subtree.blockers(query, self.holder)),
                Err(_) => self.blockers_of_root(state),
            }
        };

        let answer = self.scoped.server.with_state(freshness, until, blockers, evaluate).await?;
        // Remember the file, in case it is deleted while the client has it open. A file in a snapshot needs no record,
        // because a snapshot shows no orphans.
        if let Ok(Answer::Attributes(attributes)) = &answer
            && attributes.ino.snapshot().is_none()
        {
            self.remember(attributes);
        }
        Ok(answer)
    }

    /// The delegations that must end if the client's directory does not exist. A mount with write-behind may have
    /// created the directory, and still have that change in its queue.
    fn blockers_of_root(&self, state: &State) -> Vec<fs::Blocked> {
        state.blockers(&Query::Resolve { path: self.scope.path.clone().into() }, self.holder)
    }

    /// Read from a file. The file must lie within the directory before and after the read: somebody may move it out,
    /// and write secrets to it meanwhile.
    async fn read(&self, read: ReadFile) -> (Response, Bytes) {
        let refused = |result| (respond::<ReadFile>(result), Bytes::new());
        // This query succeeds only for a file within the directory.
        let attributes = Query::Attributes { ino: read.range.ino };
        match self.query(&attributes, read.freshness, deadline(read.wait_ms)).await {
            // The client tries to read its own directory, which it knows as `Ino::ROOT`. (`live` strips the snapshot,
            // if any, from an inode number.) The read would be passed on with that number untranslated, and so would
            // name the root of the whole tree. So refuse it here, as any read of a directory is refused.
            Ok(Ok(Answer::Attributes(found))) if found.ino.live() == Ino::ROOT => {
                return refused(Ok(Err(Refusal::IsDirectory)));
            }
            Ok(Ok(_)) => {}
            Ok(Err(refusal)) => return refused(Ok(Err(refusal))),
            Err(error) => return refused(Err(error)),
        }

        let request = Request::from(read).with_holder(self.holder);
        let (response, body) = self.pass_on(request, Bytes::new()).await;

        // Check again. This node's current state is at least as new as the one that was read, so there is no waiting.
        match self.query(&attributes, Freshness::Nearest, Instant::now()).await {
            Ok(Ok(_)) => (response, body),
            _ => refused(Ok(Err(Refusal::NoSuchInode))),
        }
    }

    // --- backups

    /// Keep a view for this certificate, unless the scoped certificates have used up their share of the views.
    async fn keep_view(&self, keep: KeepView) -> Response {
        let server = &self.scoped.server;
        let response = server.keep_view(keep, self.scope.path.clone().into()).await;
        let Response::View(Some(at)) = response else { return response };

        let mut scoped_views = self.scoped.views.lock();
        let all_views = server.inner.replica.views();
        // Forget the views that the node has ended by itself.
        scoped_views.retain(|(_, index)| all_views.contains(*index));
        if scoped_views.len() >= VIEWS_MAX / 2 {
            // The new view exceeds the share. Give it up, and respond as a node with too many views does.
            all_views.end(at);
            return Response::View(None);
        }
        scoped_views.push((self.certificate, at));
        response
    }

    /// End a view, and return its index. `None`: this certificate has no view at this index.
    fn end_view(&self, at: LogIndex) -> Option<LogIndex> {
        let mut scoped_views = self.scoped.views.lock();
        let position = scoped_views.iter().position(|view| *view == (self.certificate, at))?;
        scoped_views.swap_remove(position);
        self.scoped.server.inner.replica.views().end(at);
        Some(at)
    }

    /// Answer a query from a view. A view of another certificate is refused like one that has ended: as `SessionEnded`.
    fn query_view(&self, at: LogIndex, query: &Query) -> Result<Answer, Refusal> {
        let is_own = self.scoped.views.lock().contains(&(self.certificate, at));
        if !is_own {
            return Err(Refusal::SessionEnded);
        }
        let state = self.scoped.server.inner.replica.views().get(at).ok_or(Refusal::SessionEnded)?;
        compute(|| state.subtree(&self.scope.path, &no_orphans)?.answer(query).value)
    }

    // --- changes

    /// Check a command against the scope, and have it executed.
    async fn submit(
        &self,
        request: fs::Request,
        body: Bytes,
        client_time: Option<fs::ClusterTime>,
        until: Instant,
    ) -> Tried<Reply> {
        let server = &self.scoped.server;
        if self.scope.read_only && !only_reads(&request) {
            return Ok(Err(Refusal::ReadOnly));
        }
        if request.session != NO_SESSION {
            let is_own_session = self.owns_once_applied(request.session, until).await?;
            if !is_own_session {
                return Ok(Err(Refusal::SessionEnded));
            }
        }

        let command = match request.command {
            Command::OpenSession { label } => Command::OpenSession { label: self.label(&label) },
            command => match self.restrict_command(&command, until).await? {
                Ok(command) => command,
                Err(refusal) => return Ok(Err(refusal)),
            },
        };
        Ok(match server.submit(fs::Request { command, ..request }, body, client_time, until).await? {
            Ok(Reply::Attributes(attributes)) => Ok(Reply::Attributes(self.show_to_client(attributes, until).await)),
            outcome => outcome,
        })
    }

    /// Pass on the queued entries of a mount with write-behind. They are not checked here. The node only adds the
    /// client's directory to each *grant*, the entry that asks for a delegation. The state machine then delegates only
    /// what lies within that directory, and lets the queued changes use nothing else.
    async fn flush(&self, mut flush: Flush, body: Bytes) -> Tried<Box<fs::DelegationStatus>> {
        let server = &self.scoped.server;
        let until = deadline(flush.wait_ms);
        if self.scope.read_only {
            return Ok(Err(Refusal::ReadOnly));
        }
        let is_own_session = self.owns_once_applied(flush.session, until).await?;
        if !is_own_session {
            return Ok(Err(Refusal::SessionEnded));
        }

        for entry in &mut flush.entries {
            match &mut entry.step {
                QueuedStep::Grant(grant) => grant.within = Some(self.root_inode(until).await?),
                // The client may create a file in its queue and delete it, before any query has shown the file to this
                // node. To allow that orphan, each created file is remembered as used now. Its version is not known
                // yet, so it is recorded as 0. That suffices if the file is deleted within the client's directory,
                // because the version then does not matter. If the file is moved out first, the orphan is refused.
                QueuedStep::Changes(changes) => {
                    for ino in changes.iter().filter_map(|change| change.made) {
                        self.scoped.used.insert((self.certificate, ino), LogIndex(0));
                    }
                }
                QueuedStep::Return => {}
            }
        }
        let is_forwarded = false;
        server.flush(flush, body, is_forwarded).await
    }

    /// The inode of the client's directory. If that directory does not exist, the result is 0: no inode has this
    /// number, so nothing lies within it.
    async fn root_inode(&self, until: Instant) -> Result<Ino, TryError> {
        let find_root = |state: &Arc<State>| {
            let root = state.subtree(&self.scope.path, &no_orphans).map_or(Ino(0), |subtree| subtree.root());
            (root, UNKNOWN_DEPENDENCIES)
        };
        self.scoped.server.with_state(Freshness::Linearizable, until, no_blockers, find_root).await
    }

    /// Check that a command stays within the client's directory, and translate it for the whole tree.
    async fn restrict_command(&self, command: &Command, until: Instant) -> Tried<Command> {
        let may_use_orphan = |ino, version| self.has_used(ino, version);
        let check_and_translate =
            |state: &Arc<State>| compute(|| state.admit(command, &self.scope.path, &may_use_orphan).into_parts());
        // The renewal of a session works even without the client's directory, and so need not wait for its creation.
        let needs_root = !matches!(command, Command::KeepAlive { .. });
        let blockers = |state: &State| {
            let lacks_root = needs_root && state.subtree(&self.scope.path, &may_use_orphan).is_err();
            if lacks_root { self.blockers_of_root(state) } else { Vec::new() }
        };
        self.scoped.server.with_state(Freshness::Linearizable, until, blockers, check_and_translate).await
    }

    /// Remember the file of a reply, and return its attributes as the client may see them. For example, only the links
    /// within the client's directory count. If this node's state lacks that directory, the attributes stay as they are.
    async fn show_to_client(&self, attributes: Attributes, until: Instant) -> Attributes {
        self.remember(&attributes);
        let replica = &self.scoped.server.inner.replica;
        // To count the links of a file with several names, this node must know these names. The reply comes from the
        // leader, so wait until this node has applied the file's last change too.
        if attributes.kind != FileKind::Directory && attributes.nlink > 1 {
            replica.wait_applied(attributes.change, until).await;
        }
        let state = replica.state();
        let subtree = state.subtree(&self.scope.path, &no_orphans);
        subtree.map_or(attributes, |subtree| compute(|| subtree.shown(attributes)))
    }

    // --- sessions

    /// The text with which the labels of this certificate's sessions end.
    fn label_suffix(&self) -> String {
        format!(", key {:016x}", self.certificate)
    }

    /// The label for a new session: the client's label, shortened if necessary, and the suffix.
    fn label(&self, label: &str) -> String {
        let suffix = self.label_suffix();
        let end = label.floor_char_boundary(SESSION_LABEL_BYTES_MAX - suffix.len());
        label[..end].to_owned() + &suffix
    }

    /// Whether this certificate has opened the session, according to this node's current state.
    fn owns(&self, session: SessionId) -> bool {
        let state = self.scoped.server.inner.replica.state();
        state.session_label(session).is_some_and(|label| label.ends_with(&self.label_suffix()))
    }

    /// As [`Self::owns`], but first waits until this node has applied the entry that opened the session.
    async fn owns_once_applied(&self, session: SessionId, until: Instant) -> Result<bool, TryError> {
        // The number of a session is the index of that entry.
        let is_applied = self.scoped.server.inner.replica.wait_applied(LogIndex(session.0), until).await;
        if is_applied { Ok(self.owns(session)) } else { Err(Unavailable::Lagging.into()) }
    }
}

/// The part of a node's status that a client needs. The fields that say how much the node stores, and where, are zero
/// or empty.
fn redacted_status(status: NodeStatus) -> NodeStatus {
    let NodeStatus { cluster, node, address, version, replica, .. } = status;
    let ReplicaStatus { role, term, leader, free_bytes, storage_full, .. } = replica;
    NodeStatus {
        cluster,
        node,
        address,
        version,
        pid: 0,
        incarnation: 0,
        run: 0,
        holds: 0,
        mounts: Vec::new(),
        cs733: None,
        replica: ReplicaStatus { role, term, leader, free_bytes, storage_full, ..ReplicaStatus::default() },
    }
}

/// The part of a roster, the list of members, that a client needs when its node fails: the addresses of the nodes, and
/// which of them respond. The fields about their starts and their logs are zero or empty.
fn redacted_roster(roster: Roster) -> Roster {
    let redact = |entry| RosterEntry { incarnation: None, holds: 0, lag: None, ..entry };
    let nodes = roster.nodes.into_iter().map(|(node, entry)| (node, redact(entry))).collect();
    Roster { nodes, ..roster }
}
