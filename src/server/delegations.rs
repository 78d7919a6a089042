//! A node's part in write-behind.
//!
//! A mount with write-behind holds a *delegation* of some inodes: it changes them in memory, and queues the commands.
//! The node has two tasks:
//!
//! * It passes the holder's queued entries on to the leader ([`Delegations::flush`]).
//! * It waits for the holder on behalf of all other clients, which therefore need to know nothing of delegations.
//!
//! For example, mount B reads a file that mount A holds. B's node proposes `Recall`, and keeps B's request waiting
//! ([`Delegations::recall_all`]). A learns of the recall, sends the rest of its queue, and returns its inodes. When B's
//! node has applied that return, it answers B.

use super::leader::LeaderClient;
use bytes::Bytes;
use futures_util::future::try_join_all;
use keelfs_base::limits::{DELEGATIONS_MAX, QUEUE_BYTES_MAX, QUEUED_ITEMS_MAX};
use keelfs_base::timing::{HOLDER_SILENT_NS, RECALL_TIME_MIN};
use keelfs_fs::{
    Blocked, COURTESY_FORMAT, Cause, Command, DELEGATIONS_FORMAT, DelegationStatus, LogIndex, QueuedStep, Refusal,
    Request, Sequence, SessionId,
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
/// How often a stopping node checks whether the holders have returned their inodes.
const DRAIN_POLL: Duration = Duration::from_millis(20);

/// Recalls delegations, and passes queued entries to the leader.
pub(crate) struct Delegations {
    replica: Replica,
    leader: Arc<LeaderClient<Replica>>,
    /// The delegation that this node has last recalled. Thousands of requests may wait for one delegation, and only the
    /// first of them is to propose the recall.
    recalled: Mutex<LogIndex>,
    /// This node is stopping, so the grants that it passes on must begin no delegation.
    is_stopping: AtomicBool,
}

impl Delegations {
    pub fn new(replica: Replica, leader: Arc<LeaderClient<Replica>>) -> Delegations {
        Delegations { replica, leader, recalled: Mutex::default(), is_stopping: AtomicBool::new(false) }
    }

    /// Recall these delegations at the same time, and wait until they have ended. If they were recalled one after the
    /// other, the first holder would borrow again before the last holder has returned its inodes.
    pub async fn recall_all(&self, blockers: Vec<Blocked>, deadline: Instant) -> Result<(), TryError> {
        try_join_all(blockers.into_iter().map(|blocked| self.recall(blocked, deadline))).await.map(drop)
    }

    /// Recall one delegation, unless that was done already, and wait until it has ended.
    async fn recall(&self, blocked: Blocked, deadline: Instant) -> Result<(), TryError> {
        let locked = timeout_at(deadline.into(), self.recalled.lock()).await;
        let mut last_recalled = locked.or(Err(Unavailable::Overloaded))?;
        // A request with so little time, such as a prefetch, must not end a delegation.
        if Instant::now() + RECALL_TIME_MIN > deadline {
            return Err(TryError::Borrowed);
        }

        if *last_recalled != blocked.delegation && self.replica.state().is_recalled(blocked.delegation) == Some(false) {
            self.propose_recall(blocked, deadline).await?;
            // If the number is that of a session, the request waits for the courtesy of a silent mount. Such a recall
            // is not remembered, because the same session needs another recall in its next outage.
            let is_courtesy = self.replica.state().session_exists(SessionId(blocked.delegation.0));
            if !is_courtesy {
                *last_recalled = blocked.delegation;
            }
        }
        drop(last_recalled);

        self.wait_until_ended(blocked, deadline).await
    }

    async fn propose_recall(&self, blocked: Blocked, deadline: Instant) -> Result<(), TryError> {
        let recall = Request::sessionless(Command::Recall(blocked));
        let proposed = self.leader.propose(recall, Bytes::new(), None, deadline, pending()).await;
        proposed.map(drop).or(Err(TryError::Unknown))
    }

    /// Wait until a delegation has ended. Gives up after two thirds of the time, so that the client still gets the
    /// response that names the cause.
    pub async fn wait_until_ended(
        &self,
        Blocked { delegation, .. }: Blocked,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let until = deadline - deadline.saturating_duration_since(Instant::now()) / 3;
        let mut applied = self.replica.applied();
        loop {
            let state = self.replica.state();
            // A delegation has the index of its first grant. An older state lacks the delegation, although it has not
            // ended.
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

    /// Before this node stops: recall all delegations, and wait until their holders have sent their queues. A queue
    /// needs a majority, and the other nodes may be about to stop too.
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

    /// Have the leader propose a holder's queued entries, and return the state of the holder's delegation afterwards.
    /// `is_forwarded`: the request comes from another node, which takes this node for the leader.
    pub async fn flush(&self, mut flush: Flush, body: Bytes, is_forwarded: bool) -> Tried<Box<DelegationStatus>> {
        // Without entries, the holder only asks about its delegation.
        if flush.entries.is_empty() {
            let state = self.replica.state();
            if state.format() < DELEGATIONS_FORMAT {
                return Ok(Err(Refusal::Unsupported));
            }
            return Ok(Ok(state.delegation_status(flush.session, &[]).into()));
        }
        if is_forwarded && !self.leader.is_leader() {
            return Err(TryError::NotLeader { leader: None });
        }
        if self.is_stopping.load(Relaxed) {
            for entry in &mut flush.entries {
                if let QueuedStep::Grant(grant) = &mut entry.step {
                    // A grant with a lifetime of 0 begins no delegation. Its inodes stay: the grant may be a
                    // repetition, whose response must describe them.
                    grant.lifetime_ns = 0;
                }
            }
        }
        let deadline = deadline(flush.wait_ms);
        self.leader.flush(flush, body, deadline, |flush, body| self.propose(flush, body)).await
    }

    /// On the leader: propose each queued entry as a log entry. `bodies` is the concatenation of their bodies.
    async fn propose(
        &self,
        Flush { session, first_outstanding, entries, .. }: Flush,
        mut bodies: Bytes,
    ) -> Tried<Box<DelegationStatus>> {
        let has_space = self.replica.reservable_bytes() >= FREE_BYTES_MIN;
        // The inodes that the last grant among the entries asks for.
        let mut asked = Vec::new();
        let mut requests = Vec::new();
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
            // A client that has sent `NameSession` gets no invalidations for its own commands from some sequence number
            // on. The highest number extends that to all queued entries.
            let sequence = Sequence(u64::MAX);
            requests.push((Request { session, sequence, first_outstanding, ..Request::sessionless(command) }, body));
        }

        // A lack of space ends the delegation. The response says so, but a client with a scoped certificate could
        // ignore the response. So the recall is an entry too.
        if !has_space && let Some(delegation) = self.replica.state().delegation_status(session, &[]).delegation {
            let recall = Command::Recall(Blocked { delegation, cause: Cause::Space });
            requests.push((Request::sessionless(recall), Bytes::new()));
        }
        let first_refusal = self.replica.propose_all(requests).await?;
        if let Some(refusal) = first_refusal {
            return Ok(Err(refusal));
        }

        let mut status = self.replica.state().delegation_status(session, &asked);
        if !has_space && status.recalled.is_none() {
            status.recalled = Some(Cause::Space);
        }
        status.answered = Some(wall_clock());
        Ok(Ok(status.into()))
    }
}
