//! Requests of this node to the leader: to propose a command or queued entries, and to get a read index.
//!
//! If this node leads, a request goes to its own replica, and otherwise through a connection. Each function makes one
//! try.
//!
//! Decision: a try ends as soon as another leader is known, not only when its time is up. For example, this node has
//! forwarded a write to node 1, whose process is then paused with its connections open. Node 2 is elected. The try
//! fails at once with [`TryError::Unknown`], and the client's next try reaches node 2. Cost: the log may contain the
//! command twice, if the old leader's entry survives too. The session's sequence number prevents a second execution.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Either;
use keelfs_base::limits::COMMAND_BYTES_MAX;
use keelfs_base::timing::{ELECTION_TIMEOUT_MAX, HEARTBEAT_INTERVAL};
use keelfs_fs::{self as fs, ClusterTime, DelegationStatus, LogIndex, Outcome, Refusal};
use keelfs_net::{Identity, NodeId};
use keelfs_protocol::links::{ConnectionKind, Destination, Links, lost};
use keelfs_protocol::{
    Call, ConfirmIndex, Flush, GetWritable, Propose, ReadIndex, Request, TimelyPropose, Tried, TryError, Unavailable,
    wait_ms,
};
use keelfs_raft::Replica;
use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{timeout, timeout_at};

const WRITABLE_TIME: Duration = Duration::from_secs(2);
/// How long to wait for the successor of a leader whose process has ended. The voters vote for no other node for
/// `ELECTION_TIMEOUT_MAX`, and the rest is a margin for the election.
const ELECTION_WAIT: Duration = ELECTION_TIMEOUT_MAX.saturating_add(HEARTBEAT_INTERVAL);

/// How the leader makes sure that it still leads, before it gives out a read index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderCheck {
    /// It answers at once while it is trusted.
    UnlessTrusted,
    /// A majority confirms the leader in any case.
    ByMajority,
}

enum LeaderPlace {
    ThisNode,
    Remote(SocketAddr),
}

/// The trait exists so that tests can script a replica.
pub(crate) trait Proposer: Clone + Send + Sync + 'static {
    /// Propose a command, unless it is late by its `client_time`.
    fn propose(
        &self,
        request: fs::Request,
        body: Bytes,
        client_time: Option<ClusterTime>,
    ) -> impl Future<Output = Result<Outcome, TryError>> + Send;
    fn read_index(&self, check: LeaderCheck) -> impl Future<Output = Result<LogIndex, TryError>> + Send;
    fn leader(&self) -> watch::Receiver<Option<NodeId>>;
    fn address(&self, node: NodeId) -> Option<SocketAddr>;
}

impl Proposer for Replica {
    fn propose(
        &self,
        request: fs::Request,
        body: Bytes,
        client_time: Option<ClusterTime>,
    ) -> impl Future<Output = Result<Outcome, TryError>> + Send {
        self.propose_unless_late(request, body, client_time)
    }
    async fn read_index(&self, check: LeaderCheck) -> Result<LogIndex, TryError> {
        match check {
            LeaderCheck::UnlessTrusted => Replica::read_index(self).await,
            LeaderCheck::ByMajority => self.confirmed_index().await,
        }
    }
    fn leader(&self) -> watch::Receiver<Option<NodeId>> {
        Replica::leader(self)
    }
    fn address(&self, node: NodeId) -> Option<SocketAddr> {
        Replica::address(self, node)
    }
}

/// Sends this node's requests to whichever node leads.
pub(crate) struct LeaderClient<P> {
    own: NodeId,
    replica: P,
    pub(crate) links: Links,
}

impl<P: Proposer> LeaderClient<P> {
    pub(crate) fn new(own: Identity, replica: P) -> LeaderClient<P> {
        // `own.node` is `None` only for a client, which has no replica.
        LeaderClient { own: own.node.unwrap_or_default(), replica, links: Links::new(own) }
    }

    /// Whether this node leads, as far as it knows.
    pub(crate) fn is_leader(&self) -> bool {
        *self.replica.leader().borrow() == Some(self.own)
    }

    /// `cut_off` resolves when this node has lost contact with any leader, which ends the try.
    pub(crate) async fn propose(
        &self,
        request: fs::Request,
        body: Bytes,
        client_time: Option<ClusterTime>,
        deadline: Instant,
        cut_off: impl Future<Output = ()>,
    ) -> Result<Outcome, TryError> {
        // Until a leader is known, the command has certainly not been proposed.
        let mut cut_off = pin!(cut_off.fuse());
        let leader = tokio::select! {
            leader = self.wait_for_leader(deadline) => leader?,
            () = &mut cut_off => return Err(TryError::NoMajority),
        };

        let proposed = match self.locate(leader)? {
            LeaderPlace::ThisNode => Either::Left(self.replica.propose(request, body, client_time)),
            LeaderPlace::Remote(address) => {
                let to = Destination { address, node: Some(leader), lane: ConnectionKind::of(&body) };
                Either::Right(self.propose_at(to, request, body, client_time, deadline))
            }
        };

        // From here on, the leader may have the command.
        let outcome = tokio::select! {
            outcome = self.while_leader_is(leader, deadline, proposed) => outcome,
            () = cut_off => Err(TryError::Unknown),
        };
        self.delay_if_unreachable(leader, deadline, outcome).await
    }

    async fn propose_at(
        &self,
        to: Destination,
        request: fs::Request,
        body: Bytes,
        client_time: Option<ClusterTime>,
        deadline: Instant,
    ) -> Result<Outcome, TryError> {
        let propose = Propose { request, wait_ms: wait_ms(deadline) };
        let request: Request = match client_time {
            Some(time) => TimelyPropose { propose, heard: time }.into(),
            None => propose.into(),
        };
        let message = match request.message(body) {
            // The leader accepts no larger header.
            Ok(message) if message.header.len() <= COMMAND_BYTES_MAX => message,
            // Another try would not help.
            _ => return Ok(Err(Refusal::Invalid)),
        };
        let sent = self.links.call(to, message, deadline).await;
        let (response, _) = sent.map_err(|error| lost(&error))?;
        match Propose::from_response(response) {
            // The leader may have sent the entry to other nodes before it failed.
            Err(TryError::Stopped { .. } | TryError::Unreadable { .. }) => Err(TryError::Unknown),
            outcome => outcome,
        }
    }

    /// If this node leads, `propose_here` is called. Unlike `propose`, this has no `cut_off`: the server itself gives
    /// the try up.
    pub(crate) async fn flush<F: Future<Output = Tried<Box<DelegationStatus>>>>(
        &self,
        flush: Flush,
        body: Bytes,
        deadline: Instant,
        propose_here: impl FnOnce(Flush, Bytes) -> F,
    ) -> Tried<Box<DelegationStatus>> {
        let leader = self.wait_for_leader(deadline).await?;
        let LeaderPlace::Remote(address) = self.locate(leader)? else {
            return self.while_leader_is(leader, deadline, propose_here(flush, body)).await;
        };
        let to = Destination { address, node: Some(leader), lane: ConnectionKind::Queue };
        let forwarded = self.links.ask(to, flush, body, deadline);
        let status = self.while_leader_is(leader, deadline, forwarded).await.map(|(status, _)| status);
        self.delay_if_unreachable(leader, deadline, status).await
    }

    /// A log index at or above that of every change that completed before this call. After [`TryError::Unknown`],
    /// another try may succeed.
    pub(crate) async fn read_index(&self, check: LeaderCheck, deadline: Instant) -> Result<LogIndex, TryError> {
        let leader = self.wait_for_leader(deadline).await?;
        let requested = match self.locate(leader)? {
            LeaderPlace::ThisNode => Either::Left(self.replica.read_index(check)),
            LeaderPlace::Remote(address) => {
                let to = Destination { address, node: Some(leader), lane: ConnectionKind::Confirm };
                Either::Right(self.read_index_at(to, check, deadline))
            }
        };
        let index = self.while_leader_is(leader, deadline, requested).await;
        match self.delay_if_unreachable(leader, deadline, index).await {
            Ok(index) => Ok(index),
            // The client must learn if this node has stopped. After any other error, a new try may succeed.
            Err(TryError::Stopped { why }) if leader == self.own => Err(TryError::Stopped { why }),
            Err(_) => Err(TryError::Unknown),
        }
    }

    async fn read_index_at(
        &self,
        to: Destination,
        check: LeaderCheck,
        deadline: Instant,
    ) -> Result<LogIndex, TryError> {
        let wait_ms = wait_ms(deadline);
        let (index, _) = match check {
            LeaderCheck::UnlessTrusted => self.links.ask(to, ReadIndex { wait_ms }, Bytes::new(), deadline).await?,
            LeaderCheck::ByMajority => self.links.ask(to, ConfirmIndex { wait_ms }, Bytes::new(), deadline).await?,
        };
        Ok(index)
    }

    /// The bytes that the disks of a majority have space for. `None`: this node leads, or the leader is unknown or does
    /// not answer.
    pub(crate) async fn writable_bytes(&self, deadline: Instant) -> Option<u64> {
        let leader = (*self.replica.leader().borrow())?;
        let Ok(LeaderPlace::Remote(address)) = self.locate(leader) else { return None };
        let to = Destination { address, node: Some(leader), lane: ConnectionKind::Small };
        let deadline = deadline.min(Instant::now() + WRITABLE_TIME);
        self.links.ask(to, GetWritable {}, Bytes::new(), deadline).await.ok().map(|(bytes, _)| bytes)
    }

    async fn wait_for_leader(&self, deadline: Instant) -> Result<NodeId, TryError> {
        let mut leader = self.replica.leader();
        let known = timeout_at(deadline.into(), leader.wait_for(Option::is_some)).await;
        match known {
            Ok(Ok(node)) => node.ok_or(TryError::NoMajority),
            _ => Err(TryError::NoMajority),
        }
    }

    fn locate(&self, leader: NodeId) -> Result<LeaderPlace, TryError> {
        if leader == self.own {
            Ok(LeaderPlace::ThisNode)
        } else {
            self.replica.address(leader).map(LeaderPlace::Remote).ok_or(Unavailable::Unreachable.into())
        }
    }

    async fn while_leader_is<T>(
        &self,
        leader: NodeId,
        deadline: Instant,
        result: impl Future<Output = Result<T, TryError>>,
    ) -> Result<T, TryError> {
        tokio::select! {
            result = timeout_at(deadline.into(), result) => result.unwrap_or(Err(TryError::Unknown)),
            () = self.until_replaced(leader) => Err(TryError::Unknown),
        }
    }

    /// If the leader was unreachable, wait for the election of another one. A client pauses ever longer between failed
    /// tries, and could be in a long pause when the election ends.
    async fn delay_if_unreachable<T>(
        &self,
        leader: NodeId,
        deadline: Instant,
        result: Result<T, TryError>,
    ) -> Result<T, TryError> {
        if matches!(result, Err(TryError::Unavailable(Unavailable::Unreachable))) {
            // The client must still learn that nothing was proposed, and have time to try another node.
            let time = ELECTION_WAIT.min(deadline.saturating_duration_since(Instant::now()) / 2);
            let _ = timeout(time, self.until_replaced(leader)).await;
        }
        result
    }

    async fn until_replaced(&self, node: NodeId) {
        let mut leader = self.replica.leader();
        let is_other = |known: &Option<NodeId>| known.is_some_and(|known| known != node);
        let has_replica_stopped = leader.wait_for(is_other).await.is_err();
        if has_replica_stopped {
            // A stopped replica learns of no further leader. The caller's deadline ends the wait.
            pending().await
        }
    }
}

#[cfg(test)]
mod tests;
