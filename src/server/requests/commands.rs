//! Requests that change the state: the commands of clients and of nodes, and the queued entries of write-behind.
//!
//! A command is checked at the client's node, and again when it arrives at the leader as `Propose`.

use super::parts::{Server, respond};
use super::waiting::within;
use crate::delegations::FlushSender;
use bytes::Bytes;
use futures_util::FutureExt;
use keelfs_base::timing::{COMMAND_AGE_NS_MAX, RECALL_TRY_TIME};
use keelfs_fs::{self as fs, ClusterTime, Command, NodeCommand, Refusal, Reply, SessionId};
use keelfs_net::NodeId;
use keelfs_protocol::links::ConnectionKind;
use keelfs_protocol::*;
use std::future::pending;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

impl Server {
    pub(super) async fn respond_to_submit(
        &self,
        submit: Submit,
        body: Bytes,
        client_time: Option<ClusterTime>,
    ) -> (Response, Bytes) {
        let tried = self.submit(submit.request, body, client_time, deadline(submit.wait_ms)).await;
        // This node makes no further try after an unknown outcome, so the result is never `uncertain`.
        let executed = tried.map(|outcome| Executed { outcome, uncertain: false });
        (respond::<Submit>(executed), self.time_as_body())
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
        // This node may lag, and still have an old format: a new cluster raises its format just before it opens the
        // first session. So catch up with the client's session, and test the format again below.
        if is_too_new() {
            // The id of a session is the index of the entry that has opened it.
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
        // The leader may run an earlier release, which could not decode the command.
        if is_too_new() {
            return Ok(Err(Refusal::Unsupported));
        }
        // A command that is late here is late at the leader too, whose cluster time is at least this node's. Refusing
        // the command here saves an idle client a round trip.
        let now = replica.state().cluster_time();
        let is_late = client_time.is_some_and(|time| time.0.saturating_add(COMMAND_AGE_NS_MAX) < now.0);
        // A late command with a large body still goes to the leader, which keeps the body for the client's next try.
        if is_late && ConnectionKind::of(&body) == ConnectionKind::Small {
            return Err(TryError::Late);
        }
        self.propose_and_await_recall(request, body, client_time, deadline).await
    }

    /// If a delegation blocks the command, the refusal recalls that delegation. This node then waits for its end, and
    /// normally leaves the next try to the client.
    async fn propose_and_await_recall(
        &self,
        mut request: fs::Request,
        body: Bytes,
        client_time: Option<ClusterTime>,
        deadline: Instant,
    ) -> Tried<Reply> {
        // A command for snapshots needs a moment without any delegation. If the next try were left to the client,
        // mounts would get new delegations in the meantime.
        let snapshot_request = matches!(request.command, Command::Snapshot(_)).then(|| request.clone());
        loop {
            let cut_off = self.until_leaderless();
            let outcome = self.inner.leader.propose(request, body.clone(), client_time, deadline, cut_off).await?;
            let Err(Refusal::Delegated(blocked)) = outcome else { return Ok(outcome) };

            let until = deadline.min(Instant::now() + RECALL_TRY_TIME);
            let has_ended = self.inner.reader.delegations.wait_until_ended(blocked, until).await.is_ok();
            match &snapshot_request {
                Some(again) if has_ended => request = again.clone(),
                _ => return Err(TryError::Borrowed),
            }
        }
    }

    /// Propose a command that another node has forwarded, or has made itself.
    pub(super) async fn respond_to_propose(
        &self,
        from: Option<NodeId>,
        Propose { request, wait_ms }: Propose,
        body: Bytes,
        client_time: Option<ClusterTime>,
    ) -> (Response, Bytes) {
        // A node is exempt from the rules for clients for three commands: the recall of a delegation, the end of its
        // dead mount's session, and the report of its own start.
        let is_recall_or_end = matches!(request.command, Command::Recall(_) | Command::EndSession { .. });
        let is_allowed_for_node = (from.is_some() && is_recall_or_end) || is_own_start(from, &request);
        let outcome = match may_be_proposed(&request, &body, client_time) {
            Err(refusal) if !is_allowed_for_node => Ok(Err(refusal)),
            _ => within(deadline(wait_ms), self.inner.replica.propose_unless_late(request, body, client_time)).await,
        };
        (respond::<Propose>(outcome), self.time_as_body())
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

    /// The body of a response to a command: the newest cluster time that this node knows.
    pub(crate) fn time_as_body(&self) -> Bytes {
        let own_time = self.inner.replica.state().cluster_time();
        let leader_time = *self.inner.leader.links.heard.lock();
        let newest = own_time.max(leader_time.unwrap_or(own_time));
        Bytes::copy_from_slice(&newest.0.to_le_bytes())
    }

    pub(super) async fn respond_to_flush(&self, from: Option<NodeId>, flush: Flush, body: Bytes) -> Response {
        let sender = if from.is_some() { FlushSender::ForwardingNode } else { FlushSender::Borrower };
        // A forwarding node has counted the bytes already.
        if sender == FlushSender::Borrower {
            self.inner.traffic.written.fetch_add(body.len() as u64, Relaxed);
        }
        respond::<Flush>(self.flush(flush, body, sender).boxed().await)
    }

    /// Gives up when this node has lost contact with the leader. That is safe, because the mount may always send the
    /// entries again.
    pub(crate) async fn flush(
        &self,
        flush: Flush,
        body: Bytes,
        sender: FlushSender,
    ) -> Tried<Box<fs::DelegationStatus>> {
        let flushed = self.inner.reader.delegations.flush(flush, body, sender);
        self.unless_leaderless(Freshness::Linearizable, flushed).await
    }

    /// Before this node stops: have the mounts that write behind send their changes, while there is a majority.
    pub async fn drain_delegations(&self, deadline: Instant) {
        tokio::select! {
            () = self.inner.reader.delegations.drain(deadline) => {}
            () = self.until_leaderless() => {}
        }
    }
}

/// No node may report the start of another one.
pub(super) fn is_own_start(from: Option<NodeId>, request: &fs::Request) -> bool {
    matches!(&request.command, Command::Node(NodeCommand::Start { node, .. }) if from == Some(*node))
        && request.session == SessionId(0)
}

/// Check that a client may send this request with this body.
pub(super) fn may_be_proposed(
    request: &fs::Request,
    body: &Bytes,
    client_time: Option<ClusterTime>,
) -> Result<(), Refusal> {
    // Queued entries arrive only in a `Flush`.
    if request.command.is_for_nodes() || matches!(request.command, Command::Queued(_)) {
        return Err(Refusal::Invalid);
    }
    let needs_session = !matches!(request.command, Command::OpenSession { .. });
    let has_session = request.session != SessionId(0);
    if has_session != needs_session {
        return Err(Refusal::Invalid);
    }
    // The repetition of a late command may lack its body (see `BODY_DROPPED`).
    if client_time.is_some() && body.is_empty() {
        return Ok(());
    }
    check_body(&request.command, body)
}
