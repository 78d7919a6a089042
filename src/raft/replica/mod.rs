//! One node's replica, as the modules `server` and `node` use it.
//!
//! [`Replica`] is a handle on openraft and on all parts around it. A server uses it in three ways:
//!
//! * To change the tree, the leader calls [`Replica::propose`], which returns when the command is applied
//!   ([`proposals`]).
//! * To read without a lease, a node gets an index from the leader's [`Replica::read_index`], waits with
//!   [`Replica::wait_applied`], and queries [`Replica::state`] ([`reads`]).
//! * Messages of other nodes go to [`Replica::handle`] ([`server`]).
//!
//! This file has the fields, and the checks that the replica runs and that it leads. The other files add the methods
//! and tasks of one subject each. Once the replica has failed, its state must not be served any more
//! ([`Replica::check_running`]).

pub mod activity;
mod admission;
pub mod bad_links;
pub mod formats;
pub mod gauges;
pub mod hung_disk;
mod link_test;
pub mod membership;
pub(super) mod proposals;
mod reads;
pub mod rewriter;
pub mod server;
mod status;
pub mod succession;
pub mod term;
mod transfer;
pub mod witnesses;

use super::base::barrier::Barrier;
use super::base::clock::Clock;
use super::base::errors::{ReplicaFailure, STOPPING};
use super::base::late_bodies::LateBodies;
use super::base::pending::Pending;
use super::base::types::*;
use super::parts::Parts;
use super::repair::install::Installer;
use super::repair::scrub::ScrubHandle;
use super::repair::state::Exports;
use super::storage::machine::Raft;
use super::transport::append_queue::AppendQueue;
use keelfs_fs::{Sequence, SessionId, SnapshotCommand};
use keelfs_net::{NodeId, Start};
use keelfs_protocol::{Comparison, TryError};
use openraft::RaftMetrics;
use openraft::errors::Fatal;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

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
    /// While this node leads: gives the *cluster time*, the monotonic time with which each new entry is stamped.
    pub(super) clock: Clock,
    /// Tells whether a client's attempt to send a command has arrived too late, so that the leader must refuse it.
    pub(super) barrier: Barrier,
    /// The bodies of such refused attempts. The client's next attempt then sends only the command, without the body.
    pub(super) late_bodies: LateBodies,
    pub(super) pending: Pending,
    /// Locked while a new leader sets `clock`, so that only one proposal does that.
    pub(super) beginning: tokio::sync::Mutex<()>,
    /// Receives the leader's Raft snapshots.
    pub(super) installer: Installer,
    /// Passes the leader's appends to openraft in the order of their arrival.
    pub(super) append_queue: AppendQueue,
    /// Sends the state to peers whose Raft snapshots are damaged.
    pub(super) exports: Exports,
    /// The bodies that are being repaired, or could not be repaired recently ([`Replica::repair_body`]). Maps the index
    /// of each to the time until which no further repair begins.
    pub(super) repairing: parking_lot::Mutex<BTreeMap<u64, Instant>>,
    pub(super) last_verdict: parking_lot::Mutex<Option<SnapshotVerdict>>,
    /// Limits the proposals in flight, with one permit for each byte.
    pub(super) proposed_bytes: Arc<Semaphore>,
    /// For the metrics: how many bytes this node has defragmented, and how often that has failed.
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

/// The last request to create a snapshot of the tree, not counting scheduled snapshots. Its command contains the
/// leader's *verdict*: whether memory and disks have room for the snapshot.
///
/// The leader may propose the same request twice, because mounts with write-behind must first send their queued
/// changes. These mounts pause until the second proposal. A verdict can take long to compute, so the second proposal
/// reuses the first verdict.
#[derive(Clone)]
pub(super) struct SnapshotVerdict {
    session: SessionId,
    sequence: Sequence,
    command: SnapshotCommand,
}

impl Replica {
    pub fn id(&self) -> NodeId {
        self.parts.own
    }

    /// The leader, as this node knows it.
    pub fn leader(&self) -> watch::Receiver<Option<NodeId>> {
        self.leader.clone()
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
        // The closure only determines the role, because it runs under the lock of openraft's metrics. Building an error
        // there would take that lock again, and could deadlock.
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

/// The leader that openraft's metrics name. They may still name this node when it no longer leads, which gives `None`.
pub(super) fn leader_of(metrics: &RaftMetrics<Types>) -> Option<NodeId> {
    metrics.current_leader.filter(|leader| *leader != metrics.id || metrics.state.is_leader())
}
