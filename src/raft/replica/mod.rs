//! One node's replica, as the modules `server` and `node` use it.
//!
//! [`Replica`] is a handle on openraft and on all parts around it. A server uses it in three ways:
//!
//! * To change the tree, the leader calls [`Replica::propose`], which returns when the command is applied
//!   ([`proposals`]).
//! * To read without a lease, a node gets an index from the leader's [`Replica::read_index`], waits with
//!   [`Replica::wait_applied`], and queries [`Replica::state`]. That order makes the read linearizable.
//! * Messages of other nodes go to [`Replica::handle`] ([`server`]).
//!
//! This file has the reads, the status and the transfer of leadership. The other files add the methods and tasks of one
//! subject each. Once the replica has failed, its state must not be served any more ([`Replica::check_running`]).

pub mod activity;
pub mod formats;
pub mod gauges;
pub mod hung_disk;
pub mod membership;
pub(super) mod proposals;
pub mod rewriter;
pub mod server;
pub mod succession;
pub mod term;
pub mod witnesses;

use super::base::barrier::Barrier;
use super::base::blocking::blocking;
use super::base::clock::{self, Clock};
use super::base::errors::{ReplicaFailure, STOPPING, unless_stopped};
use super::base::history::History;
use super::base::late_bodies::LateBodies;
use super::base::types::*;
use super::base::views::Views;
use super::leases::Leases;
use super::members::admission::{AdmissionControl, node_start};
use super::members::progress;
use super::parts::Parts;
use super::repair::bodies::repair_body;
use super::repair::install::Installer;
use super::repair::scrub::ScrubHandle;
use super::repair::state::Exports;
use super::storage::machine::Raft;
use super::transport::append_queue::AppendQueue;
use anyhow::Context;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::ELECTION_TIMEOUT_MAX;
use keelfs_fs::{ClusterTime, LogIndex, NodeStart, Piece, Sequence, SessionId, SnapshotCommand, State};
use keelfs_log::{Log, StorageError};
use keelfs_net::{AdmissionCheck, NodeId, Start};
use keelfs_protocol::{Comparison, Member, ReplicaStatus, TryError};
use openraft::errors::{Fatal, LinearizableReadError, RaftError};
use openraft::{RaftMetrics, ReadPolicy};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// How long a node that founds a cluster alone waits for its admission ([`Replica::initialize`]). Admission takes much
/// less time, unless other members connect.
const FOUNDING_TIME: Duration = Duration::from_secs(10);
/// How long a transfer of leadership may take.
const TRANSFER_TIME: Duration = Duration::from_secs(3);

/// One node's replica of the file system: its Raft, its log, and its published state. Clones are the same replica.
#[derive(Clone)]
pub struct Replica(pub(super) Arc<ReplicaInner>);

impl Deref for Replica {
    type Target = ReplicaInner;

    fn deref(&self) -> &ReplicaInner {
        &self.0
    }
}

/// The fields that all clones of a [`Replica`] share.
pub struct ReplicaInner {
    /// Identifies this start of the node.
    pub(super) start: Start,
    pub(super) raft: Raft,
    pub(super) parts: Arc<Parts>,
    /// Gives the cluster time for stamps while this node leads.
    pub(super) clock: Clock,
    /// Tells whether a client's attempt to send a command has arrived too late, so that the leader must refuse it.
    pub(super) barrier: Barrier,
    /// The bodies of such refused attempts. The client's next attempt then sends only the command, without the body.
    pub(super) late_bodies: LateBodies,
    /// Locked while the cluster time at the start of a term is determined.
    pub(super) beginning: tokio::sync::Mutex<()>,
    /// Receives the leader's Raft snapshots.
    pub(super) installer: Installer,
    pub(super) append_queue: AppendQueue,
    /// Sends the state to peers whose Raft snapshots are damaged.
    pub(super) exports: Exports,
    /// The bodies that are being repaired, or could not be repaired recently ([`repair_body`]).
    pub(super) repairing: parking_lot::Mutex<BTreeMap<u64, Instant>>,
    pub(super) last_verdict: parking_lot::Mutex<Option<SnapshotVerdict>>,
    /// Limits the proposals in flight, with one permit for each byte.
    pub(super) proposed_bytes: Arc<Semaphore>,
    pub(super) rewritten_bytes: AtomicU64,
    pub(super) failed_rewrites: AtomicU64,
    /// Keeps the leader from raising the *horizon* while it changes the voters. The horizon is the log index up to
    /// which [`witnesses`] free all bodies, and whether it is safe depends on who the voters are.
    pub(super) horizon_lock: Arc<tokio::sync::Mutex<()>>,
    /// On a witness: the bytes of the bodies that it keeps above the horizon, when they were last counted.
    pub(super) kept_bytes: AtomicU64,
    pub(super) leader: watch::Receiver<Option<NodeId>>,
    /// The result of the last comparison of this replica's state with the others.
    pub(super) compared: Arc<parking_lot::Mutex<Comparison>>,
    pub(super) scrub: ScrubHandle,
    /// A member that has not responded for so long counts as dead.
    pub(super) silence_max: Duration,
    /// A voter votes for no other node for so long after a message of the leader, and also after its own restart.
    pub(super) voter_lease: Duration,
}

/// The last command that creates a snapshot of the tree, with the leader's *verdict* filled in: whether memory and
/// disks have room for the snapshot. If delegations block the command, it is proposed a second time, and their mounts
/// pause until then. Computing a verdict can take long, so the second proposal reuses this one.
#[derive(Clone)]
pub(super) struct SnapshotVerdict {
    session: SessionId,
    sequence: Sequence,
    command: SnapshotCommand,
}

impl Replica {
    /// Found a cluster: once, on one node with an empty log.
    ///
    /// A node that founds a cluster alone would lead it at once. That would be wrong if the cluster exists already, and
    /// only this node's disk was lost. So the node first waits for its admission, which gives the members of an
    /// existing cluster the time to connect. Such a member either rejects this process, which ends it, or sends a
    /// membership with further voters. In the second case this node alone is no majority any more, and this call fails
    /// unless enough of those voters admit the node within [`FOUNDING_TIME`].
    pub async fn initialize(&self, members: BTreeMap<NodeId, impl ToString>) -> anyhow::Result<()> {
        if members.keys().all(|node| *node == self.parts.own) {
            let admitted = tokio::time::timeout(FOUNDING_TIME, self.parts.admission.admitted()).await;
            admitted.context(
                "another node knows more members than this one, so the cluster exists, and this disk was lost or emptied; \
                 replace this node with a new one: see `keelfs member replace --help`",
            )?;
        }
        let nodes: BTreeMap<u64, Member> = members.into_iter().map(|(id, at)| (id, Member::at(at))).collect();
        self.raft.initialize(nodes).await.context("cannot initialize the cluster")
    }

    /// Leader only: a log index at or above every command that completed before this call. The caller must wait until
    /// that index is applied, and may then read.
    pub async fn read_index(&self) -> Result<LogIndex, TryError> {
        self.check_running()?;
        // While this leader is trusted, no other leader can exist, so it need not ask a majority.
        match self.parts.leases.read_index() {
            Some(index) => Ok(index),
            None => self.confirmed_index().await,
        }
    }

    /// Like [`Replica::read_index`], but always asks a majority to confirm that this node leads.
    ///
    /// openraft starts a round of heartbeats, and waits until a majority has responded to them, or to anything else
    /// that was sent after this call began (`core/raft_core.rs`, `handle_get_linearizer`). Concurrent calls share their
    /// heartbeats, and one majority serves all calls that began before it.
    ///
    /// A new leader may not know yet which entries of earlier terms are committed. Therefore the index is at least that
    /// of the leader's own first entry (`ReadLogId::new`), so nothing is read before all entries of earlier terms are
    /// applied. This also covers a leader that has restarted, and has forgotten what was committed: it never resumes
    /// its term, so it can lead only in a new one.
    pub async fn confirmed_index(&self) -> Result<LogIndex, TryError> {
        self.check_running()?;
        let linearizer = unless_stopped(&self.parts.stop, self.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await;
        let Some(linearizer) = linearizer else { return Err(TryError::Stopped { why: STOPPING.into() }) };
        match linearizer {
            Ok(linearizer) => Ok(LogIndex(linearizer.read_log_id().index())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(self.not_leader(forward.leader_id))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(TryError::NotLeader { leader: None })
            }
            Err(RaftError::Fatal(fatal)) => Err(self.stopped(&fatal)),
        }
    }

    /// The leases that this node has and gives.
    pub fn leases(&self) -> &Leases {
        &self.parts.leases
    }

    /// The newest published state. This never waits.
    pub fn state(&self) -> Arc<State> {
        self.parts.published.state()
    }

    /// The latest events: the changes by path that `keelfs watch` prints.
    pub fn history(&self) -> &History {
        &self.parts.published.history
    }

    /// The states that this node keeps for backups.
    pub fn views(&self) -> &Views {
        &self.parts.views
    }

    /// Wait until this replica has applied `index`. `false`: not before the deadline.
    pub async fn wait_applied(&self, index: LogIndex, deadline: Instant) -> bool {
        self.parts.published.wait(index, deadline).await
    }

    /// The applied index. It changes whenever a batch has been applied and published.
    pub fn applied(&self) -> watch::Receiver<LogIndex> {
        self.parts.published.watch()
    }

    /// The leader, as this node knows it.
    pub fn leader(&self) -> watch::Receiver<Option<NodeId>> {
        self.leader.clone()
    }

    /// Whether this node has been in contact with a working leader within this time. A follower must have received a
    /// message of a leader, and a leader must have had responses of a majority. A leader with a slow disk counts as
    /// working, because it continues to send and respond.
    pub fn hears_leader(&self, within: Duration) -> bool {
        let metrics = self.parts.metrics.now();
        if !metrics.state.is_leader() {
            return self.parts.peers.hears_leader(within);
        }
        let responding = progress::responding(&metrics, within);
        self.parts.voters().have_majority(|node| responding.contains(&node))
    }

    /// Leader only: the members that respond, and have the whole log.
    pub fn members_up_to_date(&self) -> BTreeSet<NodeId> {
        let metrics = self.parts.metrics.now();
        let mut members = progress::responding(&metrics, ELECTION_TIMEOUT_MAX);
        members.retain(|node| progress::lag(&metrics, *node) == Some(0));
        members
    }

    /// The cluster time now, if this node leads: the stamp that a proposal would get.
    pub fn cluster_time(&self) -> Option<ClusterTime> {
        let leader = self.leading().ok()?;
        // A deliberate bug for the simulation: with the wall clock as cluster time, a wrong clock expires files early.
        if bugs::is_enabled(Bug::WallClockExpiry) {
            return Some(clock::from_wall(clock::wall()));
        }
        Some(self.clock.peek(leader.term, self.parts.published.state().cluster_time(), Instant::now()))
    }

    /// Whether this node lags behind because its disk is full, so that its state is old.
    pub fn lags_behind(&self) -> bool {
        self.parts.disks.lags_behind()
    }

    /// The addresses of the members, learners included, as far as they are known.
    pub fn members(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.parts.peers.addresses()
    }

    pub fn status(&self) -> ReplicaStatus {
        let state = self.parts.published.state();
        let metrics = self.parts.metrics.now();
        ReplicaStatus {
            role: format!("{:?}", metrics.state).to_lowercase(),
            term: metrics.current_term,
            leader: leader_of(&metrics),
            last_log: metrics.last_log_index.unwrap_or(0),
            applied: state.applied().0,
            state_hash: format!("{:032x}", state.hash()),
            snapshot: metrics.snapshot.map_or(0, |id| id.index),
            purged: metrics.purged.map_or(0, |id| id.index),
            log_bytes: self.parts.log.bytes_on_disk(),
            compared: self.compared.lock().clone(),
            scrub: self.scrub.status(&self.parts),
            free_bytes: self.parts.disks.free_space().free,
            storage_full: self.parts.disks.refuses_writes(),
        }
    }

    /// The state's hash after entry `index`, if that is one of the last 65,536 applied here.
    pub fn hash_at(&self, index: LogIndex) -> Option<u128> {
        self.parts.published.hash_at(index)
    }

    /// `None`: this node's log lacks the body.
    pub fn body_length(&self, index: LogIndex) -> Option<u32> {
        self.parts.log.body_length(index.0)
    }

    /// `length` bytes from `offset` of the body of entry `index`, from this node's log.
    #[inline(never)]
    pub fn read_body(&self, index: LogIndex, offset: u32, length: u32) -> BoxFuture<'_, Result<Bytes, StorageError>> {
        Box::pin(async move {
            if let Some(bytes) = self.parts.log.cached_body(index.0, offset, length) {
                return Ok(bytes);
            }
            let log = self.parts.log.clone();
            let read = blocking(move || Ok(log.read_body(index.0, offset, length)));
            read.await.unwrap_or_else(|source| Err(StorageError::Io { operation: "read", file: "log".into(), source }))
        })
    }

    /// The bytes of many pieces of a file, read on another thread. `None`: some cannot be read from this node's log.
    pub async fn read_pieces(&self, pieces: Vec<Piece>) -> Option<Bytes> {
        let log = self.parts.log.clone();
        blocking(move || Ok(concatenate(&log, pieces))).await.unwrap_or(None)
    }

    /// Replace a damaged body with the copy of a peer, in a task of its own. Does nothing if the body is being
    /// repaired, or could not be repaired recently.
    pub fn repair_body(&self, index: LogIndex, damage: &StorageError) {
        let replica = self.clone();
        let damage = damage.to_string();
        tokio::spawn(async move { repair_body(&replica.parts, &replica.repairing, index, &damage).await });
    }

    /// Request a pass of the scrub, which reads and verifies everything that is stored here, now and at full speed.
    /// Without `repair`, the pass only reports damage. Returns the number of the pass, which
    /// [`crate::ScrubStatus::demand_done`] reaches when it is done. `None`: too many passes are waiting.
    pub fn scrub(&self, repair: bool) -> Option<u64> {
        self.scrub.demand(repair)
    }

    /// The bytes that can still be written. A leader returns what the disks of a majority have space for. Any other
    /// node knows only its own disk.
    pub fn writable_bytes(&self) -> u64 {
        match self.leading() {
            Ok(_) => self.parts.disks.writable(&self.parts.voters()),
            Err(_) => self.parts.disks.free_space().free,
        }
    }

    /// Leader only: the bytes that may be promised to mounts with write-behind, for changes that they send later. These
    /// bytes must fit on the witnesses too, because a witness has to keep the bodies if a data node fails.
    pub fn reservable_bytes(&self) -> u64 {
        // As in `writable_bytes`, the proposals that are not in the log yet are not subtracted.
        let bytes_in_flight = 0;
        self.writable_bytes().min(self.parts.disks.free_on_witnesses(bytes_in_flight))
    }

    /// Wait until the voters that have just restarted can vote. Call this before a transfer of leadership, which needs
    /// their votes: after a failed transfer, changes would wait for an election timeout.
    pub async fn wait_for_restarted_voters(&self) {
        let voters = self.parts.voters().all();
        // A restarted voter does not vote for the time `voter_lease`. This node does not know when a voter has
        // restarted, so it counts from the moment at which the voter's new process first appeared here.
        let last_start = voters.into_iter().filter_map(|node| self.parts.admission.appeared(node)).max();
        if let Some(last) = last_start {
            tokio::time::sleep_until((last + self.voter_lease).into()).await;
        }
    }

    /// Leader only: transfer leadership to the best successor. Returns the new leader.
    pub async fn transfer_to_successor(&self) -> Option<NodeId> {
        self.transfer_to_one_of(|_| true).await
    }

    /// Transfer leadership to the best of the `chosen` voters. Returns the new leader, or `None` if the transfer has
    /// failed.
    pub(super) async fn transfer_to_one_of(&self, chosen: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        // A node with space is preferred, because a leader without space would transfer leadership again.
        let with_space =
            self.parts.successor(self.silence_max, |node| chosen(node) && self.parts.disks.has_space(node));
        let successor = with_space.or_else(|| self.parts.successor(self.silence_max, &chosen))?;
        self.transfer_leader(successor).await.ok()?;

        let mut leader = self.leader();
        let transferred = leader.wait_for(|leader| leader.is_some_and(|node| node != self.parts.own));
        match tokio::time::timeout(TRANSFER_TIME, transferred).await {
            Ok(Ok(new_leader)) => *new_leader,
            _ => None,
        }
    }

    /// Wait until all leases that this leader has given have ended, and then ask openraft to transfer leadership.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), TryError> {
        self.parts.leases.end_promises().await;
        self.raft.trigger().transfer_leader(to).await.map_err(|fatal| self.stopped(&fatal))
    }

    /// For tests: campaign now, as a node does whose clock is too fast.
    #[doc(hidden)]
    pub async fn campaign(&self) {
        let with_pre_vote = false;
        // Fails only if Raft has stopped.
        let _ = self.raft.trigger().elect(with_pre_vote).await;
    }

    pub fn id(&self) -> NodeId {
        self.parts.own
    }

    /// This start of this node, as the replicated state contains it.
    pub fn node_start(&self) -> NodeStart {
        node_start(&self.start)
    }

    /// Which processes may take part: those of other nodes, and this one.
    pub fn admission(&self) -> &AdmissionControl {
        &self.parts.admission
    }

    /// Check whether this process may still take part, and reject it if not: its node may have been removed, or a copy
    /// of the node may have started elsewhere.
    pub fn examine_itself(&self) {
        if let Err(rejection) = self.admission().admit(self.id(), &self.start) {
            // Record the rejection as if another node had sent it. That ends this process.
            self.admission().expelled(rejection);
        }
    }

    /// The index of the last entry that this node holds for good: it is applied here, and durable in this node's log.
    pub fn holds(&self) -> LogIndex {
        let durable = self.parts.log.state().durable.map_or(0, |id| id.index);
        self.parts.published.applied().min(LogIndex(durable))
    }

    /// Resolves when Raft or the log has failed, with the reason. The process must then end.
    pub async fn failed(&self) -> ReplicaFailure {
        self.parts.failure.wait().await
    }

    /// Stop Raft. The outcome of proposals in flight is unknown to their proposers.
    pub async fn shutdown(&self) {
        self.parts.stop.cancel();
        if let Err(e) = self.raft.shutdown().await {
            tracing::error!("cannot stop raft: {e}");
        }
    }

    /// This node's term and id, if it leads. Otherwise the error for a request that only the leader can serve.
    pub(super) fn leading(&self) -> Result<LeaderId, TryError> {
        enum Role {
            Leader(LeaderId),
            Other { leader: Option<NodeId> },
            Stopped,
        }

        self.check_running()?;
        // The closure runs under the lock of openraft's metrics, and building an error takes that lock again. So the
        // closure only determines the role.
        let role = self.parts.metrics.read(|metrics| {
            // A vote is *committed* when its candidate has won. That alone does not show that this node leads, because
            // a former leader still has its committed vote after a restart. So the role is checked too.
            let leads = metrics.state.is_leader() && metrics.vote.committed;
            if metrics.running_state.is_err() {
                Role::Stopped
            } else if leads {
                Role::Leader(metrics.vote.leader_id)
            } else {
                Role::Other { leader: leader_of(metrics) }
            }
        });
        match role {
            Role::Leader(id) => Ok(id),
            Role::Other { leader } => Err(self.not_leader(leader)),
            Role::Stopped => {
                let fatal = self.parts.metrics.now().running_state.err().unwrap_or(Fatal::Stopped);
                Err(self.stopped(&fatal))
            }
        }
    }

    /// The address of a member.
    pub fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.parts.peers.address_of(node)
    }

    /// The error of a request that only the leader can serve. It tells the client to try `leader` next, unless that is
    /// this node itself, or its address is unknown.
    pub(super) fn not_leader(&self, leader: Option<NodeId>) -> TryError {
        let leader = leader.filter(|leader| *leader != self.parts.own);
        TryError::NotLeader { leader: leader.and_then(|node| Some((node, self.address(node)?))) }
    }

    /// Fails once this replica has failed or stopped. Then it must not serve its state any more.
    pub fn check_running(&self) -> Result<(), TryError> {
        match self.parts.failure.get() {
            Some(failure) => Err(TryError::Stopped { why: failure.to_string() }),
            None if self.parts.stop.is_cancelled() => Err(TryError::Stopped { why: STOPPING.into() }),
            None => Ok(()),
        }
    }

    /// The error of a request after openraft has stopped. A reported failure is preferred to openraft's text, because
    /// the error of a failed log names the file.
    fn stopped(&self, fatal: &Fatal<Types>) -> TryError {
        self.check_running().err().unwrap_or_else(|| TryError::Stopped { why: fatal.to_string() })
    }
}

/// Read the pieces of a file from the log, and join them. `None`: one of them cannot be read completely.
fn concatenate(log: &Log, pieces: Vec<Piece>) -> Option<Bytes> {
    let mut bytes = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Hole { length } => bytes.resize(bytes.len() + length as usize, 0),
            Piece::Body { index, offset, length } => {
                let part = log.read_body(index.0, offset, length).ok()?;
                if part.len() != length as usize {
                    return None;
                }
                bytes.extend_from_slice(&part);
            }
        }
    }
    Some(bytes.into())
}

/// The leader that openraft's metrics name. They may still name this node when it no longer leads, which gives `None`.
pub(super) fn leader_of(metrics: &RaftMetrics<Types>) -> Option<NodeId> {
    metrics.current_leader.filter(|leader| *leader != metrics.id || metrics.state.is_leader())
}
