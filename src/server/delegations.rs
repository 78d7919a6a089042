//! What a node does for write-behind: it passes on the entries of holders, and waits for them on behalf of all others.
//! So other clients need to know nothing of delegations.

use super::leader::LeaderClient;
use bytes::Bytes;
use futures_util::future::try_join_all;
use keelfs_base::limits::{DELEGATIONS_MAX, QUEUE_BYTES_MAX, QUEUED_ITEMS_MAX};
use keelfs_base::timing::{HOLDER_SILENT_NS, RECALL_TIME_MIN};
use keelfs_fs::{
    Blocked, COURTESY_FORMAT, Cause, Command, DELEGATIONS_FORMAT, LogIndex, QueuedStep, Receipt, Refusal, Request,
    Sequence, SessionId,
};
use keelfs_protocol::{Flush, Tried, TryError, Unavailable, check_body, deadline};
use keelfs_raft::{Replica, wall_clock};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout_at};

/// With less free space, all changes are synchronous, so that the call which finds the disks full gets the error.
const FREE_BYTES_MIN: u64 = 2 * (DELEGATIONS_MAX * QUEUE_BYTES_MAX) as u64;
/// How often a node that stops checks whether the holders have returned.
const DRAIN_POLL: Duration = Duration::from_millis(20);

pub(crate) struct Delegations {
    replica: Replica,
    leader: Arc<LeaderClient<Replica>>,
    /// The delegation that this node has last recalled. Thousands of requests may wait for it.
    recalled: Mutex<LogIndex>,
    /// This node stops, and passes on no more grants.
    is_stopping: AtomicBool,
}

impl Delegations {
    pub fn new(replica: Replica, leader: Arc<LeaderClient<Replica>>) -> Delegations {
        Delegations { replica, leader, recalled: Mutex::default(), is_stopping: AtomicBool::new(false) }
    }

    /// Recall these delegations, and wait until they have ended. If they were recalled in turn, the first holder would
    /// borrow again before the last one has returned.
    pub async fn recall_all(&self, blockers: Vec<Blocked>, deadline: Instant) -> Result<(), TryError> {
        try_join_all(blockers.into_iter().map(|blocked| self.recall(blocked, deadline))).await.map(drop)
    }

    async fn recall(&self, blocked: Blocked, deadline: Instant) -> Result<(), TryError> {
        let mut last = timeout_at(deadline.into(), self.recalled.lock()).await.or(Err(Unavailable::Overloaded))?;
        if Instant::now() + RECALL_TIME_MIN > deadline {
            return Err(TryError::Borrowed);
        }
        if *last != blocked.delegation && self.replica.state().is_recalled(blocked.delegation) == Some(false) {
            self.propose_recall(blocked, deadline).await?;
            // The courtesy of one session can be recalled in each of its outages.
            if !self.replica.state().session_exists(SessionId(blocked.delegation.0)) {
                *last = blocked.delegation;
            }
        }
        drop(last);
        self.ended(blocked, deadline).await
    }

    async fn propose_recall(&self, blocked: Blocked, deadline: Instant) -> Result<(), TryError> {
        let recall = Request::sessionless(Command::Recall(blocked));
        let proposed = self.leader.propose(recall, Bytes::new(), None, deadline, pending()).await;
        proposed.map(drop).or(Err(TryError::Unknown))
    }

    /// Wait until a delegation has ended. Gives up early enough for the client to learn why.
    pub async fn ended(&self, Blocked { delegation, .. }: Blocked, deadline: Instant) -> Result<(), TryError> {
        let until = deadline - deadline.saturating_duration_since(Instant::now()) / 3;
        let mut applied = self.replica.applied();
        loop {
            let state = self.replica.state();
            if state.applied() >= delegation && state.is_recalled(delegation).is_none() {
                return Ok(());
            }
            drop(state);
            match timeout_at(until.into(), applied.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_stopped)) => return Err(Unavailable::Stopping.into()),
                Err(_elapsed) => return Err(TryError::Borrowed),
            }
        }
    }

    /// Have all holders send their queues, and wait for that. The other nodes may be about to stop too.
    pub async fn drain(&self, deadline: Instant) {
        self.is_stopping.store(true, Relaxed);
        let cause = if self.replica.state().format() >= COURTESY_FORMAT { Cause::Shutdown } else { Cause::Upgrade };
        let mut recalled = Vec::new();
        while Instant::now() < deadline {
            let mut delegations = self.replica.state().delegations_heard_within(HOLDER_SILENT_NS);
            if delegations.is_empty() {
                return;
            }
            delegations.retain(|delegation| !recalled.contains(delegation));
            for delegation in delegations {
                let proposed = self.propose_recall(Blocked { delegation, cause }, deadline).await;
                if proposed.is_ok() {
                    recalled.push(delegation);
                }
            }
            // The holders also get their last responses during this pause.
            sleep(DRAIN_POLL).await;
        }
    }

    /// `is_forwarded`: another node takes this one for the leader.
    pub async fn flush(&self, mut flush: Flush, body: Bytes, is_forwarded: bool) -> Tried<Box<Receipt>> {
        if flush.entries.is_empty() {
            let state = self.replica.state();
            let is_supported = state.format() >= DELEGATIONS_FORMAT;
            return Ok(is_supported.then(|| state.receipt(flush.session, &[]).into()).ok_or(Refusal::Unsupported));
        }
        if is_forwarded && !self.leader.is_leader() {
            return Err(TryError::NotLeader { leader: None });
        }
        if self.is_stopping.load(Relaxed) {
            for entry in &mut flush.entries {
                if let QueuedStep::Grant(grant) = &mut entry.step {
                    // No delegation begins with this lifetime. The inodes stay, for the response to a repeated grant.
                    grant.lifetime_ns = 0;
                }
            }
        }
        let deadline = deadline(flush.wait_ms);
        self.leader.flush((flush, body), deadline, |flush, body| self.propose(flush, body)).await
    }

    async fn propose(
        &self,
        Flush { session, first_outstanding, entries, .. }: Flush,
        mut bodies: Bytes,
    ) -> Tried<Box<Receipt>> {
        let has_space = self.replica.reservable_bytes() >= FREE_BYTES_MIN;
        let (mut asked, mut requests) = (Vec::new(), Vec::new());
        for mut entry in entries {
            if let QueuedStep::Grant(grant) = &mut entry.step {
                asked = grant.inodes.clone();
                grant.inodes.truncate(if has_space { QUEUED_ITEMS_MAX } else { 0 });
            }
            let command = Command::Queued(entry);
            let body = bodies.split_to(bodies.len().min(command.body_length() as usize));
            if let Err(refusal) = check_body(&command, &body) {
                return Ok(Err(refusal));
            }
            // With this sequence number, the holder's lease does not tell it of its own entries.
            let sequence = Sequence(u64::MAX);
            requests.push((Request { session, sequence, first_outstanding, ..Request::sessionless(command) }, body));
        }
        // Also in the state, so that a limited key cannot ignore it.
        if !has_space && let Some(delegation) = self.replica.state().receipt(session, &[]).delegation {
            let recall = Command::Recall(Blocked { delegation, cause: Cause::Space });
            requests.push((Request::sessionless(recall), Bytes::new()));
        }
        if let Some(refusal) = self.replica.propose_all(requests).await? {
            return Ok(Err(refusal));
        }
        let mut receipt = self.replica.state().receipt(session, &asked);
        receipt.recalled = receipt.recalled.or((!has_space).then_some(Cause::Space));
        receipt.answered = Some(wall_clock());
        Ok(Ok(receipt.into()))
    }
}
