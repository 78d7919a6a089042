//! The requests that Raft sends.
//!
//! Each peer has three connections: for votes, heartbeats and transfers of leadership; for entries; for snapshots. So
//! large messages delay neither a heartbeat (an AppendEntries without entries, on the control connection) nor an
//! election.
//!
//! Decision about time: openraft suggests one heartbeat interval for each AppendEntries, but leaves the limit to us.
//! Entries get [`APPEND_TIME`], because their response comes after the follower's fsync. A heartbeat waits for no disk.
//! It gets two intervals, because openraft sends no further one meanwhile (`core/heartbeat/worker.rs`).
//!
//! Decision about elections: a failed transfer of a message is never a response. A peer that could not be asked has
//! granted nothing.
//!
//! Each message that contains a commit index contains only what may be shown already ([`leases`](crate::leases)).

use super::pipeline::{AppendResponse, Rpc, bytes_of, last_of, pipeline};
use crate::base::blocking::{blocking, io_error};
use crate::base::payload::StoredMeta;
use crate::base::types::*;
use crate::parts::Parts;
use crate::peers::links::call;
use crate::peers::messages::{self, Appended, Progress, SnapshotBegin, SnapshotItems, Transfer, Transferred};
use crate::storage::snapshot::{self, SnapshotData};
use bytes::Bytes;
use futures_util::{Stream, TryFutureExt};
use keelfs_net::{Link, NetError, NodeId, Purpose};
use keelfs_protocol::Member;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use serde::{Serialize, de::DeserializeOwned};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long an AppendEntries may take: transfer and fsync on a slow machine.
const APPEND_TIME: Duration = Duration::from_secs(8);
/// A request gets a further second for each so many bytes in flight. Otherwise the end of a full pipeline would time out
/// on a slow link, and be sent twice.
const SLOW_LINK_BYTES_PER_SECOND: u64 = 128 << 10;
/// How long the response to one message of a snapshot may take.
const SNAPSHOT_MESSAGE_TIME: Duration = Duration::from_secs(30);
/// How often the receiver of a snapshot is asked for its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Identifies transfers of snapshots. The receiver distinguishes them by sender and this number.
static NEXT_TRANSFER: AtomicU64 = AtomicU64::new(1);

/// How a transfer of a snapshot ends.
enum TransferEnd {
    /// The receiver has installed it or needs nothing, or it knows a higher vote.
    Done(SnapshotResponse<Types>),
    Failed(StreamingError<Types>),
}

impl From<RPCError<Types>> for TransferEnd {
    fn from(error: RPCError<Types>) -> TransferEnd {
        TransferEnd::Failed(error.into())
    }
}

/// A snapshot that cannot be read does not end this node. openraft requests it again, and a damaged one is then
/// replaced.
impl From<io::Error> for TransferEnd {
    fn from(error: io::Error) -> TransferEnd {
        tracing::warn!("cannot send the newest snapshot: {error}");
        unreachable(error).into()
    }
}

/// Creates the [`Connection`]s for openraft.
pub struct Network(pub Arc<Parts>);

impl Network {
    fn connection(&self, node: NodeId, at: &Member, purpose: Purpose) -> Connection {
        Connection { node, at: at.address.clone(), purpose, parts: self.0.clone() }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, node: NodeId, at: &Member) -> Connection {
        self.connection(node, at, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, node: NodeId, at: &Member) -> Connection {
        self.connection(node, at, Purpose::Control)
    }

    async fn new_snapshot_client(&mut self, node: NodeId, at: &Member) -> Connection {
        self.connection(node, at, Purpose::Snapshot)
    }
}

/// A peer, for one purpose of openraft.
#[derive(Clone)]
pub struct Connection {
    node: NodeId,
    /// Its address in the membership when this client was made.
    at: String,
    /// Votes use the control connection instead: openraft uses the same client for entries and for votes.
    purpose: Purpose,
    parts: Arc<Parts>,
}

/// openraft backs off if there is no connection, or no usable response. After other errors it tries again at once.
fn rpc_error(error: io::Error) -> RPCError<Types> {
    match error.get_ref().and_then(|error| error.downcast_ref::<NetError>()) {
        Some(lost) if lost.may_have_arrived() => RPCError::Network(NetworkError::new(lost)),
        _ => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

fn unreachable(why: impl ToString) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(why))
}

impl Connection {
    /// The connection to the node's current address. A name may get another address at any time.
    fn link(&self, purpose: Purpose) -> Rpc<Link> {
        let (peers, membership) = (&self.parts.peers, self.parts.metrics.membership());
        let at = membership.get_node(&self.node).map_or(&self.at, |member| &member.address);
        match peers.address(self.node, at) {
            Some(address) => Ok(peers.link(self.node, address, purpose)),
            None => Err(unreachable(format!("the address {at:?} of node {} is unknown", self.node))),
        }
    }

    async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        purpose: Purpose,
        kind: u8,
        request: &Q,
        time: Duration,
    ) -> Rpc<A> {
        let response = call(&self.link(purpose)?, kind, request, Bytes::new(), time).await;
        response.map(|(answer, _)| answer).map_err(rpc_error)
    }

    fn append_time(&self, option: &RPCOption) -> Duration {
        if self.purpose == Purpose::Control { 2 * option.hard_ttl() } else { option.hard_ttl().max(APPEND_TIME) }
    }

    /// Send one request on this connection. Returns the future of its response, which also reports the state of the
    /// peer's disk.
    async fn append(
        &self,
        link: &Link,
        mut request: AppendRequest,
        time: Duration,
    ) -> Rpc<impl Future<Output = AppendResponse> + use<>> {
        request.leader_commit = self.parts.leases.announced_id(request.leader_commit);
        let (previous, last) = (request.prev_log_id, last_of(&request));
        request.leader_commit.min(last).inspect(|id| self.parts.leases.note_told(self.node, id.index));
        let message = messages::append_message(&request).map_err(unreachable)?;
        drop(request);
        let response = link.start(message, Instant::now() + time).await.map_err(|e| rpc_error(io_error(e)))?;
        let (node, parts) = (self.node, self.parts.clone());
        Ok(async move {
            let response = response.await.map_err(|e| rpc_error(io_error(e)))?;
            let Appended { answer, disk } = messages::header(&response).map_err(unreachable)?;
            parts.disks.receive(node, disk);
            messages::report(&response).inspect(|report| parts.leases.hear(node, report));
            // After "unreachable", openraft waits before it tries again.
            answer.result(previous, last).map_err(|why| unreachable(format!("node {node} {why}")))
        })
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendRequest, option: RPCOption) -> AppendResponse {
        self.append(&self.link(self.purpose)?, request, self.append_time(&option)).await?.await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, AppendResponse>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let (link, time) = (self.link(self.purpose)?, self.append_time(&option));
            let in_flight = Arc::new(AtomicU64::new(0));
            Ok(pipeline(input, self.parts.appended.subscribe(), move |request| {
                let (connection, link, in_flight) = (self.clone(), link.clone(), in_flight.clone());
                async move {
                    let bytes = bytes_of(&request) as u64;
                    let bytes_before = in_flight.fetch_add(bytes, Ordering::Relaxed);
                    let transfer = Duration::from_secs((bytes_before + bytes) / SLOW_LINK_BYTES_PER_SECOND);
                    let response = connection.append(&link, request, time + transfer).await?;
                    // The pipeline moves this future a dozen times.
                    Ok(Box::pin(response.inspect_ok(move |_| {
                        in_flight.fetch_sub(bytes, Ordering::Relaxed);
                    })))
                }
            }))
        })
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Rpc<VoteResponse<Types>> {
        // The voter syncs first. openraft counts a late response, as long as the campaign lasts.
        self.ask_for_vote(messages::VOTE, request, APPEND_TIME).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, option: RPCOption) -> Rpc<VoteResponse<Types>> {
        if self.parts.syncs.may_delay_election() {
            return Err(unreachable("the last election may still wait for slow disks"));
        }
        self.ask_for_vote(messages::PRE_VOTE, request, option.hard_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<Types>> {
        // Each transfer passes here, also the one that openraft starts when the leader is removed. Our own transfers
        // have ended the leases already, because openraft accepts no changes once a transfer has begun.
        if self.parts.leases.trust.leader() != Some(request.from_leader().leader_id) {
            return Err(unreachable("the term of this transfer is over"));
        }
        self.parts.leases.end_promises().await;
        // The next leader must soon have all entries. On this connection, they come before the request.
        let purpose = if *request.to_node_id() == self.node { self.purpose } else { Purpose::Control };
        let (vote, last) = ((*request.from_leader()).into(), request.last_log_id().copied().map(entry_id));
        let transfer = Transfer { from: vote, to: *request.to_node_id(), last };
        let Transferred::Accepted = self.ask(purpose, messages::TRANSFER, &transfer, option.hard_ttl()).await?;
        Ok(Ok(()))
    }

    /// Send the newest snapshot, which may be newer than the requested one, and wait until it is installed.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _snapshot: Snapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            Err(ended) = self.send_snapshot(vote) => match ended {
                TransferEnd::Done(response) => Ok(response),
                TransferEnd::Failed(error) => Err(error),
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}

impl Connection {
    async fn ask_for_vote(&self, kind: u8, request: VoteRequest<Types>, time: Duration) -> Rpc<VoteResponse<Types>> {
        if !self.parts.leases.trust.may_vote() {
            return Err(unreachable("this node may not campaign yet: another leader may be trusted"));
        }
        let request = messages::VoteRequest {
            vote: request.vote.into(),
            last: request.last_log_id.map(entry_id),
            transfer: request.leadership_transfer_from.is_some(),
        };
        let answer: messages::VoteAnswer = self.ask(Purpose::Control, kind, &request, time).await?;
        let (vote, last_log_id) = (answer.vote.into(), answer.last.map(log_id));
        Ok(VoteResponse { vote, vote_granted: answer.granted, last_log_id })
    }

    async fn send_snapshot(&self, vote: Vote) -> Result<Infallible, TransferEnd> {
        let none = || io::Error::other("there is no snapshot to send");
        self.tell_horizon().await?;
        // First ask whether the receiver needs it. Opening a snapshot reads all of it, which may take longer than the
        // receiver waits.
        let log = self.parts.log.clone();
        self.begin(vote, blocking(move || snapshot::newest(&log)).await?.ok_or_else(none)?).await?;
        let log = self.parts.log.clone();
        let (meta, reader) = blocking(move || snapshot::open(&log)).await?.ok_or_else(none)?;
        let transfer = self.begin(vote, meta).await?;
        let mut items = reader.peekable();
        for sequence in 0.. {
            let (body, rest) = blocking(move || snapshot::next_items(&mut items).map(|body| (body, items))).await?;
            if body.is_empty() {
                break;
            }
            items = rest;
            self.progress(messages::SNAPSHOT_ITEMS, &SnapshotItems { transfer, sequence }, body).await?;
        }
        self.progress(messages::SNAPSHOT_END, &transfer, Bytes::new()).await?;
        // The receiver now fetches bodies, without a time limit.
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            self.progress(messages::SNAPSHOT_PROGRESS, &transfer, Bytes::new()).await?;
        }
    }

    /// The snapshot may be older than a new witness, which would then fetch all bodies.
    async fn tell_horizon(&self) -> Rpc<()> {
        let state = self.parts.published.state();
        if !state.is_witness(self.node) {
            return Ok(());
        }
        self.ask(self.purpose, messages::HORIZON, &state.horizon(), SNAPSHOT_MESSAGE_TIME).await
    }

    /// Begin a transfer, which ends the former one. Returns its number.
    async fn begin(&self, vote: Vote, meta: StoredMeta) -> Result<u64, TransferEnd> {
        let transfer = NEXT_TRANSFER.fetch_add(1, Ordering::Relaxed);
        let request = SnapshotBegin { transfer, vote: vote.into(), meta };
        self.progress(messages::SNAPSHOT_BEGIN, &request, Bytes::new()).await.map(|()| transfer)
    }

    async fn progress<Q: Serialize>(&self, kind: u8, request: &Q, body: Bytes) -> Result<(), TransferEnd> {
        let response = call(&self.link(self.purpose)?, kind, request, body, SNAPSHOT_MESSAGE_TIME).await;
        match response.map_err(rpc_error)?.0 {
            Progress::Working { .. } => Ok(()),
            Progress::Installed { vote } => Err(TransferEnd::Done(SnapshotResponse::new(vote.into()))),
            Progress::Failed { why } => {
                tracing::warn!("node {} could not install a snapshot: {why}", self.node);
                Err(unreachable(why).into())
            }
        }
    }
}
