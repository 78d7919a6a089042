//! The requests that can lead to a new leader: for a vote, and for a transfer of leadership.

use super::connection::{Connection, unreachable};
use crate::base::types::{Types, entry_id, log_id};
use crate::peers::messages::{self, Transfer, Transferred};
use crate::transport::pipeline::Rpc;
use keelfs_net::Purpose;
use openraft::network::RPCOption;
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use std::time::Duration;

impl Connection {
    /// Ask whether the peer would vote for this node.
    ///
    /// A node that [campaigns last](crate::base::giving_way) accepts a yes only if it still holds after a delay. Its own
    /// timers cannot tell since when a leader is missing, because the node may not hear the leader.
    pub(super) async fn ask_for_pre_vote(
        &self,
        request: VoteRequest<Types>,
        time: Duration,
    ) -> Rpc<VoteResponse<Types>> {
        let response = self.ask_for_vote(messages::PRE_VOTE, request.clone(), time).await?;
        let delay = self.parts.giving_way.campaign_delay().filter(|_| response.vote_granted);
        let Some(delay) = delay else { return Ok(response) };
        tokio::time::sleep(delay).await;
        self.ask_for_vote(messages::PRE_VOTE, request, time).await
    }

    pub(super) async fn ask_for_vote(
        &self,
        kind: u8,
        request: VoteRequest<Types>,
        time: Duration,
    ) -> Rpc<VoteResponse<Types>> {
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

    pub(super) async fn send_leadership_transfer(
        &self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<Types>> {
        // This call may run late, when another term has begun. `end_promises` below would then act on the new term.
        if self.parts.leases.trust.leader() != Some(request.from_leader().leader_id) {
            return Err(unreachable("the term of this transfer is over"));
        }
        // If keelfs has asked for the transfer, the leases have ended already: keelfs waits for them beforehand,
        // because openraft accepts no changes during a transfer. But openraft also begins a transfer by itself, when
        // the leader is removed, and then the wait happens here.
        self.parts.leases.end_promises().await;

        // openraft calls this for each voter, on the `Connection` that sends entries. The successor needs all entries
        // before it campaigns, so its message follows them on that link. The messages to the other voters must not wait
        // behind entries.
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
}
