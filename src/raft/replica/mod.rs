//! One node's replica, as the modules `server` and `node` use it.
//!
//! [`Replica`] is a handle on openraft and on all parts around it. A server uses it in three ways:
//!
//! * To change the tree, the leader calls [`Replica::propose`] ([`proposals`]).
//! * To read without a lease, a node gets an index from the leader's [`Replica::read_index`], waits with
//!   [`Replica::wait_applied`], and queries [`Replica::state`] ([`reads`]).
//! * Messages of other nodes go to [`Replica::handle`] ([`server`]).
//!
//! The large public methods return boxed futures, and are `#[inline(never)]`. Otherwise each crate that awaits them
//! would compile them again.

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

/// Clones are the same replica.
#[derive(Clone)]
pub struct Replica(pub(super) Arc<ReplicaInner>);

impl Deref for Replica {
    type Target = ReplicaInner;

    fn deref(&self) -> &ReplicaInner {
        &self.0
    }
}

pub struct ReplicaInner {
    pub(super) start: Start,
    pub(super) raft: Raft,
    pub(super) parts: Arc<Parts>,
    pub(super) clock: Clock,
    pub(super) barrier: Barrier,
    pub(super) late_bodies: LateBodies,
    pub(super) pending: Pending,
    /// Locked while a new leader sets `clock`, so that only one proposal does that.
    pub(super) beginning: tokio::sync::Mutex<()>,
    pub(super) installer: Installer,
    pub(super) append_queue: AppendQueue,
    pub(super) exports: Exports,
    /// For each body that is being repaired, or could not be repaired recently: the time until which no further repair
    /// begins.
    pub(super) repairing: parking_lot::Mutex<BTreeMap<u64, Instant>>,
    pub(super) last_verdict: parking_lot::Mutex<Option<SnapshotVerdict>>,
    /// Limits the proposals in flight, with one permit for each byte.
    pub(super) proposed_bytes: Arc<Semaphore>,
    pub(super) rewritten_bytes: AtomicU64,
    pub(super) failed_rewrites: AtomicU64,
    /// Keeps the leader from raising the horizon while it changes the voters.
    pub(super) horizon_lock: Arc<tokio::sync::Mutex<()>>,
    /// On a witness: the bytes of the bodies that it keeps above the horizon, when they were last counted.
    pub(super) kept_bytes: AtomicU64,
    pub(super) leader: watch::Receiver<Option<NodeId>>,
    pub(super) compared: Arc<parking_lot::Mutex<Comparison>>,
    pub(super) scrub: ScrubHandle,
    /// A member that has not responded for so long counts as dead.
    pub(super) silence_max: Duration,
    pub(super) voter_lease: Duration,
}

/// The last request to create a snapshot of the tree, with its verdict. Scheduled snapshots do not count.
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

    /// This node's term and id, if it leads.
    pub(super) fn leading(&self) -> Result<LeaderId, TryError> {
        enum Role {
            Leader(LeaderId),
            Other { leader: Option<NodeId> },
            Stopped,
        }

        self.check_running()?;
        // The closure runs under the lock of openraft's metrics. Building an error there would take that lock again,
        // and could deadlock.
        let role = self.parts.metrics.read(|metrics| {
            // A former leader still has its committed vote after a restart, so the role is checked too.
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

    pub fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.parts.peers.address_of(node)
    }

    /// Tells the client to try `leader` next, unless that is this node itself, or its address is unknown.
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

    /// A reported failure is preferred to openraft's text, because the error of a failed log names the file.
    fn stopped(&self, fatal: &Fatal<Types>) -> TryError {
        self.check_running().err().unwrap_or_else(|| TryError::Stopped { why: fatal.to_string() })
    }
}

/// openraft's metrics may still name this node when it no longer leads, which gives `None`.
pub(super) fn leader_of(metrics: &RaftMetrics<Types>) -> Option<NodeId> {
    metrics.current_leader.filter(|leader| *leader != metrics.id || metrics.state.is_leader())
}
