//! A node's part in write-behind.
//!
//! * It passes a borrower's queued entries on to the leader ([`Delegations::flush`]).
//! * It waits for the borrower on behalf of all other clients, which therefore need to know nothing of delegations.
//!
//! For example, mount B reads a file that mount A has borrowed. B's node proposes `Recall`, and keeps B's request
//! waiting ([`Delegations::recall_all`]). A learns of the recall, sends the rest of its queue, and returns its inodes.
//! When B's node has applied that return, it answers B.
//!
//! In the same way, a request for a lock of a silent mount recalls that mount's courtesy, and waits for its end.

use super::leader::LeaderClient;
use bytes::Bytes;
use futures_util::future::try_join_all;
use keelfs_base::limits::{DELEGATIONS_MAX, GRANT_INODES_MAX, QUEUE_BYTES_MAX};
use keelfs_base::timing::{BORROWER_SILENT_NS, RECALL_TIME_MIN};
use keelfs_fs::{
    Blocked, Cause, Command, DelegationStatus, LogIndex, Queued, QueuedStep, Request, Sequence, SessionId, State,
};
use keelfs_protocol::{Flush, Tried, TryError, Unavailable, check_body, deadline};
use keelfs_raft::{Replica, wall_clock};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout_at};

/// With less free space, the leader delegates nothing, so that the program whose change finds the disks full gets the
/// error.
const FREE_BYTES_MIN: u64 = 2 * (DELEGATIONS_MAX * QUEUE_BYTES_MAX) as u64;
const DRAIN_POLL: Duration = Duration::from_millis(20);

/// The sequence number of all queued entries. A mount asks its node to send no invalidations for its commands from some
/// sequence number on (`NameSession`). With the highest number, the queued entries are always among those commands.
const QUEUED_SEQUENCE: Sequence = Sequence(u64::MAX);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FlushSender {
    Borrower,
    /// Another node, which takes this node for the leader.
    ForwardingNode,
}

/// What a state says about a delegation or a courtesy.
///
/// For a courtesy, the field `delegation` of [`Blocked`] has the number of the mount's session. That number cannot be
/// mistaken for the id of a delegation, because it is the log index of the entry that opened the session.
#[derive(PartialEq, Eq)]
enum RecallStatus {
    /// No client waits for the end. A recall with the cause `Shutdown` or `Expiry` leaves this status unchanged.
    NotRecalled,
    Recalled,
    /// The delegation has ended, or the state is older than its first grant.
    Absent,
}

impl RecallStatus {
    fn of(delegation: LogIndex, state: &State) -> RecallStatus {
        match state.is_recalled(delegation) {
            Some(false) => RecallStatus::NotRecalled,
            Some(true) => RecallStatus::Recalled,
            None => RecallStatus::Absent,
        }
    }
}

pub(crate) struct Delegations {
    replica: Replica,
    leader: Arc<LeaderClient<Replica>>,
    /// The delegation that this node has last recalled. Thousands of requests may wait for one delegation, and only the
    /// first is to propose the recall.
    recalled: Mutex<LogIndex>,
    /// The grants that a stopping node passes on must begin no delegation.
    is_stopping: AtomicBool,
}

impl Delegations {
    pub fn new(replica: Replica, leader: Arc<LeaderClient<Replica>>) -> Delegations {
        Delegations { replica, leader, recalled: Mutex::default(), is_stopping: AtomicBool::new(false) }
    }

    /// Recall these delegations, and wait until they have ended. If they were recalled one after the other, the first
    /// borrower would borrow again before the last one has returned its inodes.
    pub async fn recall_all(&self, blockers: Vec<Blocked>, deadline: Instant) -> Result<(), TryError> {
        try_join_all(blockers.into_iter().map(|blocked| self.recall(blocked, deadline))).await.map(drop)
    }

    async fn recall(&self, blocked: Blocked, deadline: Instant) -> Result<(), TryError> {
        let locked = timeout_at(deadline.into(), self.recalled.lock()).await;
        let mut last_recalled = locked.or(Err(Unavailable::Overloaded))?;
        // A request that has almost no time left, such as a prefetch, is not worth the end of a delegation.
        if Instant::now() + RECALL_TIME_MIN > deadline {
            return Err(TryError::Borrowed);
        }

        if *last_recalled != blocked.delegation && self.awaits_recall(blocked.delegation) {
            self.propose_recall(blocked, deadline).await?;
            // A delegation needs only one recall. But a session keeps its number, and needs another recall whenever its
            // mount falls silent again.
            let is_courtesy = self.replica.state().session_exists(SessionId(blocked.delegation.0));
            if !is_courtesy {
                *last_recalled = blocked.delegation;
            }
        }
        drop(last_recalled);

        self.wait_until_ended(blocked, deadline).await
    }

    fn awaits_recall(&self, delegation: LogIndex) -> bool {
        RecallStatus::of(delegation, &self.replica.state()) == RecallStatus::NotRecalled
    }

    /// `Ok`: the command has an outcome, which may also be a refusal.
    async fn propose_recall(&self, blocked: Blocked, deadline: Instant) -> Result<(), TryError> {
        let recall = Request::sessionless(Command::Recall(blocked));
        let client_time = None;
        let never_cut_off = pending();
        let proposed = self.leader.propose(recall, Bytes::new(), client_time, deadline, never_cut_off).await;
        proposed.map(drop).or(Err(TryError::Unknown))
    }

    /// Gives up after two thirds of the remaining time, so that the client gets [`TryError::Borrowed`], which names the
    /// cause, instead of a timeout.
    pub async fn wait_until_ended(
        &self,
        Blocked { delegation, .. }: Blocked,
        deadline: Instant,
    ) -> Result<(), TryError> {
        let until = deadline - deadline.saturating_duration_since(Instant::now()) / 3;
        let mut applied = self.replica.applied();
        loop {
            let state = self.replica.state();
            let has_applied_first_grant = state.applied() >= delegation;
            if has_applied_first_grant && RecallStatus::of(delegation, &state) == RecallStatus::Absent {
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

    /// Before this node stops: recall all delegations, and wait until their borrowers have sent their queues. A queue
    /// needs a majority, and the other nodes may be about to stop too.
    pub async fn drain(&self, deadline: Instant) {
        self.is_stopping.store(true, Relaxed);
        let mut already_recalled = Vec::new();
        while Instant::now() < deadline {
            // A silent borrower may never respond.
            let mut delegations = self.replica.state().delegations_heard_within(BORROWER_SILENT_NS);
            if delegations.is_empty() {
                return;
            }
            delegations.retain(|delegation| !already_recalled.contains(delegation));
            for delegation in delegations {
                let proposed = self.propose_recall(Blocked { delegation, cause: Cause::Shutdown }, deadline).await;
                if proposed.is_ok() {
                    already_recalled.push(delegation);
                }
            }
            // This pause also lets the responses to the borrowers' last requests go out before the node stops.
            sleep(DRAIN_POLL).await;
        }
    }

    /// Have the leader propose a borrower's queued entries, and return the status of its delegation afterwards.
    pub async fn flush(&self, mut flush: Flush, body: Bytes, sender: FlushSender) -> Tried<Box<DelegationStatus>> {
        if flush.entries.is_empty() {
            let state = self.replica.state();
            let asked_inodes = &[];
            return Ok(Ok(state.delegation_status(flush.session, asked_inodes).into()));
        }

        // A request is forwarded only once.
        if sender == FlushSender::ForwardingNode && !self.leader.is_leader() {
            return Err(TryError::NotLeader { leader: None });
        }
        if self.is_stopping.load(Relaxed) {
            disable_grants(&mut flush.entries);
        }
        let deadline = deadline(flush.wait_ms);
        self.leader.flush(flush, body, deadline, |flush, body| self.propose(flush, body)).await
    }

    /// On the leader: propose each queued entry as a log entry.
    async fn propose(
        &self,
        Flush { session, first_outstanding, entries, .. }: Flush,
        mut bodies: Bytes,
    ) -> Tried<Box<DelegationStatus>> {
        let has_space = self.replica.reservable_bytes() >= FREE_BYTES_MIN;
        // The response describes those inodes of the last grant that the borrower has, so the list is copied before it
        // is cut.
        let mut asked = Vec::new();
        let mut requests = Vec::new();
        for mut entry in entries {
            if let QueuedStep::Grant(grant) = &mut entry.step {
                asked = grant.inodes.clone();
                grant.inodes.truncate(if has_space { GRANT_INODES_MAX } else { 0 });
            }
            let command = Command::Queued(entry);
            let body = bodies.split_to(bodies.len().min(command.body_length() as usize));
            if let Err(refusal) = check_body(&command, &body) {
                return Ok(Err(refusal));
            }
            let request =
                Request { session, sequence: QUEUED_SEQUENCE, first_outstanding, ..Request::sessionless(command) };
            requests.push((request, body));
        }

        // The response asks the borrower to return its inodes, but a client with a scoped certificate cannot be trusted
        // to obey. So the recall is proposed as an entry too.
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
        // The borrower estimates the leader's wall clock from this reading.
        status.answered = Some(wall_clock());
        Ok(Ok(status.into()))
    }
}

/// A grant with a lifetime of 0 begins no delegation.
///
/// Removing its inodes would do that too. But the borrower may be repeating a grant that has succeeded already, and the
/// leader's response must then describe the granted inodes.
fn disable_grants(entries: &mut [Queued]) {
    for entry in entries {
        if let QueuedStep::Grant(grant) = &mut entry.step {
            grant.lifetime_ns = 0;
        }
    }
}
