//! The task that sends the queue, until the cluster has it or the session has ended. It never waits for a synchronous
//! command, so holders cannot deadlock.
//!
//! It sends one request at a time, except for the data of large files: with several requests in flight, the network and
//! the disks work at the same time. The cluster refuses an entry that has overtaken an earlier one.

use super::calls::WriteBehindClient;
use super::holder::SendTime;
use super::queue::Payload;
use crate::session::Session;
use crate::session::current::SessionState;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_base::timing::{FLUSH_TRY_TIME, TRY_TIME};
use keelfs_base::uptime::since_boot;
use keelfs_fs::{Cause, Queued, QueuedStep, Receipt, Refusal};
use keelfs_protocol::{Failure, Flush};
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long changes are gathered if nobody waits for them. Without any, the node is asked so often for a recall.
const GATHER_TIME: Duration = Duration::from_millis(20);
/// How often an idle task checks whether its proxy still exists.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// The slowest link that is waited for. A try ends earlier if its node falls silent, or loses the leader.
const BYTES_PER_SECOND_MIN: usize = 16 << 10;
/// The most requests in flight.
const FLIGHTS_MAX: usize = 4;

/// A request that the cluster has not confirmed yet.
struct PendingFlush {
    flush: Flush,
    body: Bytes,
    payload: Payload,
    sent: SendTime,
}

impl PendingFlush {
    fn new(session: &Session, (entries, payload): (Vec<Queued>, Payload)) -> PendingFlush {
        let body = match &payload.bodies[..] {
            [only] => only.clone(),
            several => several.concat().into(),
        };
        let sent = SendTime { at: Instant::now(), since_boot: since_boot() };
        PendingFlush { flush: request(session, entries), body, payload, sent }
    }
}

pub async fn run(behind: Weak<WriteBehindClient>) {
    let mut session = None;
    while let Some(behind) = behind.upgrade().filter(|behind| !behind.is_closed()) {
        let is_idle = || behind.holder.lock().is_idle();
        let _ = timeout(if is_idle() { IDLE_TIME } else { GATHER_TIME }, behind.urgent.notified()).await;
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

fn request(session: &Session, entries: Vec<Queued>) -> Flush {
    Flush { session: session.id, first_outstanding: session.first_outstanding(), entries, wait_ms: 0 }
}

impl WriteBehindClient {
    fn is_closed(&self) -> bool {
        matches!(self.shared.current.state(), SessionState::Closed)
    }

    /// The live session, if all nodes know delegations. That is asked first, because an entry cannot be taken back.
    async fn session_for_grant(&self) -> Option<Arc<Session>> {
        let session = self.shared.current.session(Instant::now() + FLUSH_TRY_TIME).await.ok()?;
        if self.shared.client.holder_session().0 == 0
            && let Err(failure) = self.ask_node(&session).await
        {
            if failure == Failure::Refused(Refusal::Unsupported) {
                self.warnings.warn("upgrade", "write-behind has no effect until all nodes run this release");
            }
            self.holder.lock().recall(Cause::Upgrade, Instant::now());
            return None;
        }
        self.shared.client.holder_session.store(session.id.0, SeqCst);
        Some(session)
    }

    async fn ask_node(&self, session: &Session) -> Result<Receipt, Failure> {
        self.shared.client.flush(&request(session, Vec::new()), &Bytes::new(), Instant::now() + FLUSH_TRY_TIME).await
    }

    async fn send_next(&self, session: &Session) {
        let next = self.holder.lock().next_request(self.options.lifetime, Instant::now());
        let first = PendingFlush::new(session, next);
        if first.flush.entries.is_empty() {
            return self.poll(session).await;
        }
        if first.flush.entries.iter().any(|entry| entry.step == QueuedStep::Return) {
            self.before_return();
        }
        for flight in self.stream(session, first).await {
            let delivered = self.repeat(&flight).await;
            self.finish(session, flight, delivered);
        }
    }

    /// After the return, another client can change an inode with a command that touches only its name.
    fn before_return(&self) {
        let held = self.holder.lock().delegation.as_ref().map(|delegation| delegation.shadow.held());
        if let Some(cache) = self.shared.cache.get() {
            cache.report_borrowed(held);
        }
    }

    /// Send this request, and further ones while the queue has enough data. This ends at the first request that must be
    /// repeated. Returns that one, and those after it.
    async fn stream(&self, session: &Session, first: PendingFlush) -> VecDeque<PendingFlush> {
        // A receipt describes the state after all entries that have arrived. So a grant or a return travels alone.
        let has_only_changes = first.flush.entries.iter().all(|entry| matches!(entry.step, QueuedStep::Changes(_)));
        let mut tries = FuturesOrdered::from_iter([self.try_to_deliver(&first, FLUSH_TRY_TIME)]);
        let mut flights = VecDeque::from([first]);
        while !flights.is_empty() {
            while has_only_changes && flights.len() < FLIGHTS_MAX {
                let Some(next) = self.holder.lock().further_request(Instant::now()) else { break };
                let flight = PendingFlush::new(session, next);
                tries.push_back(self.try_to_deliver(&flight, FLUSH_TRY_TIME));
                flights.push_back(flight);
            }
            let tried = tokio::select! {
                biased;
                tried = tries.next() => tried.flatten(),
                () = self.filled.notified() => continue,
            };
            let Some(delivered) = tried else { break };
            if let Some(oldest) = flights.pop_front() {
                self.finish(session, oldest, delivered);
            }
        }
        flights
    }

    /// Take the result of the oldest request.
    fn finish(&self, session: &Session, flight: PendingFlush, delivered: Result<Receipt, Refusal>) {
        let PendingFlush { flush, payload, sent, .. } = flight;
        let last = flush.entries.last().map_or(0, |entry| entry.number);
        let received = Instant::now();
        let mut holder = self.holder.lock();
        match delivered {
            // The queue was given up: by closing, or after the refusal of an earlier request.
            _ if holder.queue.confirmed >= last => {}
            Ok(receipt) => {
                holder.queue.confirm(last, &payload, received - sent.at);
                holder.confirm(session.id, &flush.entries, receipt, sent, received);
                match self.programs.get() {
                    Some(programs) if holder.queue.changes_files() => {
                        programs.note_durable_except(holder.queue.changes)
                    }
                    Some(programs) => programs.note_durable(),
                    None => {}
                }
            }
            Err(refusal) => {
                // After a defect the session lives, but it can queue nothing, and may lack locks that programs count on.
                self.shared.current.ended(session, self.shared.opens.lock().len());
                let why = match refusal {
                    Refusal::SessionEnded => "the cluster has not heard from this mount in time",
                    _ => "the cluster has refused one of them, which is a defect of keelfs",
                };
                self.give_up(&mut holder, why);
            }
        }
        if let Some(cache) = self.shared.cache.get() {
            cache.end_queued(payload.touched);
        }
        if holder.queue.bytes >= BODY_BYTES_MAX
            || holder.delegation.as_ref().is_some_and(|delegation| !delegation.is_usable())
        {
            self.urgent.notify_one();
        }
        self.progress.notify_waiters();
    }

    async fn repeat(&self, flight: &PendingFlush) -> Result<Receipt, Refusal> {
        if let Some(delegation) = &mut self.holder.lock().delegation {
            delegation.may_stream = false;
        }
        let mut time = FLUSH_TRY_TIME;
        loop {
            sleep(GATHER_TIME).await;
            time = TRY_TIME.min(time * 2);
            if let Some(delivered) = self.try_to_deliver(flight, time).await {
                return delivered;
            }
        }
    }

    /// `None`: the request must be repeated.
    fn try_to_deliver(
        &self,
        flight: &PendingFlush,
        time: Duration,
    ) -> impl Future<Output = Option<Result<Receipt, Refusal>>> + use<'_> {
        let sending = Duration::from_secs((flight.payload.bytes() / BYTES_PER_SECOND_MIN) as u64);
        let flush = flight.flush.clone();
        let body = flight.body.clone();
        async move {
            let flushed = self.shared.client.flush(&flush, &body, Instant::now() + time + sending).await;
            self.shared.is_active.store(true, Relaxed);
            match flushed {
                Ok(receipt) => Some(Ok(receipt)),
                Err(Failure::Refused(refusal @ (Refusal::SessionEnded | Refusal::BROKEN_QUEUE))) => Some(Err(refusal)),
                Err(_) if self.is_closed() => Some(Err(Refusal::SessionEnded)),
                Err(_) => None,
            }
        }
    }

    /// Ask for a recall, unless entries must be sent meanwhile.
    async fn poll(&self, session: &Session) {
        tokio::select! {
            biased;
            () = self.urgent.notified() => {}
            receipt = self.ask_node(session) => {
                let Ok(Receipt { delegation, recalled: Some(cause), .. }) = receipt else { return };
                let mut holder = self.holder.lock();
                if holder.delegation_id() != delegation {
                    return;
                }
                holder.recall(cause, Instant::now());
            }
        }
        self.urgent.notify_one();
    }
}
