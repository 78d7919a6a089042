//! openraft's network: how the requests of Raft travel to the other nodes, over TCP.
//!
//! openraft has no transport of its own. It asks [`Network`] for a [`Connection`] to each peer, and calls that for each
//! request. For example, the leader replicates entry 42 to a follower:
//!
//! 1. [`Connection::append`] encodes the request as a [message](messages): a kind, a header with the command, and a
//!    body with the written data.
//! 2. A [`Link`] writes the message as one frame, with a call number and checksums. A link is one TCP connection, with
//!    TLS if the cluster has certificates. It connects when it is first used, and again after a loss.
//! 3. The follower passes the message to its own openraft (`Replica::handle`), and responds when the entry is on its
//!    disk.
//! 4. The link finds the call by its number. The response becomes openraft's result, and also tells the leader how much
//!    space the follower has, and which entries it has [heard](crate::leases).
//!
//! Meanwhile, the next entries are on their way already ([`pipeline`](mod@super::pipeline)).
//!
//! Raft uses three links to each peer, so that large messages delay neither a heartbeat nor an election:
//!
//! | link | carries | time limit |
//! |---|---|---|
//! | `Control` | heartbeats (AppendEntries without entries), votes, transfers of leadership | two intervals for a heartbeat |
//! | `Append` | entries | [`APPEND_TIME`], and more while many bytes are in flight |
//! | `Snapshot` | a Raft snapshot, in parts called *items* | [`SNAPSHOT_MESSAGE_TIME`] for each message |
//!
//! Invariants:
//!
//! * Entries are sent in order, on one link. Nothing is resent here: openraft gets the error, and tries again.
//! * A failure of the network is never turned into a response. A peer that could not be asked has granted no vote.
//! * The commit index in a message covers only entries that every holder of a [lease](crate::leases) has heard.
//! * A leader transfers leadership only after all its leases have ended.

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
/// A request gets a further second for each so many bytes in flight. Otherwise the end of a full pipeline would time
/// out on a slow link, and be sent twice.
const SLOW_LINK_BYTES_PER_SECOND: u64 = 128 << 10;
/// How long the response to one message of a Raft snapshot may take.
const SNAPSHOT_MESSAGE_TIME: Duration = Duration::from_secs(30);
/// How often the receiver of a Raft snapshot is asked for its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Identifies transfers of Raft snapshots. The receiver distinguishes them by sender and this number.
static NEXT_TRANSFER: AtomicU64 = AtomicU64::new(1);

/// How the transfer of a Raft snapshot has ended.
enum TransferEnd {
    /// The receiver has installed the Raft snapshot or does not need it, or it knows a higher vote.
    Done(SnapshotResponse<Types>),
    Failed(StreamingError<Types>),
}

impl From<RPCError<Types>> for TransferEnd {
    fn from(error: RPCError<Types>) -> TransferEnd {
        TransferEnd::Failed(error.into())
    }
}

/// An IO error means that this node cannot read its Raft snapshot. That must not end the node, so the peer counts as
/// unreachable. openraft then asks for the snapshot again, and a damaged one is replaced at that time.
impl From<io::Error> for TransferEnd {
    fn from(error: io::Error) -> TransferEnd {
        tracing::warn!("cannot send the newest snapshot: {error}");
        unreachable(error).into()
    }
}

/// Creates the [`Connection`]s for openraft.
pub struct Network(pub Arc<Parts>);

impl Network {
    fn connection(&self, node: NodeId, member: &Member, purpose: Purpose) -> Connection {
        Connection { node, first_address: member.address.clone(), purpose, parts: self.0.clone() }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, node: NodeId, member: &Member) -> Connection {
        self.connection(node, member, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, node: NodeId, member: &Member) -> Connection {
        self.connection(node, member, Purpose::Control)
    }

    async fn new_snapshot_client(&mut self, node: NodeId, member: &Member) -> Connection {
        self.connection(node, member, Purpose::Snapshot)
    }
}

/// openraft's client for one peer and one purpose. It owns no socket, but looks up the peer's [`Link`] when it sends.
#[derive(Clone)]
pub struct Connection {
    node: NodeId,
    /// The peer's address when this client was made. It is used if the current membership lacks the peer.
    first_address: String,
    /// Which link this client uses. Votes always use `Control`, although openraft sends them through the client for
    /// entries.
    purpose: Purpose,
    parts: Arc<Parts>,
}

/// Convert the error of a call for openraft. If the request may have arrived, openraft tries again at once. If there is
/// no connection, or no usable response, the peer counts as unreachable, and openraft backs off.
fn rpc_error(error: io::Error) -> RPCError<Types> {
    match error.get_ref().and_then(|error| error.downcast_ref::<NetError>()) {
        Some(lost) if lost.may_have_arrived() => RPCError::Network(NetworkError::new(lost)),
        _ => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

/// The error after which openraft backs off.
fn unreachable(why: impl ToString) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(why))
}

impl Connection {
    /// The link to the peer's current address. The address is looked up for each call, because a host name may resolve
    /// to another address at any time.
    fn link(&self, purpose: Purpose) -> Rpc<Link> {
        let peers = &self.parts.peers;
        let membership = self.parts.metrics.membership();
        let at = membership.get_node(&self.node).map_or(&self.first_address, |member| &member.address);
        match peers.address(self.node, at) {
            Some(address) => Ok(peers.link(self.node, address, purpose)),
            None => Err(unreachable(format!("the address {at:?} of node {} is unknown", self.node))),
        }
    }

    /// Send a request without a body, and wait at most `time` for the header of the response.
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

    /// The time limit of an AppendEntries request. openraft suggests one heartbeat interval (`hard_ttl`), but does not
    /// enforce it.
    ///
    /// Entries get more time, because their response comes after the follower's fsync. A heartbeat waits for no disk.
    /// It gets only two intervals, because openraft sends no further heartbeat while it waits
    /// (`core/heartbeat/worker.rs`).
    fn append_time(&self, option: &RPCOption) -> Duration {
        if self.purpose == Purpose::Control { 2 * option.hard_ttl() } else { option.hard_ttl().max(APPEND_TIME) }
    }

    /// Send one AppendEntries request. Returns as soon as the link has queued it, with the future of its response.
    async fn append(
        &self,
        link: &Link,
        mut request: AppendRequest,
        time: Duration,
    ) -> Rpc<impl Future<Output = AppendResponse> + use<>> {
        // The follower may apply only what every holder of a lease has heard, so lower the commit index to that.
        request.leader_commit = self.parts.leases.announced_id(request.leader_commit);
        // The follower's response names no entry, but openraft's result must: `previous` after a conflict, and `last`
        // after a success.
        let previous = request.prev_log_id;
        let last = last_of(&request);
        // Followers with a lease get each commit index at once, in a separate message if necessary. To save that
        // message, record how far this request lets the follower apply: up to the commit index, but not beyond `last`,
        // where the follower's log ends after this request. If either of the two is `None`, so is the minimum.
        if let Some(applicable) = request.leader_commit.min(last) {
            self.parts.leases.note_told(self.node, applicable.index);
        }

        let message = messages::append_message(&request).map_err(unreachable)?;
        // `link.start` may wait, so release the request's entries now. The message has all that is needed.
        drop(request);
        let response = link.start(message, Instant::now() + time).await.map_err(|e| rpc_error(io_error(e)))?;

        let node = self.node;
        let parts = self.parts.clone();
        Ok(async move {
            let response = response.await.map_err(|e| rpc_error(io_error(e)))?;
            let Appended { answer, disk } = messages::header(&response).map_err(unreachable)?;
            parts.disks.receive(node, disk);
            // A follower with a lease reports which entries it has heard.
            if let Some(report) = messages::report(&response) {
                parts.leases.hear(node, &report);
            }
            // A follower with a full disk counts as unreachable, so that openraft waits before it tries again.
            answer.result(previous, last).map_err(|why| unreachable(format!("node {node} {why}")))
        })
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendRequest, option: RPCOption) -> AppendResponse {
        let link = self.link(self.purpose)?;
        let response = self.append(&link, request, self.append_time(&option)).await?;
        response.await
    }

    /// Send the requests of `input` in order, without waiting for each response. Returns the stream of their results.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, AppendResponse>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let link = self.link(self.purpose)?;
            let time = self.append_time(&option);
            let bytes_in_flight = Arc::new(AtomicU64::new(0));
            Ok(pipeline(input, self.parts.appended.subscribe(), move |request| {
                let connection = self.clone();
                let link = link.clone();
                let bytes_in_flight = bytes_in_flight.clone();
                async move {
                    // The request waits behind the bytes in flight, so its time limit grows with them.
                    let bytes = bytes_of(&request) as u64;
                    let bytes_before = bytes_in_flight.fetch_add(bytes, Ordering::Relaxed);
                    let travel_time = Duration::from_secs((bytes_before + bytes) / SLOW_LINK_BYTES_PER_SECOND);
                    let response = connection.append(&link, request, time + travel_time).await?;
                    // A failed request need not subtract its bytes: it ends this stream, and the next stream has a new
                    // counter.
                    //
                    // The future is boxed because it is large, and the pipeline moves it a dozen times.
                    Ok(Box::pin(response.inspect_ok(move |_| {
                        bytes_in_flight.fetch_sub(bytes, Ordering::Relaxed);
                    })))
                }
            }))
        })
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Rpc<VoteResponse<Types>> {
        // The voter syncs its vote before it responds, so the request gets as much time as entries do. openraft counts
        // a late response, as long as the campaign lasts.
        self.ask_for_vote(messages::VOTE, request, APPEND_TIME).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, option: RPCOption) -> Rpc<VoteResponse<Types>> {
        // A successful pre-vote leads to an election in a higher term. With slow disks, the previous election may still
        // be under way, and the new one would end it before it has a winner.
        if self.parts.syncs.is_election_undecided() {
            return Err(unreachable("the last election may still wait for slow disks"));
        }
        self.ask_for_vote(messages::PRE_VOTE, request, option.hard_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<Types>> {
        // This call may run late, when another term has begun. `end_promises` below would then act on the new term.
        if self.parts.leases.trust.leader() != Some(request.from_leader().leader_id) {
            return Err(unreachable("the term of this transfer is over"));
        }
        // Each lease is a *promise* that no other leader is elected while it lasts, so the leases that this leader has
        // given must end first. If keelfs has asked for the transfer, they have ended already: keelfs waits for them
        // beforehand, because openraft accepts no changes during a transfer. But openraft also begins a transfer by
        // itself, when the leader is removed, and then the wait happens here.
        self.parts.leases.end_promises().await;

        // openraft calls this for each voter, on the client for entries, so `self.purpose` is `Append`. The successor
        // needs all entries before it campaigns, so its message uses that link, and arrives after the entries.
        let successor = *request.to_node_id();
        let purpose = if successor == self.node { self.purpose } else { Purpose::Control };
        let transfer = Transfer {
            from: (*request.from_leader()).into(),
            to: successor,
            last: request.last_log_id().copied().map(entry_id),
        };
        let Transferred::Accepted = self.ask(purpose, messages::TRANSFER, &transfer, option.hard_ttl()).await?;
        Ok(Ok(()))
    }

    /// Send the newest Raft snapshot, which may be newer than the requested one, and wait until it is installed.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _snapshot: Snapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // `send_snapshot` returns only through `Err`, even after a success.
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
    /// Send a request of the kind `VOTE` or `PRE_VOTE`.
    async fn ask_for_vote(&self, kind: u8, request: VoteRequest<Types>, time: Duration) -> Rpc<VoteResponse<Types>> {
        // A candidate votes for itself, so a node that may not vote yet may not campaign either.
        if !self.parts.leases.trust.may_vote() {
            return Err(unreachable("this node may not campaign yet: another leader may be trusted"));
        }
        let request = messages::VoteRequest {
            vote: request.vote.into(),
            last: request.last_log_id.map(entry_id),
            transfer: request.leadership_transfer_from.is_some(),
        };
        let answer: messages::VoteAnswer = self.ask(Purpose::Control, kind, &request, time).await?;
        Ok(VoteResponse {
            vote: answer.vote.into(),
            vote_granted: answer.granted,
            last_log_id: answer.last.map(log_id),
        })
    }

    /// Send the newest Raft snapshot, and then poll the receiver until it has [installed](crate::repair::install) it.
    ///
    /// The response to any message can end the transfer, also with success. So that `?` can return from each step,
    /// every end is an `Err`, and this function never returns `Ok`.
    async fn send_snapshot(&self, vote: Vote) -> Result<Infallible, TransferEnd> {
        let no_snapshot = || io::Error::other("there is no snapshot to send");
        self.tell_horizon().await?;

        // Opening a Raft snapshot reads all of it, which is wasted if the receiver does not need it. So first begin a
        // transfer with the metadata alone. If the receiver needs no Raft snapshot, that ends this function.
        let log = self.parts.log.clone();
        let newest = blocking(move || snapshot::newest(&log)).await?.ok_or_else(no_snapshot)?;
        self.begin_transfer(vote, newest).await?;

        // Opening may take longer than the receiver waits for items, and the receiver then gives up the first transfer.
        // So the items are sent in a second transfer, which begins when the Raft snapshot is open.
        let log = self.parts.log.clone();
        let (meta, reader) = blocking(move || snapshot::open(&log)).await?.ok_or_else(no_snapshot)?;
        let transfer = self.begin_transfer(vote, meta).await?;
        let mut items = reader.peekable();
        for sequence in 0.. {
            // The reader moves to the blocking thread, and comes back with the next items.
            let (body, rest) = blocking(move || snapshot::next_items(&mut items).map(|body| (body, items))).await?;
            if body.is_empty() {
                break;
            }
            items = rest;
            self.send_in_transfer(messages::SNAPSHOT_ITEMS, &SnapshotItems { transfer, sequence }, body).await?;
        }
        self.send_in_transfer(messages::SNAPSHOT_END, &transfer, Bytes::new()).await?;

        // The receiver now fetches the bodies to which the Raft snapshot refers, which has no time limit.
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            self.send_in_transfer(messages::SNAPSHOT_PROGRESS, &transfer, Bytes::new()).await?;
        }
    }

    /// If the peer is a witness, send it the *horizon*: the index up to which it needs no bodies. That also tells the
    /// peer that it is a witness. The Raft snapshot that follows may not say so, because it may be from before the
    /// witness was added. Without this message, the witness would then fetch all bodies like a data node.
    async fn tell_horizon(&self) -> Rpc<()> {
        let state = self.parts.published.state();
        if !state.is_witness(self.node) {
            return Ok(());
        }
        self.ask(self.purpose, messages::HORIZON, &state.horizon(), SNAPSHOT_MESSAGE_TIME).await
    }

    /// Begin the transfer of a Raft snapshot, which ends the former transfer. Returns the number of the new one.
    async fn begin_transfer(&self, vote: Vote, meta: StoredMeta) -> Result<u64, TransferEnd> {
        let transfer = NEXT_TRANSFER.fetch_add(1, Ordering::Relaxed);
        let request = SnapshotBegin { transfer, vote: vote.into(), meta };
        self.send_in_transfer(messages::SNAPSHOT_BEGIN, &request, Bytes::new()).await?;
        Ok(transfer)
    }

    /// Send one message of a Raft snapshot's transfer. `Ok` means that the transfer continues.
    async fn send_in_transfer<Q: Serialize>(&self, kind: u8, request: &Q, body: Bytes) -> Result<(), TransferEnd> {
        let response = call(&self.link(self.purpose)?, kind, request, body, SNAPSHOT_MESSAGE_TIME).await;
        let (progress, _) = response.map_err(rpc_error)?;
        match progress {
            Progress::Working { .. } => Ok(()),
            Progress::Installed { vote } => Err(TransferEnd::Done(SnapshotResponse::new(vote.into()))),
            Progress::Failed { why } => {
                tracing::warn!("node {} could not install a snapshot: {why}", self.node);
                Err(unreachable(why).into())
            }
        }
    }
}
