//! How a node responds to the [messages] of other nodes. This is the receiving end of [`crate::transport::network`].
//!
//! Entries must reach openraft in the order of their arrival. All other messages are handled in any order.

use super::Replica;
use crate::base::blocking::blocking;
use crate::base::errors::{STOPPING, unless_stopped};
use crate::base::syncs::HUNG_TIME;
use crate::base::types::{AppendRequest, Vote, entry_id, log_id};
use crate::members::admission::NOT_ADMITTED;
use crate::members::disks::{EntryContents, RECORD_BYTES};
use crate::parts::Parts;
use crate::peers::messages::{self, AppendAnswer, Transfer, Transferred, VoteAnswer, VoteRequest, answer, appended};
use crate::repair::{bodies, dead_bodies};
use crate::storage::entries;
use anyhow::{anyhow, ensure};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use keelfs_fs::FORMAT;
use keelfs_net::{Caller, Message, NodeId, Purpose};
use openraft::raft::TransferLeaderRequest;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// How long a request for a hash waits until its entry is applied. The sender is often slightly ahead.
const HASH_WAIT: Duration = Duration::from_secs(2);
/// How long openraft may take for an AppendEntries request without entries. If such a request brings a new commit
/// index, openraft responds only after the disk has synced. Without this limit, many waiting requests would fill the
/// connection, which also carries the heartbeats.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(400);
/// A follower without readers applies so many entries at once, while entries keep coming.
const APPLY_BATCH_ENTRIES: u64 = 16;

const MAY_NOT_VOTE_YET: &str = "this node does not vote yet: another leader may be trusted";
const IS_QUIET: &str = "this node does not vote now: it lets the other nodes elect a leader without it";

impl Replica {
    /// Respond to a message whose kind is below 64. Must be called in the order in which the messages of a connection
    /// arrive.
    #[inline(never)]
    pub fn handle(&self, from: &Caller, message: Message) -> BoxFuture<'static, Message> {
        let replica = self.clone();
        let stop = self.parts.stop.clone();
        let response = match (message.kind, from.node) {
            (_, None) => ready(Err(anyhow!("only nodes of the cluster may send raft messages"))).boxed(),
            // Entries are queued now, not when the future runs.
            (messages::APPEND, Some(_)) => self.append(from.purpose, &message),
            (_, Some(node)) => async move { replica.respond(node, message).await }.boxed(),
        };
        async move {
            let response = unless_stopped(&stop, response).await.unwrap_or_else(|| Err(anyhow!(STOPPING)));
            response.unwrap_or_else(|e| Message::refused(e.to_string()))
        }
        .boxed()
    }

    async fn respond(&self, node: NodeId, message: Message) -> anyhow::Result<Message> {
        let kind = message.kind;
        let raft = &self.raft;
        let Parts { log, published, admission, leases, downtime, giving_way, .. } = &*self.parts;
        Ok(match kind {
            messages::INTRODUCE => {
                admission.record_introduction(node, messages::header(&message)?)?;
                answer(kind, &admission.introduction())
            }
            messages::VOTE | messages::PRE_VOTE | messages::TRANSFER if !admission.is_admitted() => {
                Message::refused(NOT_ADMITTED)
            }
            messages::VOTE | messages::PRE_VOTE if !leases.trust.may_vote() => Message::refused(MAY_NOT_VOTE_YET),
            messages::VOTE | messages::PRE_VOTE if giving_way.is_quiet() => Message::refused(IS_QUIET),
            messages::VOTE | messages::PRE_VOTE => answer(kind, &self.vote(kind, messages::header(&message)?).await?),
            messages::TRANSFER => answer(kind, &self.accept_transfer(messages::header(&message)?).await?),
            messages::SNAPSHOT_BEGIN => {
                let begin: messages::SnapshotBegin = messages::header(&message)?;
                leases.trust.renew_voter_lease(Vote::from(begin.vote).leader_id);
                answer(kind, &self.installer.begin(raft, &self.parts, node, begin).await?)
            }
            messages::SNAPSHOT_ITEMS | messages::SNAPSHOT_END | messages::SNAPSHOT_PROGRESS => {
                answer(kind, &self.installer.continue_transfer(node, &message).await?)
            }
            messages::FETCH_BODIES => self.serve_bodies(messages::header(&message)?).await?,
            messages::DEAD_BODIES => {
                let indexes = messages::header(&message)?;
                let state = published.state();
                answer(kind, &blocking(move || Ok(dead_bodies::among(&state, indexes))).await?)
            }
            messages::LIVE_BYTES => {
                let from = messages::header(&message)?;
                let log = log.clone();
                let state = published.state();
                answer(kind, &blocking(move || Ok(dead_bodies::live_bytes(&log, &state, from))).await?)
            }
            messages::FETCH_ENTRIES => {
                let range = messages::header(&message)?;
                let log = log.clone();
                let published = published.clone();
                blocking(move || entries::serve(&log, &published, range)).await?
            }
            messages::HASH_AT => {
                let index = messages::header(&message)?;
                published.wait(index, Instant::now() + HASH_WAIT).await;
                answer(kind, &published.hash_at(index))
            }
            messages::ECHO => messages::message(kind, &(), message.body)?,
            messages::FORMAT_READ => answer(kind, &FORMAT),
            messages::TIME_PASSED => answer(kind, &downtime.time_now(messages::header(&message)?)),
            messages::LEASE => {
                let response = answer(kind, &leases.lease(node, &messages::header(&message)?));
                let delay = self.parts.distances.beyond_majority(node, self.parts.own, &self.parts.voters());
                messages::with_lease_delay(response, delay)
            }
            messages::COVERED => answer(kind, &self.cover(messages::header(&message)?).await?),
            messages::HORIZON => {
                self.parts.retention.record_horizon(messages::header(&message)?);
                answer(kind, &())
            }
            messages::FETCH_STATE => self.exports.serve(raft, node, messages::header(&message)?).await?,
            kind => Message::refused(format!("raft has no message of kind {kind}")),
        })
    }

    async fn vote(&self, kind: u8, request: VoteRequest) -> anyhow::Result<VoteAnswer> {
        let request = openraft::raft::VoteRequest {
            vote: request.vote.into(),
            last_log_id: request.last.map(log_id),
            // openraft breaks the voter lease only if this field names the leader that it follows. The candidate's flag
            // `transfer` is not enough, because its request may be a delayed one from the transfer of an earlier
            // leader.
            leadership_transfer_from: self.parts.leases.trust.handed_over().filter(|_| request.transfer),
        };
        let response = match kind {
            messages::PRE_VOTE => self.raft.pre_vote(request).await?,
            _ => self.raft.vote(request).await?,
        };
        Ok(VoteAnswer {
            vote: response.vote.into(),
            last: response.last_log_id.map(entry_id),
            granted: response.vote_granted,
        })
    }

    async fn accept_transfer(&self, Transfer { from, to, last }: Transfer) -> anyhow::Result<Transferred> {
        let from = Vote::from(from);
        // The leader has ended its leases, so this node may now vote for the successor.
        self.parts.leases.trust.record_hand_over(from.leader_id);
        let request = TransferLeaderRequest::new(from, to, last.map(log_id));
        self.raft.handle_transfer_leader(request).await??;
        Ok(Transferred::Accepted)
    }

    async fn serve_bodies(&self, indexes: Vec<u64>) -> anyhow::Result<Message> {
        let log = self.parts.log.clone();
        let published = self.parts.published.clone();
        let (response, unreadable) = blocking(move || bodies::serve(&log, &published, indexes)).await?;
        for index in unreadable {
            self.examine_body(index).await;
        }
        Ok(response)
    }

    /// Whether this follower may ignore the commit index of a request, and apply the committed entries later.
    ///
    /// Applying and publishing entries one by one costs much more than doing so in batches. A follower's state must be
    /// up to date only while a request waits for it, or under a lease. Cost: if the cluster loses its majority
    /// meanwhile, this node's state may lack up to one batch of committed entries.
    pub(crate) fn may_apply_later(&self, request: &AppendRequest) -> bool {
        let Parts { published, leases, .. } = &*self.parts;
        let (Some(commit), Some(last)) = (request.leader_commit, request.entries.last()) else { return false };
        // The last commit index before a lull must not be ignored, or its entries would stay unapplied. If the request
        // has an uncommitted entry, the leader will send a higher commit index when that entry is committed.
        let will_get_higher_commit = commit.index < last.log_id.index;
        let is_batch_due = commit.index >= published.applied().0 + APPLY_BATCH_ENTRIES;
        let can_wait = will_get_higher_commit && !is_batch_due;
        let is_state_needed = || published.is_awaited() || leases.holds_lease();
        can_wait && !is_state_needed()
    }

    /// Pass entries or a heartbeat to openraft. Entries get their place in the append queue before this returns.
    fn append(&self, purpose: Purpose, message: &Message) -> BoxFuture<'static, anyhow::Result<Message>> {
        let raft = self.raft.clone();
        let disks = self.parts.disks.clone();
        self.parts.peers.record_leader_message();
        let mut request = match messages::append_request(message) {
            Ok(request) => request,
            Err(e) => return ready(Err(e.into())).boxed(),
        };
        self.parts.leases.trust.renew_voter_lease(request.vote.leader_id);

        let contents = if message.body.is_empty() { EntryContents::OnlyCommands } else { EntryContents::WithBodies };
        let Some(reservation) = disks.accept(bytes_on_disk(message, &request), contents) else {
            return ready(Ok(appended(AppendAnswer::Full, disks.report()))).boxed();
        };

        // Entries come only on the connection for appends. A heartbeat needs no order, and so bypasses the append
        // queue.
        let parts = self.parts.clone();
        let is_heartbeat = purpose != Purpose::Append;
        if is_heartbeat {
            return async move {
                let result = timeout(HEARTBEAT_WAIT, raft.append_entries(request)).await??;
                // With a hung disk, refuse. The leader would otherwise report this node as healthy, and count it for a
                // majority.
                ensure!(parts.syncs.stalled_time() < HUNG_TIME, "this node's disk does not respond");
                Ok(appended(result.into(), disks.report()))
            }
            .boxed();
        }

        if self.may_apply_later(&request) {
            request.leader_commit = None;
        }
        let result = self.append_queue.submit(raft, request);
        async move {
            // The space stays reserved until the entries are durable.
            let _reservation = reservation;
            let result = result.await?;
            let lease_report = if result.is_ok() { parts.leases.carried_report() } else { None };
            Ok(messages::with_report(appended(result.into(), disks.report()), lease_report))
        }
        .boxed()
    }
}

/// About how much disk space the entries of a request need.
fn bytes_on_disk(message: &Message, request: &AppendRequest) -> u64 {
    match request.entries.len() {
        0 => 0,
        entries => (message.header.len() + message.body.len() + entries * RECORD_BYTES) as u64,
    }
}
