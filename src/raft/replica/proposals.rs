//! How a leader turns a request into an entry: its limits, its stamp, and its outcome.

use super::Replica;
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

/// The most bytes of proposals that a leader has in flight: queued, replicated, not applied yet.
pub(crate) const PROPOSED_BYTES_MAX: usize = 64 << 20;
/// The smallest proposal counts for so many bytes. So there are at most 4096.
const PROPOSAL_BYTES_MIN: usize = 16 << 10;
/// The bytes that the times of a stamp may add to an encoded command.
const STAMP_BYTES_MAX: usize = 32;
const LARGEST_WRITE_BYTES: u64 = (BODY_BYTES_MAX + COMMAND_BYTES_MAX) as u64;

const _: () = assert!(PROPOSED_BYTES_MAX > 2 * (BODY_BYTES_MAX + COMMAND_BYTES_MAX));
const _: () = assert!(PROPOSED_BYTES_MAX <= u32::MAX as usize);

impl Replica {
    /// Leader only: stamp a request and propose it. Returns after this replica has applied it. If the future is
    /// dropped, the outcome is unknown.
    ///
    /// A request that is too large is refused as `Invalid`. A request that makes the tree grow is refused as `NoSpace`
    /// if too many disks are full ([`crate::members::disks`]). Refused requests are not proposed.
    pub fn propose(&self, request: Request, body: Bytes) -> BoxFuture<'_, Result<Outcome, TryError>> {
        self.propose_unless_late(request, body, None)
    }

    /// The same for a request whose client had `heard` of this time ([`crate::base::barrier`]). After a late try, it
    /// may come without its body. If that is [not kept](crate::base::late_bodies), the refusal is [`BODY_DROPPED`].
    #[inline(never)]
    pub fn propose_unless_late(
        &self,
        request: Request,
        body: Bytes,
        heard: Option<ClusterTime>,
    ) -> BoxFuture<'_, Result<Outcome, TryError>> {
        Box::pin(async move { outcome(self.begin_proposal(request, body, heard).await?).await })
    }

    /// The same for several requests, which get entries in their order. Returns the first refusal, if any.
    #[inline(never)]
    pub fn propose_all(&self, requests: Vec<(Request, Bytes)>) -> BoxFuture<'_, Result<Option<Refusal>, TryError>> {
        Box::pin(async move {
            let mut proposals = Vec::new();
            for (request, body) in requests {
                proposals.push(self.begin_proposal(request, body, None).await?);
            }
            for proposal in proposals {
                if let Err(refusal) = outcome(proposal).await? {
                    return Ok(Some(refusal));
                }
            }
            Ok(None)
        })
    }

    /// Returns when openraft has queued the proposal, for this term only.
    async fn begin_proposal(
        &self,
        request: Request,
        mut body: Bytes,
        heard: Option<ClusterTime>,
    ) -> Result<Proposed, TryError> {
        let leader = self.leading()?;
        if let Some(heard) = heard {
            self.tick_if_late(leader, heard).await?;
        }
        if heard.is_some() && body.is_empty() && request.command.body_length() > 0 {
            let Some(kept) = self.late_bodies.take(&request) else { return Ok(Err(BODY_DROPPED)) };
            body = kept;
        }
        if matches!(request.command, Command::OpenSession { .. }) && self.state().is_unused() {
            // After a failure, the proposal below fails as well, or the membership task tries again.
            let _ = self.raise_format_boxed().await;
        }
        #[cfg(feature = "bugs")]
        let request = decide_early(&self.state(), request);
        let request = self.with_verdict(request);
        let encoded = match payload::encode_request(&request) {
            Ok(encoded) if encoded.len() + STAMP_BYTES_MAX <= COMMAND_BYTES_MAX => encoded,
            _ => return Ok(Err(Refusal::Invalid)),
        };
        let bytes = (encoded.len() + STAMP_BYTES_MAX + body.len()).max(PROPOSAL_BYTES_MIN);
        let permit = self.proposed_bytes.clone().acquire_many_owned(bytes as u32).await;
        let permit = permit.map_err(|e| TryError::Stopped { why: e.to_string() })?;
        // Checked again after the wait: the stamp belongs to this term.
        let leader = self.leading()?;
        if request.command.format() > self.parts.published.state().format() {
            return Ok(Err(Refusal::Unsupported));
        }
        if request.command.grows() {
            match self.parts.disks.decide(&self.parts.voters(), self.in_flight()) {
                Decision::Propose => {}
                // The housekeeping transfers leadership, and the client looks for the next leader.
                Decision::Transfer if self.parts.disks.begin_transfer() => {
                    return Err(TryError::NotLeader { leader: None });
                }
                Decision::Transfer | Decision::Refuse => return Ok(Err(Refusal::NoSpace)),
            }
        }
        // The log has only space for votes. This is not a refusal: clients that must repeat their request, as for an
        // unlock, are served as soon as there is space, or by another leader.
        if self.parts.disks.is_exhausted(self.in_flight()) {
            let is_other = |node: &NodeId| *node != self.parts.own && self.parts.disks.has_space(*node);
            if self.parts.voters().all().iter().any(is_other) {
                self.parts.disks.begin_transfer();
            }
            return Err(TryError::NotLeader { leader: None });
        }
        self.begin_time(leader).await?;
        if heard.is_some_and(|heard| !self.barrier.admits(leader.term, self.state().cluster_time(), heard)) {
            self.late_bodies.keep(&request, body);
            return Err(TryError::Late);
        }
        let proposal = self.stamp(leader, request, &encoded, body);
        let Ok(proposal) = proposal else { return Ok(Err(Refusal::Invalid)) };
        let (responder, done) = ProgressResponder::<Types, ClientWriteResult<Types>>::complete_only();
        let queued = self.raft.write(proposal).with_leader(leader).responder(responder).await;
        queued.map_err(|fatal| TryError::Stopped { why: fatal.to_string() })?;
        let replica = self.clone();
        // A task of its own, because the proposal occupies its bytes until openraft is done with it, even if the caller
        // is cancelled.
        Ok(Ok(tokio::spawn(async move {
            let _permit = permit;
            match done.await.map(|written| written.map(|response| response.data)) {
                Ok(Ok(Applied::Outcome(outcome))) => Ok(outcome),
                // It was not appended.
                Ok(Err(ClientWriteError::ForwardToLeader(forward))) => Err(replica.not_leader(forward.leader_id)),
                Ok(Ok(Applied::Nothing) | Err(_)) | Err(_) => Err(TryError::Unknown),
            }
        })))
    }

    /// The barrier judges by the time of the state, and clients hear only that time. At rest, that time stands still.
    async fn tick_if_late(&self, leader: LeaderId, heard: ClusterTime) -> Result<(), TryError> {
        self.begin_time(leader).await?;
        let applied = self.state().cluster_time();
        let now = self.clock.peek(leader.term, applied, Instant::now());
        let is_at_rest = Duration::from_nanos(now.0 - applied.0) > 2 * TICK_INTERVAL;
        if is_at_rest && heard.0.saturating_add(COMMAND_AGE_NS_MAX) < now.0 {
            let ticked = self.propose(Request::sessionless(Command::Tick), Bytes::new()).await;
            // Whatever has become of the tick, the caller's command was not proposed.
            if ticked.is_err() {
                return Err(TryError::NotLeader { leader: None });
            }
        }
        Ok(())
    }

    fn with_verdict(&self, mut request: Request) -> Request {
        let Command::Snapshot(command) = &mut request.command else { return request };
        // When it comes again after a recall, the holders pause only for a moment.
        let known = self.last_verdict.lock().clone().filter(|(id, _)| *id == (request.session, request.sequence));
        match known {
            Some((_, judged)) => *command = judged,
            None => compute(|| self.state().judge(command, self.are_disks_full())),
        }
        if matches!(command, SnapshotCommand::Create { .. }) {
            *self.last_verdict.lock() = Some(((request.session, request.sequence), command.clone()));
        }
        request
    }

    /// Leader only: whether the largest write would be refused for lack of space.
    pub fn are_disks_full(&self) -> bool {
        self.parts.disks.decide(&self.parts.voters(), LARGEST_WRITE_BYTES) == Decision::Refuse
            && self.hears_leader(SILENT_AFTER)
    }

    /// The same, if more space on the witnesses would not help. Only then does it help to delete old data.
    pub fn are_data_nodes_full(&self) -> bool {
        self.parts.disks.decide_for_data_nodes(&self.parts.voters(), LARGEST_WRITE_BYTES) == Decision::Refuse
            && self.hears_leader(SILENT_AFTER)
    }

    /// Add the times to a request. `encoded` is the encoded request.
    fn stamp(&self, leader: LeaderId, request: Request, encoded: &[u8], body: Bytes) -> Result<Proposal, CodecError> {
        let (wall, applied) = (clock::wall(), self.state().cluster_time());
        let cluster = if bugs::is_enabled(Bug::WallClockExpiry) {
            clock::from_wall(wall)
        } else {
            self.clock.stamp(leader.term, applied, Instant::now())
        };
        let command = payload::stamp(cluster, wall, encoded)?;
        self.barrier.note(leader.term, &request.command, cluster);
        Ok(Proposal { command, stamped: Arc::new(Stamped { cluster, wall, request }), body: Body::Bytes(body) })
    }

    /// The bytes of proposals that openraft is not done with.
    fn in_flight(&self) -> u64 {
        PROPOSED_BYTES_MAX.saturating_sub(self.proposed_bytes.available_permits()) as u64
    }
}

/// [`Bug::CasNotAtomic`]: the version is not compared again when the command is applied.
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

/// `Err`: it was refused before the log.
type Proposed = Result<tokio::task::JoinHandle<Result<Outcome, TryError>>, Refusal>;

async fn outcome(proposed: Proposed) -> Result<Outcome, TryError> {
    match proposed {
        Ok(written) => written.await.unwrap_or(Err(TryError::Unknown)),
        Err(refusal) => Ok(Err(refusal)),
    }
}
