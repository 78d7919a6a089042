//! How a leader turns a request into an entry.
//!
//! 1. The leader encodes the request, and waits until the bytes in flight leave room for it.
//! 2. It checks that the disks have [`space`], and that the request is not [late](crate::base::barrier).
//! 3. It stamps the request, and passes it to openraft.
//! 4. It waits until the entry is applied, and returns the state machine's outcome.
//!
//! The result has two levels. An [`Outcome`] is final, even if it is a refusal. A [`TryError`] says that this attempt
//! has failed, and the client may try again. Such [`retries`] usually need no second entry.

mod late;
mod retries;
mod space;
mod verdict;

use super::Replica;
use crate::base::types::*;
use crate::base::{clock, payload};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::codec::CodecError;
use keelfs_base::limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX};
use keelfs_fs::{ClusterTime, Command, FORMAT_FLOOR, Outcome, Refusal, Request};
use keelfs_log::Body;
use keelfs_protocol::{BODY_DROPPED, TryError};
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use space::Space;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;

/// The most bytes of proposals that a leader has in flight: queued, replicated, not applied yet.
pub(crate) const PROPOSED_BYTES_MAX: usize = 64 << 20;
/// A smaller proposal counts as so many bytes, which limits the proposals in flight to 4096.
const PROPOSAL_BYTES_MIN: usize = 16 << 10;
/// The bytes that the times of a stamp may add to an encoded command.
const STAMP_BYTES_MAX: usize = 32;

const _: () = assert!(PROPOSED_BYTES_MAX > 2 * (BODY_BYTES_MAX + COMMAND_BYTES_MAX));
const _: () = assert!(PROPOSED_BYTES_MAX <= u32::MAX as usize);

enum Proposed {
    /// openraft has queued the proposal. The task returns its outcome.
    Queued(JoinHandle<Result<Outcome, TryError>>),
    /// The request was refused, and gets no entry.
    Refused(Refusal),
}

impl Proposed {
    async fn outcome(self) -> Result<Outcome, TryError> {
        match self {
            Proposed::Queued(task) => task.await.unwrap_or(Err(TryError::Unknown)),
            Proposed::Refused(refusal) => Ok(Err(refusal)),
        }
    }
}

impl Replica {
    /// Leader only: stamp a request and propose it. Returns after this replica has applied it. If the future is
    /// dropped, the outcome is unknown.
    ///
    /// A request that is too large is refused as `Invalid`. A request that makes the tree grow is refused as `NoSpace`
    /// if too many disks are full ([`crate::members::disks`]). Refused requests are not proposed.
    pub fn propose(&self, request: Request, body: Bytes) -> BoxFuture<'_, Result<Outcome, TryError>> {
        self.propose_unless_late(request, body, None)
    }

    /// Like [`Replica::propose`], but fails if the request is late. `client_time` is the newest cluster time that the
    /// client knew when it sent this attempt. With `None`, the request is never late.
    ///
    /// The leader [keeps](crate::base::late_bodies) the body of a late attempt, so the next attempt may come without
    /// it. If the leader has dropped the body by then, it refuses that attempt with [`BODY_DROPPED`].
    #[inline(never)]
    pub fn propose_unless_late(
        &self,
        request: Request,
        body: Bytes,
        client_time: Option<ClusterTime>,
    ) -> BoxFuture<'_, Result<Outcome, TryError>> {
        Box::pin(async move {
            self.leading()?;
            if let Some(outcome) = self.earlier_outcome(&request).await {
                return Ok(outcome);
            }
            let proposed = self.begin_proposal(request, body, client_time).await?;
            proposed.outcome().await
        })
    }

    /// Like [`Replica::propose`] for several requests, which get entries in their order. Returns the first refusal, if
    /// any.
    #[inline(never)]
    pub fn propose_all(&self, requests: Vec<(Request, Bytes)>) -> BoxFuture<'_, Result<Option<Refusal>, TryError>> {
        Box::pin(async move {
            let mut proposals = Vec::new();
            for (request, body) in requests {
                proposals.push(self.begin_proposal(request, body, None).await?);
            }
            for proposal in proposals {
                if let Err(refusal) = proposal.outcome().await? {
                    return Ok(Some(refusal));
                }
            }
            Ok(None)
        })
    }

    /// Returns when openraft has queued the proposal, without waiting for its outcome.
    async fn begin_proposal(
        &self,
        request: Request,
        mut body: Bytes,
        client_time: Option<ClusterTime>,
    ) -> Result<Proposed, TryError> {
        let leader = self.leading()?;
        if let Some(client_time) = client_time {
            self.tick_if_late(leader, client_time).await?;
        }
        if client_time.is_some() && omits_body(&request, &body) {
            let Some(kept) = self.late_bodies.remove(&request) else { return Ok(Proposed::Refused(BODY_DROPPED)) };
            body = kept;
        }
        if matches!(request.command, Command::OpenSession { .. }) {
            self.prepare_format().await?;
        }
        #[cfg(feature = "bugs")]
        let request = decide_early(&self.state(), request);
        let request = self.with_verdict(request);

        let encoded = match payload::encode_request(&request) {
            Ok(encoded) if encoded.len() + STAMP_BYTES_MAX <= COMMAND_BYTES_MAX => encoded,
            _ => return Ok(Proposed::Refused(Refusal::Invalid)),
        };
        let bytes = (encoded.len() + STAMP_BYTES_MAX + body.len()).max(PROPOSAL_BYTES_MIN);
        let permit = self.proposed_bytes.clone().acquire_many_owned(bytes as u32).await;
        let permit = permit.map_err(|e| TryError::Stopped { why: e.to_string() })?;

        // A proposal is valid only in the term in which it is stamped, and a new term may have begun during the wait.
        let leader = self.leading()?;
        // A command of a newer format than the cluster's must not enter the log: older releases could not apply it.
        if request.command.format() > self.parts.published.state().format() {
            return Ok(Proposed::Refused(Refusal::Unsupported));
        }
        match self.check_space(&request.command) {
            Space::Enough => {}
            Space::ClusterFull => return Ok(Proposed::Refused(Refusal::NoSpace)),
            // This node still leads, but the error makes the client look for a leader, and try again.
            Space::LeaderFull => return Err(TryError::NotLeader { leader: None }),
        }
        self.start_clock_once(leader).await?;
        if let Some(client_time) = client_time {
            let is_in_time = self.barrier.admits(leader.term, self.state().cluster_time(), client_time);
            if !is_in_time {
                self.late_bodies.insert(&request, body);
                return Err(TryError::Late);
            }
        }

        let Ok(proposal) = self.stamp(leader, request, &encoded, body) else {
            return Ok(Proposed::Refused(Refusal::Invalid));
        };
        self.queue(leader, proposal, permit).await
    }

    /// No session opens below the floor, and a new cluster gets the newest format first, so that even its first client
    /// can use all features.
    pub(super) async fn prepare_format(&self) -> Result<(), TryError> {
        if self.state().format() < FORMAT_FLOOR || self.state().is_unused() {
            // A background task tries again.
            let _ = self.raise_format_boxed().await;
        }
        // The raise waits for the end of each delegation. Its other failures are transient too.
        if self.state().format() < FORMAT_FLOOR { Err(TryError::Borrowed) } else { Ok(()) }
    }

    /// Pass a proposal to openraft, which appends it only while `leader` leads. `permit` counts its bytes as in flight.
    async fn queue(
        &self,
        leader: LeaderId,
        proposal: Proposal,
        permit: OwnedSemaphorePermit,
    ) -> Result<Proposed, TryError> {
        let stamped = proposal.stamped.clone();
        let (responder, done) = ProgressResponder::<Types, ClientWriteResult<Types>>::complete_only();
        let queued = self.raft.write(proposal).with_leader(leader).responder(responder).await;
        queued.map_err(|fatal| TryError::Stopped { why: fatal.to_string() })?;

        self.pending.begin(&stamped.request);
        let replica = self.clone();
        // A task of its own, because the proposal occupies its bytes until openraft is done with it, even if the caller
        // is cancelled.
        Ok(Proposed::Queued(tokio::spawn(async move {
            let _permit = permit;
            let written = done.await;
            replica.pending.end(&stamped.request);
            let Ok(written) = written else { return Err(TryError::Unknown) };
            match written.map(|response| response.data) {
                Ok(Applied::Outcome(outcome)) => Ok(outcome),
                // The proposal was not appended.
                Err(ClientWriteError::ForwardToLeader(forward)) => Err(replica.not_leader(forward.leader_id)),
                // `Nothing` is the result of an entry without a command, and is not expected here. After any other
                // error, the entry may have been appended, and another leader may still commit it.
                Ok(Applied::Nothing) | Err(_) => Err(TryError::Unknown),
            }
        })))
    }

    fn stamp(&self, leader: LeaderId, request: Request, encoded: &[u8], body: Bytes) -> Result<Proposal, CodecError> {
        let wall = clock::wall();
        let applied = self.state().cluster_time();
        let cluster = if bugs::is_enabled(Bug::WallClockExpiry) {
            clock::from_wall(wall)
        } else {
            self.clock.stamp(leader.term, applied, Instant::now())
        };
        let command = payload::stamp(cluster, wall, encoded)?;
        self.barrier.raise_for(leader.term, &request.command, cluster);
        Ok(Proposal { command, stamped: Arc::new(Stamped { cluster, wall, request }), body: Body::Bytes(body) })
    }

    /// The bytes of proposals that openraft is not done with.
    fn in_flight(&self) -> u64 {
        PROPOSED_BYTES_MAX.saturating_sub(self.proposed_bytes.available_permits()) as u64
    }
}

/// That is how a client repeats a late attempt.
fn omits_body(request: &Request, body: &Bytes) -> bool {
    body.is_empty() && request.command.body_length() > 0
}

/// The deliberate bug [`Bug::CasNotAtomic`]: the leader decides a compare-and-swap before it proposes the command.
#[cfg(feature = "bugs")]
fn decide_early(state: &keelfs_fs::State, mut request: Request) -> Request {
    use keelfs_fs::{Answer, Expected, Query};
    if bugs::is_enabled(Bug::CasNotAtomic)
        && let Command::Put { parent, name, expected, .. } = &mut request.command
        && let Ok(Answer::Attributes(found)) = state.answer(&Query::Lookup { parent: *parent, name: name.clone() })
        && *expected == Expected::Version(found.version)
    {
        *expected = Expected::Anything;
    }
    request
}
