//! Answers for clients whose keys are limited to a directory, or to reading.
//!
//! [`Subtree`](keelfs_fs::Subtree) shows such a client the directory as the whole tree. This file decides about all
//! other requests: the match is exhaustive, and what is not clearly harmless is refused.
//!
//! Decisions:
//!
//! * A request is checked against a linearizable state, then it is executed. A file that somebody moves out of the
//!   directory in between may still be changed.
//! * No leases. A client with a lease hears of every change in the whole tree, and each change waits for it. Cost:
//!   mounts with a limited key ask a node for each read.
//! * Each check follows the names of a file up to the directory, however many and however deep they are. So it is a
//!   long computation ([`compute`]).
//! * A session belongs to the key that has opened it. Its label shows which one, so all nodes know.
//! * A deleted file that is still open has no place in the tree. The node remembers which files a key has used, and
//!   which content it has seen. Cost: the mount loses such a file when it changes to another node.
//! * A key reads and ends only the views that it has kept. ScopedServer keys together get half of the views, so that they
//!   cannot prevent the backup of the whole tree.

use super::requests::{Server, respond};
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

/// Files that are remembered for all limited keys together.
const USED_MAX: usize = 65_536;

/// Cloning is cheap.
#[derive(Clone)]
pub struct ScopedServer {
    server: Server,
    /// By key: the version of a file's content that was last seen with it.
    used: Arc<Cache<(u64, Ino), LogIndex>>,
    /// The key and the index of each view that a backup has kept.
    views: Arc<Mutex<Vec<(u64, LogIndex)>>>,
}

impl ScopedServer {
    pub fn new(server: Server) -> ScopedServer {
        ScopedServer { server, used: Arc::new(Cache::new(USED_MAX)), views: Arc::default() }
    }

    /// Answer one message, within the time that it allows. `key` identifies the key with this limit.
    #[inline(never)]
    pub fn handle(&self, key: u64, limit: Arc<Limit>, message: Message) -> BoxFuture<'static, Message> {
        let scoped = self.clone();
        async move {
            let answered = match Server::decode(&message) {
                Ok(request) => {
                    let (request, holder) = request.without_holder();
                    Scope { scoped: &scoped, limit: &limit, key, holder }.answer(request, message.body).await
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

/// What one client may see and do.
struct Scope<'a> {
    scoped: &'a ScopedServer,
    limit: &'a Limit,
    key: u64,
    /// A false one only gives this client old answers.
    holder: SessionId,
}

impl Scope<'_> {
    async fn answer(&self, request: Request, body: Bytes) -> Result<(Response, Bytes), &'static str> {
        let server = &self.scoped.server;
        let (request, heard) = request.without_time();
        let response = match request {
            Request::Submit(Submit { request, wait_ms }) => {
                let outcome = self.submit(request, body, heard, deadline(wait_ms)).await;
                let executed = outcome.map(|outcome| Executed { outcome, uncertain: false });
                return Ok((respond::<Submit>(executed), server.time()));
            }
            Request::RunQuery(RunQuery { query, freshness, wait_ms }) => {
                respond::<RunQuery>(self.query(&query, freshness, deadline(wait_ms)).await)
            }
            Request::Flush(flush) => respond::<Flush>(self.flush(flush, body).await),
            Request::ReadFile(read) => return Ok(self.read(read).await),
            Request::GetCapacity(GetCapacity { wait_ms }) => {
                let Capacity { free_bytes, .. } = server.inner.reader.capacity(deadline(wait_ms)).await;
                respond::<GetCapacity>(Ok(Capacity { total_bytes: free_bytes, free_bytes }))
            }
            // Numbers of deleted files. Their space is free only when all sessions have answered.
            Request::GetOrphans(GetOrphans { session, .. }) if !self.owns(&server.inner.replica.state(), session) => {
                respond::<GetOrphans>(Ok(Vec::new()))
            }
            Request::GetStatus(_) if !self.sees_all() => {
                respond::<GetStatus>(Ok(Box::new(redacted_status((server.inner.status)()))))
            }
            Request::GetRoster(_) if !self.sees_all() => {
                return Ok(server.respond_with_roster(redacted_roster(server.inner.replica.roster())).await);
            }
            Request::ReportOpenFiles(report) if !self.owns(&server.inner.replica.state(), report.session) => {
                respond::<ReportOpenFiles>(Ok(()))
            }
            // No session has the number 0, so the list is empty, as for a session that has ended.
            Request::AwaitLocks(wait) if !self.owns(&server.inner.replica.state(), wait.session) => {
                return Ok(server.answer(None, AwaitLocks { session: SessionId(0), ..wait }.into(), body).await);
            }
            Request::GetOrphans(_)
            | Request::AwaitLocks(_)
            | Request::MayRest(_)
            | Request::ReportOpenFiles(_)
            | Request::AwaitChange(_)
            | Request::GetStatus(_)
            | Request::GetRoster(_)
            | Request::GetFormat(_)
            | Request::GetClock(_) => return Ok(server.answer(None, request, body).await),
            Request::AwaitEvents(watch) => {
                let names = self.limit.path.split(|byte| *byte == b'/').chain(watch.path.split(|byte| *byte == b'/'));
                let path = names.filter(|name| !name.is_empty()).flat_map(|name| [b"/", name].concat()).collect();
                // Otherwise the events that are missing would show who has made them.
                let is_own = self.owns(&server.inner.replica.state(), watch.except);
                let except = if is_own { watch.except } else { SessionId(0) };
                return Ok(server.answer(None, AwaitEvents { path, except, ..watch }.into(), body).await);
            }
            Request::KeepView(keep) => self.keep_view(keep).await,
            Request::EndView(EndView { at }) => respond::<EndView>(Ok(self.end_view(at))),
            Request::QueryView(QueryView { at, query }) => respond::<QueryView>(Ok(self.query_view(at, &query))),
            Request::ReadView(read) => match self.query_view(read.at, &Query::Attributes { ino: read.range.ino }) {
                Ok(_) => return Ok(server.answer(None, read.into(), body).await),
                Err(refusal) => respond::<ReadView>(Ok(Err(refusal))),
            },
            Request::GetHash(_)
            | Request::GetMembers(_)
            | Request::CheckState(_)
            | Request::GetMetrics(_)
            | Request::GetActivity(_)
                if self.sees_all() =>
            {
                return Ok(server.answer(None, request, body).await);
            }
            Request::ChangeMembers(_) => respond::<ChangeMembers>(Ok(Err::<MemberChanged, _>(
                "the certificate of this client does not allow it".into(),
            ))),
            // The client then keeps no answers, as with nodes of earlier releases.
            Request::RenewLease(_) | Request::NameSession(_) | Request::LeasedQuery(_) | Request::LeasedRead(_) => {
                return Err("clients with a scoped certificate keep no answers");
            }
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

    /// Whether the key is only limited to reading.
    fn sees_all(&self) -> bool {
        self.limit.path == b"/"
    }

    // --- files that were deleted

    fn has_used(&self, ino: Ino, version: LogIndex) -> bool {
        self.scoped.used.get(&(self.key, ino)).is_some_and(|seen| seen >= version)
    }

    /// The client has seen or written this content. Once a file is deleted, only those who have it open can change it.
    fn remember(&self, Attributes { ino, nlink, version, .. }: &Attributes) {
        const DELETED: LogIndex = LogIndex(u64::MAX);
        let (key, seen) = ((self.key, *ino), if *nlink == 0 { DELETED } else { *version });
        // Replies may come in another order than the changes were made.
        let is_older = |before: LogIndex| before != DELETED && before > seen;
        if !self.scoped.used.get(&key).is_some_and(is_older) {
            self.scoped.used.insert(key, seen);
        }
    }

    // --- reads

    async fn query(&self, query: &Query, freshness: Freshness, until: Instant) -> Tried<Answer> {
        let orphans = |ino, version| self.has_used(ino, version);
        let answer = |state: &Arc<State>| match state.subtree(&self.limit.path, &orphans) {
            Ok(subtree) => compute(|| subtree.answer(query).into_parts()),
            Err(refusal) => (Err(refusal), None),
        };
        let blocks = |state: &State| {
            if !state.has_delegations() && !matches!(query, Query::TestLock { .. }) {
                return Vec::new();
            }
            match state.subtree(&self.limit.path, &orphans) {
                Ok(subtree) => compute(|| subtree.blockers(query, self.holder)),
                Err(_) => self.blocks_root(state),
            }
        };
        let answer = self.scoped.server.with_state(freshness, until, blocks, answer).await?;
        if let Ok(Answer::Attributes(attributes)) = &answer
            && attributes.ino.snapshot().is_none()
        {
            self.remember(attributes);
        }
        Ok(answer)
    }

    /// The creation of the client's root may still be queued.
    fn blocks_root(&self, state: &State) -> Vec<fs::Blocked> {
        state.blockers(&Query::Resolve { path: self.limit.path.clone().into() }, self.holder)
    }

    /// The file must lie within the directory before and after it is read: somebody may move it out and write secrets
    /// to it meanwhile.
    async fn read(&self, read: ReadFile) -> (Response, Bytes) {
        let refused = |result| (respond::<ReadFile>(result), Bytes::new());
        let attributes = Query::Attributes { ino: read.range.ino };
        match self.query(&attributes, read.freshness, deadline(read.wait_ms)).await {
            Ok(Ok(Answer::Attributes(found))) if found.ino.live() == Ino::ROOT => {
                return refused(Ok(Err(Refusal::IsDirectory)));
            }
            Ok(Ok(_)) => {}
            Ok(Err(refusal)) => return refused(Ok(Err(refusal))),
            Err(error) => return refused(Err(error)),
        }
        let (response, body) =
            self.scoped.server.answer(None, Request::from(read).with_holder(self.holder), Bytes::new()).await;
        match self.query(&attributes, Freshness::Nearest, Instant::now()).await {
            Ok(Ok(_)) => (response, body),
            _ => refused(Ok(Err(Refusal::NoSuchInode))),
        }
    }

    // --- backups

    async fn keep_view(&self, keep: KeepView) -> Response {
        let ScopedServer { server, views, .. } = self.scoped;
        let response = server.keep_view(keep, self.limit.path.clone().into()).await;
        let Response::View(Some(at)) = response else { return response };
        let (mut kept, all) = (views.lock(), server.inner.replica.views());
        kept.retain(|(_, at)| all.contains(*at));
        if kept.len() >= VIEWS_MAX / 2 {
            all.end(at);
            return Response::View(None);
        }
        kept.push((self.key, at));
        response
    }

    fn end_view(&self, at: LogIndex) -> Option<LogIndex> {
        let mut kept = self.scoped.views.lock();
        let own = kept.iter().position(|view| *view == (self.key, at))?;
        kept.swap_remove(own);
        self.scoped.server.inner.replica.views().end(at);
        Some(at)
    }

    fn query_view(&self, at: LogIndex, query: &Query) -> Result<Answer, Refusal> {
        let is_own = self.scoped.views.lock().contains(&(self.key, at));
        let state =
            is_own.then(|| self.scoped.server.inner.replica.views().get(at)).flatten().ok_or(Refusal::SessionEnded)?;
        compute(|| state.subtree(&self.limit.path, &|_, _| false)?.answer(query).value)
    }

    // --- changes

    async fn submit(
        &self,
        request: fs::Request,
        body: Bytes,
        heard: Option<fs::ClusterTime>,
        until: Instant,
    ) -> Tried<Reply> {
        let server = &self.scoped.server;
        if self.limit.read_only && !only_reads(&request) {
            return Ok(Err(Refusal::ReadOnly));
        }
        if request.session != SessionId(0) && !self.owns_session(request.session, until).await? {
            return Ok(Err(Refusal::SessionEnded));
        }
        let command = match request.command {
            Command::OpenSession { label } => Command::OpenSession { label: self.label(&label) },
            command => match self.admit(&command, until).await? {
                Ok(command) => command,
                Err(refusal) => return Ok(Err(refusal)),
            },
        };
        Ok(match server.submit(fs::Request { command, ..request }, body, heard, until).await? {
            Ok(Reply::Attributes(attributes)) => Ok(Reply::Attributes(self.shown(attributes, until).await)),
            outcome => outcome,
        })
    }

    async fn owns_session(&self, session: SessionId, until: Instant) -> Result<bool, TryError> {
        let replica = &self.scoped.server.inner.replica;
        // A session has the number of the entry that has opened it.
        let is_known = replica.wait_applied(LogIndex(session.0), until).await;
        if is_known { Ok(self.owns(&replica.state(), session)) } else { Err(Unavailable::Lagging.into()) }
    }

    /// The state machine grants only what lies within the root, and lets queued changes use nothing else.
    async fn flush(&self, mut flush: Flush, body: Bytes) -> Tried<Box<fs::Receipt>> {
        let (server, until) = (&self.scoped.server, deadline(flush.wait_ms));
        if self.limit.read_only {
            return Ok(Err(Refusal::ReadOnly));
        }
        if !self.owns_session(flush.session, until).await? {
            return Ok(Err(Refusal::SessionEnded));
        }
        let root = |state: &Arc<State>| {
            (state.subtree(&self.limit.path, &|_, _| false).map_or(Ino(0), |subtree| subtree.root()), None)
        };
        for entry in &mut flush.entries {
            match &mut entry.step {
                QueuedStep::Grant(grant) => {
                    grant.within = Some(server.with_state(Freshness::Linearizable, until, |_| Vec::new(), root).await?)
                }
                // The client may delete a file before it has asked for it. This version counts only within its root.
                QueuedStep::Changes(changes) => {
                    let made = changes.iter().filter_map(|change| change.made);
                    made.for_each(|ino| self.scoped.used.insert((self.key, ino), LogIndex(0)));
                }
                QueuedStep::Return => {}
            }
        }
        server.flush(flush, body, false).await
    }

    async fn admit(&self, command: &Command, until: Instant) -> Tried<Command> {
        let orphans = |ino, version| self.has_used(ino, version);
        let admit = |state: &Arc<State>| compute(|| state.admit(command, &self.limit.path, &orphans).into_parts());
        let needs_root = !matches!(command, Command::KeepAlive { .. });
        let blocks = |state: &State| {
            let lacks_root = needs_root && state.subtree(&self.limit.path, &orphans).is_err();
            if lacks_root { self.blocks_root(state) } else { Vec::new() }
        };
        self.scoped.server.with_state(Freshness::Linearizable, until, blocks, admit).await
    }

    /// Attributes in a reply as the client may see them.
    async fn shown(&self, attributes: Attributes, until: Instant) -> Attributes {
        self.remember(&attributes);
        let replica = &self.scoped.server.inner.replica;
        // The reply comes from the leader, and this node may not have the new names yet.
        if attributes.kind != FileKind::Directory && attributes.nlink > 1 {
            replica.wait_applied(attributes.change, until).await;
        }
        let state = replica.state();
        let subtree = state.subtree(&self.limit.path, &|_, _| false);
        subtree.map_or(attributes, |subtree| compute(|| subtree.shown(attributes)))
    }

    // --- sessions

    /// The end of the labels of this key's sessions.
    fn mark(&self) -> String {
        format!(", key {:016x}", self.key)
    }

    fn label(&self, label: &str) -> String {
        let mark = self.mark();
        let end = label.floor_char_boundary(SESSION_LABEL_BYTES_MAX - mark.len());
        label[..end].to_owned() + &mark
    }

    fn owns(&self, state: &State, session: SessionId) -> bool {
        state.session_label(session).is_some_and(|label| label.ends_with(&self.mark()))
    }
}

/// What a client needs to know of a node: not how much it stores, and where.
fn redacted_status(status: NodeStatus) -> NodeStatus {
    let NodeStatus { cluster, node, address, version, replica, .. } = status;
    let ReplicaStatus { role, term, leader, free_bytes, storage_full, .. } = replica;
    let replica = ReplicaStatus { role, term, leader, free_bytes, storage_full, ..ReplicaStatus::default() };
    let (pid, incarnation, run, holds, mounts, cs733) = (0, 0, 0, 0, Vec::new(), None);
    NodeStatus { cluster, node, address, version, pid, incarnation, run, holds, mounts, cs733, replica }
}

/// The addresses of the nodes, which a client needs when its node fails, and which of them respond.
fn redacted_roster(roster: Roster) -> Roster {
    let entry = |entry| RosterEntry { incarnation: None, holds: 0, lag: None, ..entry };
    let nodes = roster.nodes.into_iter().map(|(node, known)| (node, entry(known))).collect();
    Roster { nodes, ..roster }
}
