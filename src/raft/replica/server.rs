//! The responses to Raft's requests.

use super::Replica;
use crate::base::blocking::blocking;
use crate::base::errors::{STOPPING, unless_stopped};
use crate::base::syncs::HUNG_TIME;
use crate::base::types::{AppendRequest, Vote, entry_id, log_id};
use crate::members::admission::NOT_ADMITTED;
use crate::members::disks::RECORD_BYTES;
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
/// The response to an announcement waits for the disk. Many of them would fill the connection of the heartbeats.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(400);
/// A follower without readers applies so many entries at once, while entries keep coming.
const APPLY_BATCH_ENTRIES: u64 = 16;

/// Why a vote is refused by a node that may be bound by a leader's promises.
const SILENT: &str = "this node does not vote yet: another leader may be trusted";

impl Replica {
    /// Respond to a Raft message of a peer (kinds below 64). Must be called in the order of arrival on a connection.
    #[inline(never)]
    pub fn handle(&self, from: &Caller, message: Message) -> BoxFuture<'static, Message> {
        let (replica, stop) = (self.clone(), self.parts.stop.clone());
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
        let (kind, raft) = (message.kind, &self.raft);
        let Parts { log, published, admission, leases, downtime, .. } = &*self.parts;
        Ok(match kind {
            messages::INTRODUCE => {
                admission.receive(node, messages::header(&message)?)?;
                answer(kind, &admission.introduction())
            }
            messages::VOTE | messages::PRE_VOTE | messages::TRANSFER if !admission.is_admitted() => {
                Message::refused(NOT_ADMITTED)
            }
            messages::VOTE | messages::PRE_VOTE if !leases.trust.may_vote() => Message::refused(SILENT),
            messages::VOTE | messages::PRE_VOTE => {
                let VoteRequest { vote, last, transfer } = messages::header(&message)?;
                let (vote, last_log_id) = (vote.into(), last.map(log_id));
                let leadership_transfer_from = leases.trust.handed_over().filter(|_| transfer);
                let request = openraft::raft::VoteRequest { vote, last_log_id, leadership_transfer_from };
                let response = match kind {
                    messages::PRE_VOTE => raft.pre_vote(request).await?,
                    _ => raft.vote(request).await?,
                };
                let (vote, last) = (response.vote.into(), response.last_log_id.map(entry_id));
                answer(kind, &VoteAnswer { vote, last, granted: response.vote_granted })
            }
            messages::TRANSFER => {
                let Transfer { from, to, last } = messages::header(&message)?;
                let from = Vote::from(from);
                leases.trust.hand_over(from.leader_id);
                let request = TransferLeaderRequest::new(from, to, last.map(log_id));
                raft.handle_transfer_leader(request).await??;
                answer(kind, &Transferred::Accepted)
            }
            messages::SNAPSHOT_BEGIN => {
                let begin: messages::SnapshotBegin = messages::header(&message)?;
                leases.trust.hear(Vote::from(begin.vote).leader_id);
                answer(kind, &self.installer.begin(raft, &self.parts, node, begin).await?)
            }
            messages::SNAPSHOT_ITEMS | messages::SNAPSHOT_END | messages::SNAPSHOT_PROGRESS => {
                answer(kind, &self.installer.proceed(node, &message).await?)
            }
            messages::FETCH_BODIES => {
                let (indexes, log, published) = (messages::header(&message)?, log.clone(), published.clone());
                let (response, unreadable) = blocking(move || bodies::serve(&log, &published, indexes)).await?;
                for index in unreadable {
                    self.examine_body(index).await;
                }
                response
            }
            messages::DEAD_BODIES => {
                let (indexes, state) = (messages::header(&message)?, published.state());
                answer(kind, &blocking(move || Ok(dead_bodies::among(&state, indexes))).await?)
            }
            messages::LIVE_BYTES => {
                let (from, log, state) = (messages::header(&message)?, log.clone(), published.state());
                answer(kind, &blocking(move || Ok(dead_bodies::live_bytes(&log, &state, from))).await?)
            }
            messages::FETCH_ENTRIES => {
                let (range, log, published) = (messages::header(&message)?, log.clone(), published.clone());
                blocking(move || entries::serve(&log, &published, range)).await?
            }
            messages::HASH_AT => {
                let index = messages::header(&message)?;
                published.wait(index, Instant::now() + HASH_WAIT).await;
                answer(kind, &published.hash_at(index))
            }
            messages::FORMAT_READ => answer(kind, &FORMAT),
            messages::TIME_PASSED => answer(kind, &downtime.time_now(messages::header(&message)?)),
            messages::LEASE => answer(kind, &leases.lease(node, &messages::header(&message)?)),
            messages::COVERED => answer(kind, &self.cover(messages::header(&message)?).await?),
            messages::HORIZON => {
                self.parts.retention.hear(messages::header(&message)?);
                answer(kind, &())
            }
            messages::FETCH_STATE => self.exports.serve(raft, node, messages::header(&message)?).await?,
            kind => Message::refused(format!("raft has no message of kind {kind}")),
        })
    }

    /// Applying and publishing one entry costs much more than its share of a batch. So a follower whose state nobody
    /// needs ignores most commit indexes. The request must have an uncommitted entry, because its commit brings
    /// another index. If the majority is lost first, local reads here may lack up to one batch.
    pub(crate) fn may_apply_later(&self, request: &AppendRequest) -> bool {
        let Parts { published, leases, .. } = &*self.parts;
        let (Some(commit), Some(last)) = (request.leader_commit, request.entries.last()) else { return false };
        let is_batch_due = commit.index >= published.applied().0 + APPLY_BATCH_ENTRIES;
        commit.index < last.log_id.index && !is_batch_due && !published.is_awaited() && !leases.holds_lease()
    }

    /// Pass entries or a heartbeat to openraft. Only the order of entries matters.
    fn append(&self, purpose: Purpose, message: &Message) -> BoxFuture<'static, anyhow::Result<Message>> {
        let (raft, disks) = (self.raft.clone(), self.parts.disks.clone());
        self.parts.peers.heard_leader();
        let mut request = match messages::append_request(message) {
            Ok(request) => request,
            Err(e) => return ready(Err(e.into())).boxed(),
        };
        self.parts.leases.trust.hear(request.vote.leader_id);
        let bytes = match request.entries.len() {
            0 => 0,
            entries => message.header.len() + message.body.len() + entries * RECORD_BYTES,
        };
        let Some(accepted) = disks.accept(bytes as u64, !message.body.is_empty()) else {
            return ready(Ok(appended(AppendAnswer::Full, disks.report()))).boxed();
        };
        let parts = self.parts.clone();
        if purpose != Purpose::Append {
            return async move {
                let result = timeout(HEARTBEAT_WAIT, raft.append_entries(request)).await??;
                // The leader would otherwise report this node as healthy, and count it for a majority.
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
            let _accepted = accepted;
            let result = result.await?;
            let report = result.is_ok().then(|| parts.leases.carried_report()).flatten();
            Ok(messages::with_report(appended(result.into(), disks.report()), report))
        }
        .boxed()
    }
}
