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
//! | `Control` | heartbeats (empty AppendEntries), votes, transfers of leadership | a heartbeat: twice its interval |
//! | `Append` | entries | [`APPEND_TIME`], and more while many bytes are in flight |
//! | `Snapshot` | a Raft snapshot, in parts called *items* | [`snapshots::SNAPSHOT_MESSAGE_TIME`] for each message |
//!
//! Invariants:
//!
//! * Entries are sent in order, on one link. Nothing is resent here: openraft gets the error, and tries again.
//! * A failure of the network is never turned into a response. A peer that could not be asked has granted no vote.
//! * The commit index in a message covers only entries that every [leaseholder](crate::leases) has heard.
//! * A leader sends no heartbeat and no entry while it is [quiet](crate::base::giving_way).
//! * A leader transfers leadership only after all its leases have ended.
//!
//! This file has the methods that openraft calls, and sends entries. [`elections`] sends votes and transfers of
//! leadership, and [`snapshots`] sends Raft snapshots. All of them reach the peer through [`connection`].

mod connection;
mod elections;
mod snapshots;

use super::pipeline::{AppendResponse, Rpc, bytes_of, last_of, pipeline};
use crate::base::blocking::io_error;
use crate::base::types::*;
use crate::parts::Parts;
use crate::peers::messages::{self, Appended};
use crate::storage::snapshot::SnapshotData;
use connection::{Connection, rpc_error, unreachable};
use futures_util::{Stream, TryFutureExt};
use keelfs_net::{Link, NodeId, Purpose};
use keelfs_protocol::Member;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long an AppendEntries may take: transfer and fsync on a slow machine.
const APPEND_TIME: Duration = Duration::from_secs(8);
/// A request gets a further second for each so many bytes in flight. Otherwise the end of a full pipeline would time
/// out on a slow link, and be sent twice.
const SLOW_LINK_BYTES_PER_SECOND: u64 = 32 << 10;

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

impl Connection {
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
        self.parts.giving_way.may_send().await;
        // The follower may apply only what every leaseholder has heard.
        request.leader_commit = self.parts.leases.announced_id(request.leader_commit);
        // The follower's response names no entry, but openraft's result must: `previous` after a conflict, and `last`
        // after a success.
        let previous = request.prev_log_id;
        let last = last_of(&request);
        // The follower can apply up to the commit index, but not beyond `last`, where its log ends after this request.
        if let Some(applicable) = request.leader_commit.min(last) {
            self.parts.leases.mark_told(self.node, applicable.index);
        }

        let message = messages::append_message(&request).map_err(unreachable)?;
        // `link.start` may wait, so release the request's entries now.
        drop(request);
        let sent = Instant::now();
        let response = link.start(message, sent + time).await.map_err(|e| rpc_error(io_error(e)))?;

        let node = self.node;
        let parts = self.parts.clone();
        let is_heartbeat = self.purpose == Purpose::Control;
        Ok(async move {
            let response = response.await.map_err(|e| rpc_error(io_error(e)))?;
            // Only a heartbeat measures the round trip to the peer, because entries also wait for the follower's disk.
            if is_heartbeat {
                parts.distances.record(node, sent.elapsed());
            }
            let Appended { answer, disk } = messages::header(&response).map_err(unreachable)?;
            parts.disks.record_report(node, disk);
            if let Some(report) = messages::report(&response) {
                parts.leases.record_report(node, &report);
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
        self.ask_for_pre_vote(request, option.hard_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<Types>> {
        self.send_leadership_transfer(request, option).await
    }

    /// Send the newest Raft snapshot, and wait until it is installed. The snapshot is opened anew on disk, so
    /// `_snapshot` is not used, and may be older than the one that is sent.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _snapshot: Snapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = async {
            self.parts.giving_way.may_send().await;
            self.send_snapshot(vote).await
        };
        tokio::select! {
            result = sent => result,
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }
}
