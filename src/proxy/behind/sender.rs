//! The sender: the task that sends the queue, until the cluster has it or the session has ended.
//!
//! With write-behind, the cluster delegates inodes to a client, their *holder*. The holder changes in-memory copies of
//! them, the *shadow*, and queues the changes. The queue has numbered entries of three kinds: a *grant* asks for
//! inodes, a list of changes modifies them, and the *return* gives them all back.
//!
//! The sender gathers changes for a moment, unless somebody waits for them. Then it sends the next entries in a `Flush`
//! request. The response is the *status* of the delegation, which also tells whether another client has *recalled* the
//! delegation, that is, waits for the return. A node cannot call a client. So a sender that has a delegation, but
//! nothing to send, asks its node for the status.
//!
//! Normally one request is in flight. The data of large files is *streamed* with several requests in flight, so that
//! the network and the disks work at the same time. For example, the requests 1 to 4 are in flight, and request 2 is
//! lost. The cluster refuses 3 and 4, because their entries have overtaken earlier ones. The sender then repeats 2, 3
//! and 4, one after the other.
//!
//! Not every command is queued. A *synchronous* command is sent by its caller, who waits for the cluster. The sender
//! never waits for such a command, not even before the return. Otherwise two holders could deadlock: each has sent a
//! synchronous command that needs an inode of the other, and so waits for a return that waits for the other's command.

use super::calls::WriteBehindClient;
use super::holder::SendTime;
use super::queue::{Batch, Payload, Queue};
use crate::session::Session;
use crate::session::current::SessionState;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_base::timing::{FLUSH_TRY_TIME, TRY_TIME};
use keelfs_base::uptime::since_boot;
use keelfs_fs::{Cause, DelegationStatus, Queued, QueuedStep, Refusal, SessionId};
use keelfs_protocol::{Failure, Flush};
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The sender's pause while it has work, such as a delegation. During the pause, changes that nobody waits for are
/// gathered. If there are none afterwards, the sender asks its node for a recall. Also the pause before a repetition.
const GATHER_TIME: Duration = Duration::from_millis(20);
/// How often an idle sender checks whether its proxy still exists.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// A try gets enough time to send its data at this rate. It ends earlier if its node falls silent, or loses the leader.
const BYTES_PER_SECOND_MIN: usize = 16 << 10;
/// The most requests in flight.
const IN_FLIGHT_MAX: usize = 4;

/// The cluster's final answer to a request. After a refusal, the queue cannot continue.
type FlushResult = Result<DelegationStatus, Refusal>;

/// A request that the cluster has not confirmed yet.
struct PendingFlush {
    flush: Flush,
    /// The concatenated data of the entries.
    body: Bytes,
    payload: Payload,
    sent: SendTime,
}

impl PendingFlush {
    fn new(session: &Session, Batch { entries, payload }: Batch) -> PendingFlush {
        let body = match &payload.bodies[..] {
            [only] => only.clone(),
            several => several.concat().into(),
        };
        let sent = SendTime { at: Instant::now(), since_boot: since_boot() };
        PendingFlush { flush: flush_request(session, entries), body, payload, sent }
    }
}

/// Run the sender until the proxy is closed or dropped.
pub async fn run(behind: Weak<WriteBehindClient>) {
    // The session of the delegation. A queue is never sent in another session, so this changes only between
    // delegations.
    let mut session = None;
    while let Some(behind) = behind.upgrade().filter(|behind| !behind.is_closed()) {
        // `is_idle` is evaluated again after the pause, during which a call may have brought work.
        let is_idle = || behind.holder.lock().is_idle();
        let pause = if is_idle() { IDLE_TIME } else { GATHER_TIME };
        let _ = timeout(pause, behind.wake_sender.notified()).await;
        if is_idle() {
            continue;
        }

        if behind.holder.lock().delegation.is_none() {
            session = behind.session_for_grant().await;
        }
        if let Some(session) = &session {
            behind.send_next(session).await;
        }
        behind.progress.notify_waiters();
    }
}

/// The request for these entries. Each try sets its own `wait_ms`.
fn flush_request(session: &Session, entries: Vec<Queued>) -> Flush {
    Flush { session: session.id, first_outstanding: session.first_outstanding(), entries, wait_ms: 0 }
}

impl WriteBehindClient {
    fn is_closed(&self) -> bool {
        matches!(self.shared.current.state(), SessionState::Closed)
    }

    /// The session in which to ask for a new delegation. `None`: no session can be opened, or the cluster may not
    /// support delegations.
    async fn session_for_grant(&self) -> Option<Arc<Session>> {
        let session = self.shared.current.session(Instant::now() + FLUSH_TRY_TIME).await.ok()?;

        // Until all nodes are upgraded, the cluster refuses grants. But an entry cannot be taken back once it is in the
        // queue. So before this proxy's first grant, an empty request tests whether the cluster supports delegations.
        // `holder_session` is the last session that this function has returned, and so is 0 before the first grant.
        let is_first_grant = self.shared.client.holder_session() == SessionId(0);
        if is_first_grant {
            let tested = self.ask_about_delegation(&session).await;
            if let Err(failure) = tested {
                if failure == Failure::Refused(Refusal::Unsupported) {
                    self.warnings.warn("upgrade", "write-behind has no effect until all nodes run this release");
                }
                // Act as after a recall: for a while, commands ask for no grant, and are synchronous.
                self.holder.lock().recall(Cause::Upgrade, Instant::now());
                return None;
            }
        }

        // From now on, the client's reads name this session, so that they do not recall the client's own delegation.
        self.shared.client.holder_session.store(session.id.0, SeqCst);
        Some(session)
    }

    /// Send a request without entries, which the node answers from its own state.
    async fn ask_about_delegation(&self, session: &Session) -> Result<DelegationStatus, Failure> {
        let request = flush_request(session, Vec::new());
        self.shared.client.flush(&request, &Bytes::new(), Instant::now() + FLUSH_TRY_TIME).await
    }

    /// Send the next request, and any that can be streamed behind it. Returns when they all have their final answers.
    async fn send_next(&self, session: &Session) {
        let batch = self.holder.lock().next_request(self.options.lifetime, Instant::now());
        let first = PendingFlush::new(session, batch);
        if first.flush.entries.is_empty() {
            return self.poll_for_recall(session).await;
        }
        if first.flush.entries.iter().any(|entry| entry.step == QueuedStep::Return) {
            self.invalidate_before_return();
        }

        let unconfirmed = self.stream(session, first).await;
        for request in unconfirmed {
            let result = self.repeat(&request).await;
            self.apply_answer(session, request, result);
        }
    }

    /// Make the front end, such as a mount's kernel, drop what the shadow has answered.
    ///
    /// An answer of a node depends on an inode and on its name, and is dropped if either is invalidated. An answer of
    /// the shadow depends only on the inode, which suffices as long as only this client can change the inode. After the
    /// return, another client may unlink the file. That lowers the link count, but invalidates only the name, so the
    /// front end would keep the shadow's outdated link count.
    fn invalidate_before_return(&self) {
        let held = self.holder.lock().delegation.as_ref().map(|delegation| delegation.shadow.held());
        if let Some(cache) = self.shared.cache.get() {
            cache.invalidate_shadow_answers(held);
        }
    }

    /// Send this request, and further ones while the queue has enough data. Each gets one try. This stops at the first
    /// try that fails, and returns that request and the later ones, which must all be repeated.
    async fn stream(&self, session: &Session, first: PendingFlush) -> VecDeque<PendingFlush> {
        // Further requests may follow only a request that consists of changes. A status describes the delegation after
        // all entries that have arrived, even those of later requests. But the client fills its shadow from the status
        // for a grant, and drops the shadow on the status for the return, so those must not show later requests.
        let has_only_changes = first.flush.entries.iter().all(|entry| matches!(entry.step, QueuedStep::Changes(_)));
        // `tries` has one future for each request of `in_flight`, in the same order.
        let mut tries = FuturesOrdered::from_iter([self.try_to_deliver(&first, FLUSH_TRY_TIME)]);
        let mut in_flight = VecDeque::from([first]);
        while !in_flight.is_empty() {
            while has_only_changes && in_flight.len() < IN_FLIGHT_MAX {
                let Some(batch) = self.holder.lock().further_request(Instant::now()) else { break };
                let request = PendingFlush::new(session, batch);
                tries.push_back(self.try_to_deliver(&request, FLUSH_TRY_TIME));
                in_flight.push_back(request);
            }

            // Wait for the oldest try, or for enough data for another request.
            let oldest_try = tokio::select! {
                biased;
                oldest_try = tries.next() => oldest_try,
                () = self.request_filled.notified() => continue,
            };
            // `tries` is not empty, so the outer `Option` is `Some`. The inner one is `None` if the try has failed.
            let Some(Some(result)) = oldest_try else { break };
            if let Some(oldest) = in_flight.pop_front() {
                self.apply_answer(session, oldest, result);
            }
        }
        in_flight
    }

    /// Apply the final answer to the oldest request in flight, and wake the calls that wait.
    fn apply_answer(&self, session: &Session, request: PendingFlush, result: FlushResult) {
        let PendingFlush { flush, payload, sent, .. } = request;
        let last = flush.entries.last().map_or(0, |entry| entry.number);
        let received = Instant::now();
        let mut holder = self.holder.lock();

        // The queue may have been given up meanwhile: by closing, or after the refusal of an earlier request. All its
        // entries then count as confirmed, and this answer no longer matters.
        let was_given_up = holder.queue.confirmed >= last;
        match result {
            _ if was_given_up => {}
            Ok(status) => {
                holder.queue.confirm(last, &payload, received - sent.at);
                holder.confirm(session.id, &flush.entries, status, sent, received);
                self.report_durable(&holder.queue);
            }
            Err(refusal) => {
                // Either the session has ended, or the cluster has refused an entry because of a defect. In the second
                // case the session still lives, but the client treats it as ended too: the session can queue nothing
                // more, and may lack locks that programs count on.
                self.shared.current.note_ended(session, self.shared.opens.lock().len());
                let why = match refusal {
                    Refusal::SessionEnded => "the cluster has not heard from this mount in time",
                    _ => "the cluster has refused one of them, which is a defect of keelfs",
                };
                self.give_up(&mut holder, why);
            }
        }
        // While these changes were queued, the cache could not answer for the objects that they touch. Lift that ban.
        if let Some(cache) = self.shared.cache.get() {
            cache.end_queued(payload.touched);
        }

        // Skip the sender's next pause if a full request is waiting, or if the delegation must be returned.
        let has_full_request = holder.queue.bytes >= BODY_BYTES_MAX;
        if has_full_request || holder.delegation.as_ref().is_some_and(|delegation| !delegation.is_usable()) {
            self.wake_sender.notify_one();
        }
        self.progress.notify_waiters();
    }

    /// Tell the front end which changes can no longer be lost.
    fn report_durable(&self, queue: &Queue) {
        let Some(programs) = self.programs.get() else { return };
        // The unconfirmed changes are the latest ones. If they are all locks and closes, giving them up would count as
        // no loss, so the front end may treat everything as durable.
        if queue.changes_files() {
            programs.note_durable_except(queue.changes);
        } else {
            programs.note_durable();
        }
    }

    /// Repeat a request until it has a final answer. The tries get more and more time.
    ///
    /// This also ends streaming for the current delegation, because a lost request wastes the requests behind it. The
    /// cluster refuses those only when it applies them, and by then the nodes have written their data to the log.
    async fn repeat(&self, request: &PendingFlush) -> FlushResult {
        if let Some(delegation) = &mut self.holder.lock().delegation {
            delegation.may_stream = false;
        }
        let mut time = FLUSH_TRY_TIME;
        loop {
            sleep(GATHER_TIME).await;
            time = TRY_TIME.min(time * 2);
            let tried = self.try_to_deliver(request, time).await;
            if let Some(result) = tried {
                return result;
            }
        }
    }

    /// Send a request, and wait for `time` plus the time for its data. `None`: the request must be repeated. The future
    /// has its own copy of the request, so that the caller can move the request meanwhile.
    fn try_to_deliver(
        &self,
        request: &PendingFlush,
        time: Duration,
    ) -> impl Future<Output = Option<FlushResult>> + use<'_> {
        let sending = Duration::from_secs((request.payload.bytes() / BYTES_PER_SECOND_MIN) as u64);
        let flush = request.flush.clone();
        let body = request.body.clone();
        async move {
            let flushed = self.shared.client.flush(&flush, &body, Instant::now() + time + sending).await;
            // An idle mount renews its session less often. Record that this session is not idle.
            self.shared.is_active.store(true, Relaxed);
            match flushed {
                Ok(status) => Some(Ok(status)),
                // Only these two refusals are final: after them, the queue cannot continue.
                Err(Failure::Refused(refusal @ (Refusal::SessionEnded | Refusal::BROKEN_QUEUE))) => Some(Err(refusal)),
                // A closed proxy no longer renews its session. So stop repeating, as if the session had ended.
                Err(_) if self.is_closed() => Some(Err(Refusal::SessionEnded)),
                // Any other failure may pass, such as the refusal of a request that has overtaken an earlier one.
                Err(_) => None,
            }
        }
    }

    /// Ask the node whether the delegation was recalled. The request is abandoned as soon as a call waits for the
    /// sender.
    async fn poll_for_recall(&self, session: &Session) {
        tokio::select! {
            biased;
            () = self.wake_sender.notified() => {}
            status = self.ask_about_delegation(session) => {
                let Ok(DelegationStatus { delegation, recalled: Some(cause), .. }) = status else { return };
                let mut holder = self.holder.lock();
                // The node's state may be old, and describe an earlier delegation.
                if holder.delegation_id() != delegation {
                    return;
                }
                holder.recall(cause, Instant::now());
            }
        }
        // A call is waiting, or the delegation was recalled. Either way there is work, so skip the sender's next pause.
        self.wake_sender.notify_one();
    }
}
