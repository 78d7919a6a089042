//! How a leader turns a request into an entry.
//!
//! For example, a client's write arrives with its data as the body. The leader then:
//!
//! 1. encodes the request, and waits until the bytes in flight leave room for it;
//! 2. checks that the disks have space ([`crate::members::disks`]), and that the request is not *late*. Each attempt
//!    carries the newest cluster time that its client knows. The attempt is late if that time is too old, or precedes
//!    the last *barrier*, a moment at which some client lost a lock ([`crate::base::barrier`]);
//! 3. stamps the request with the cluster time and the wall-clock time, and passes it to openraft;
//! 4. waits until the entry is applied, and returns the state machine's outcome.
//!
//! The result has two levels. An [`Outcome`] is final, even if it is a refusal. A [`TryError`] says that this attempt
//! has failed, and the client may try again. A proposal is valid only in the term in which it was stamped.

use super::{Replica, SnapshotVerdict};
use crate::base::blocking::compute;
use crate::base::types::*;
use crate::base::{clock, payload};
use crate::members::disks::{Decision, SILENT_AFTER};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::codec::CodecError;
use keelfs_base::limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX};
use keelfs_base::timing::{COMMAND_AGE_NS_MAX, TICK_INTERVAL};
use keelfs_fs::{ClusterTime, Command, Outcome, Refusal, Request, SnapshotCommand};
use keelfs_log::Body;
use keelfs_net::NodeId;
use keelfs_protocol::{BODY_DROPPED, TryError};
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;

/// The most bytes of proposals that a leader has in flight: queued, replicated, not applied yet.
pub(crate) const PROPOSED_BYTES_MAX: usize = 64 << 20;
/// A smaller proposal counts as so many bytes, which limits the proposals in flight to 4096.
const PROPOSAL_BYTES_MIN: usize = 16 << 10;
/// The bytes that the times of a stamp may add to an encoded command.
const STAMP_BYTES_MAX: usize = 32;
const LARGEST_WRITE_BYTES: u64 = (BODY_BYTES_MAX + COMMAND_BYTES_MAX) as u64;

const _: () = assert!(PROPOSED_BYTES_MAX > 2 * (BODY_BYTES_MAX + COMMAND_BYTES_MAX));
const _: () = assert!(PROPOSED_BYTES_MAX <= u32::MAX as usize);

/// What has become of a request that was to be proposed.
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

    /// Check and stamp a request. Returns when openraft has queued the proposal, without waiting for its outcome.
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
        // After a late attempt, a client sends the command again without its body. Such a repetition is recognized by
        // an empty body although the command declares one.
        let repeats_late_attempt = client_time.is_some() && body.is_empty() && request.command.body_length() > 0;
        if repeats_late_attempt {
            let Some(kept) = self.late_bodies.take(&request) else { return Ok(Proposed::Refused(BODY_DROPPED)) };
            body = kept;
        }
        // The *format* of the state decides which features the cluster may use. A new cluster gets the newest format
        // before its first session, so that even the first client can use all features.
        if matches!(request.command, Command::OpenSession { .. }) && self.state().is_unused() {
            // A failure can be ignored: either this request fails as well, or a background task raises the format
            // later.
            let _ = self.raise_format_boxed().await;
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

        // A new term may have begun during the wait for the permit, and the stamp must belong to the current term.
        let leader = self.leading()?;
        // A command of a newer format than the cluster's must not enter the log: older releases could not apply it.
        if request.command.format() > self.parts.published.state().format() {
            return Ok(Proposed::Refused(Refusal::Unsupported));
        }
        if let Some(refusal) = self.check_space(&request.command)? {
            return Ok(Proposed::Refused(refusal));
        }
        // Set the clock for stamps, if this is the first proposal of the term.
        self.begin_time(leader).await?;
        if let Some(client_time) = client_time {
            let is_in_time = self.barrier.admits(leader.term, self.state().cluster_time(), client_time);
            if !is_in_time {
                self.late_bodies.keep(&request, body);
                return Err(TryError::Late);
            }
        }

        let Ok(proposal) = self.stamp(leader, request, &encoded, body) else {
            return Ok(Proposed::Refused(Refusal::Invalid));
        };
        self.queue(leader, proposal, permit).await
    }

    /// Check that the disks have space for a command. Returns the final refusal if the cluster is full.
    ///
    /// If the lack of space may be only this leader's, the result is the error `NotLeader`, although this node still
    /// leads. That error makes the client look for a leader, and try again.
    fn check_space(&self, command: &Command) -> Result<Option<Refusal>, TryError> {
        let disks = &self.parts.disks;
        if command.grows() {
            match disks.decide(&self.parts.voters(), self.in_flight()) {
                Decision::Propose => {}
                Decision::Refuse => return Ok(Some(Refusal::NoSpace)),
                Decision::Transfer => {
                    // A majority has space, but this leader has none. A background task then transfers leadership. If
                    // no node has taken over for some time, the cluster counts as full.
                    let may_get_new_leader = disks.begin_transfer();
                    if may_get_new_leader {
                        return Err(TryError::NotLeader { leader: None });
                    }
                    return Ok(Some(Refusal::NoSpace));
                }
            }
        }
        // Commands that add nothing, such as an unlock, may use the *reserve*, the space that the log has set aside for
        // a full disk. But the last bytes of the reserve are kept for votes. When only those are left, the client must
        // try again until this disk has space, or another node leads.
        if disks.is_exhausted(self.in_flight()) {
            // Hand over if another voter has space. The client gets the same error whether that succeeds or not.
            let is_other_with_space = |node: &NodeId| *node != self.parts.own && disks.has_space(*node);
            if self.parts.voters().all().iter().any(is_other_with_space) {
                disks.begin_transfer();
            }
            return Err(TryError::NotLeader { leader: None });
        }
        Ok(None)
    }

    /// Pass a proposal to openraft, which appends it only while `leader` leads. `permit` counts its bytes as in flight.
    async fn queue(
        &self,
        leader: LeaderId,
        proposal: Proposal,
        permit: OwnedSemaphorePermit,
    ) -> Result<Proposed, TryError> {
        let (responder, done) = ProgressResponder::<Types, ClientWriteResult<Types>>::complete_only();
        let queued = self.raft.write(proposal).with_leader(leader).responder(responder).await;
        queued.map_err(|fatal| TryError::Stopped { why: fatal.to_string() })?;

        let replica = self.clone();
        // A task of its own, because the proposal occupies its bytes until openraft is done with it, even if the caller
        // is cancelled.
        Ok(Proposed::Queued(tokio::spawn(async move {
            let _permit = permit;
            let Ok(written) = done.await else { return Err(TryError::Unknown) };
            match written.map(|response| response.data) {
                Ok(Applied::Outcome(outcome)) => Ok(outcome),
                // The proposal was not appended.
                Err(ClientWriteError::ForwardToLeader(forward)) => Err(replica.not_leader(forward.leader_id)),
                Ok(Applied::Nothing) | Err(_) => Err(TryError::Unknown),
            }
        })))
    }

    /// If the cluster is idle and `client_time` is too old, propose a tick, so that the request is found to be late.
    ///
    /// Clients learn only the cluster time of the state, so the check for lateness compares `client_time` with that
    /// time. But only entries advance it. In an idle cluster, this could happen:
    ///
    /// 1. The last entry has the time 100 s, and a client sends a request with the `client_time` 100 s.
    /// 2. The network delays the request for a minute. The time of the state is still 100 s.
    /// 3. The request looks recent, and is executed a minute late.
    ///
    /// The leader's own clock has run on, and stamps the tick with 160 s. After the tick, the request is late.
    async fn tick_if_late(&self, leader: LeaderId, client_time: ClusterTime) -> Result<(), TryError> {
        self.begin_time(leader).await?;
        let applied = self.state().cluster_time();
        let now = self.clock.peek(leader.term, applied, Instant::now());
        // While a session or a file can expire soon, the log gets an entry every `TICK_INTERVAL`, and the time of the
        // state is recent enough. If that time is more than two intervals old, the cluster is idle.
        let is_idle = Duration::from_nanos(now.0 - applied.0) > 2 * TICK_INTERVAL;
        let is_too_old = client_time.0.saturating_add(COMMAND_AGE_NS_MAX) < now.0;
        if is_idle && is_too_old {
            let ticked = self.propose(Request::sessionless(Command::Tick), Bytes::new()).await;
            // The tick's error may say that its outcome is unknown. But the client's command was certainly not
            // proposed, so it gets an error that says so.
            if ticked.is_err() {
                return Err(TryError::NotLeader { leader: None });
            }
        }
        Ok(())
    }

    /// If the request takes a snapshot of the tree, add the leader's *verdict* to its command: whether memory and disks
    /// have room for the snapshot, and which older snapshots must be deleted for it.
    fn with_verdict(&self, mut request: Request) -> Request {
        let Request { session, sequence, .. } = request;
        let Command::Snapshot(command) = &mut request.command else { return request };
        // A snapshot needs a moment in which no mount has a delegation for write-behind. If delegations block the
        // snapshot, the node recalls them and proposes the same request again. The mounts that held the delegations
        // pause until that second proposal. Computing a verdict can take long and would prolong their pause, so the
        // second proposal reuses the verdict of the first.
        let last = self.last_verdict.lock().clone();
        match last {
            Some(last) if last.session == session && last.sequence == sequence => *command = last.command,
            _ => compute(|| self.state().fill_verdict(command, self.are_disks_full())),
        }
        if matches!(command, SnapshotCommand::Create { .. }) {
            *self.last_verdict.lock() = Some(SnapshotVerdict { session, sequence, command: command.clone() });
        }
        request
    }

    /// Leader only: whether the largest write would be refused for lack of space. A leader that has no contact with a
    /// majority does not know their disks, and returns `false`.
    pub fn are_disks_full(&self) -> bool {
        self.parts.disks.decide(&self.parts.voters(), LARGEST_WRITE_BYTES) == Decision::Refuse
            && self.hears_leader(SILENT_AFTER)
    }

    /// Like [`Replica::are_disks_full`], but as if all witnesses had space. This tells whether deleting old data would
    /// help: witnesses keep only recent bodies, so such a deletion makes room on the data nodes.
    pub fn are_data_nodes_full(&self) -> bool {
        self.parts.disks.decide_for_data_nodes(&self.parts.voters(), LARGEST_WRITE_BYTES) == Decision::Refuse
            && self.hears_leader(SILENT_AFTER)
    }

    /// Add the times to a request. `encoded` is the encoded request.
    fn stamp(&self, leader: LeaderId, request: Request, encoded: &[u8], body: Bytes) -> Result<Proposal, CodecError> {
        let wall = clock::wall();
        let applied = self.state().cluster_time();
        // A deliberate bug for the simulation: with the wall clock as cluster time, a wrong clock expires files early.
        let cluster = if bugs::is_enabled(Bug::WallClockExpiry) {
            clock::from_wall(wall)
        } else {
            self.clock.stamp(leader.term, applied, Instant::now())
        };
        let command = payload::stamp(cluster, wall, encoded)?;
        // Some commands, such as the end of a session, set a barrier at their stamp.
        self.barrier.note(leader.term, &request.command, cluster);
        Ok(Proposal { command, stamped: Arc::new(Stamped { cluster, wall, request }), body: Body::Bytes(body) })
    }

    /// The bytes of proposals that openraft is not done with.
    fn in_flight(&self) -> u64 {
        PROPOSED_BYTES_MAX.saturating_sub(self.proposed_bytes.available_permits()) as u64
    }
}

/// A deliberate bug for the simulation ([`Bug::CasNotAtomic`]): the leader compares the version of a compare-and-swap
/// now, and removes the condition from the command. So two swaps of the same version can both succeed.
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
