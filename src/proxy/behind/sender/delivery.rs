//! Sends the requests of write-behind until each has a final answer.
//!
//! With write-behind, programs are told that their changes have succeeded before the cluster has them. So the
//! [sender](super) must not give up, and repeats a request without a deadline. A *final answer* either confirms the
//! request, or is a refusal after which the queue cannot continue.
//!
//! The client changes its own copies of the inodes that the cluster has delegated to it. Most requests carry such
//! changes. A request can also carry a *grant*, which asks for inodes, or the *return*, which gives them all back. The
//! cluster confirms each request with the *status* of the delegation.
//!
//! Normally one request is in flight. The data of large files is *streamed* with several requests in flight, so that
//! the network and the disks work at the same time. For example, the requests 1 to 4 are in flight, and request 2 is
//! lost. The cluster refuses 3 and 4, because their entries have overtaken earlier ones. The sender then repeats 2, 3
//! and 4, one after the other.

use super::request::{FlushResult, PendingFlush};
use crate::behind::calls::WriteBehindClient;
use crate::session::Session;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use keelfs_base::timing::{FLUSH_TRY_TIME, TRY_TIME};
use keelfs_fs::{QueuedStep, Refusal};
use keelfs_protocol::Failure;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the sender gathers changes that nobody waits for. A sender that has a delegation but no changes asks its
/// node at this interval whether another client waits for the return.
///
/// Also the pause before a request is repeated.
pub(super) const GATHER_TIME: Duration = Duration::from_millis(20);

/// A try gets enough time to send its data at this rate. It ends earlier if its node falls silent, or loses the leader.
const BYTES_PER_SECOND_MIN: usize = 16 << 10;
/// The most requests in flight.
const IN_FLIGHT_MAX: usize = 4;

/// How one try of a request has ended.
enum Delivery {
    Final(FlushResult),
    MustRepeat,
}

impl WriteBehindClient {
    /// Send this request, and further ones while the queue has enough data. Each gets one try. This stops at the first
    /// try that fails, and returns that request and the later ones, which must all be repeated.
    pub(super) async fn stream(&self, session: &Session, first: PendingFlush) -> VecDeque<PendingFlush> {
        // Nothing may be streamed behind a grant or the return. The client acts on the status that confirms them: it
        // copies the granted inodes from that status, or drops its copies. So that status must show no effect of a
        // later request. But a status describes the delegation after all entries that have arrived.
        let has_only_changes = first.flush.entries.iter().all(|entry| matches!(entry.step, QueuedStep::Changes(_)));
        // `tries` has one future for each request of `in_flight`, in the same order.
        let mut tries = FuturesOrdered::from_iter([self.try_to_deliver(&first, FLUSH_TRY_TIME)]);
        let mut in_flight = VecDeque::from([first]);
        while !in_flight.is_empty() {
            while has_only_changes && in_flight.len() < IN_FLIGHT_MAX {
                let Some(batch) = self.borrower.lock().further_request(Instant::now()) else { break };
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
            let Some(Delivery::Final(result)) = oldest_try else { break };
            if let Some(oldest) = in_flight.pop_front() {
                self.apply_answer(session, oldest, result);
            }
        }
        in_flight
    }

    /// Repeat a request until it has a final answer. The tries get more and more time.
    ///
    /// This also ends streaming for the current delegation, because a lost request wastes the requests behind it. The
    /// cluster refuses those only when it applies them, and by then the nodes have written their data to the log.
    pub(super) async fn repeat(&self, request: &PendingFlush) -> FlushResult {
        if let Some(delegation) = &mut self.borrower.lock().delegation {
            delegation.may_stream = false;
        }
        let mut time = FLUSH_TRY_TIME;
        loop {
            sleep(GATHER_TIME).await;
            time = TRY_TIME.min(time * 2);
            let tried = self.try_to_deliver(request, time).await;
            if let Delivery::Final(result) = tried {
                return result;
            }
        }
    }

    /// Send a request, and wait for `time` plus the time for its data. The future has its own copy of the request, so
    /// that the caller can move the request meanwhile.
    fn try_to_deliver(&self, request: &PendingFlush, time: Duration) -> impl Future<Output = Delivery> + use<'_> {
        let sending = Duration::from_secs((request.payload.bytes() / BYTES_PER_SECOND_MIN) as u64);
        let flush = request.flush.clone();
        let body = request.body.clone();
        async move {
            let flushed = self.shared.client.flush(&flush, &body, Instant::now() + time + sending).await;
            // An idle mount renews its session less often. Record that this session is not idle.
            self.shared.is_active.store(true, Relaxed);
            match flushed {
                Ok(status) => Delivery::Final(Ok(status)),
                // Only two refusals are final: the session has ended, or the cluster has refused one of the queued
                // changes (`BROKEN_QUEUE`). After either, the rest of the queue cannot be executed.
                Err(Failure::Refused(refusal @ (Refusal::SessionEnded | Refusal::BROKEN_QUEUE))) => {
                    Delivery::Final(Err(refusal))
                }
                // A closed proxy no longer renews its session. So stop repeating, as if the session had ended.
                Err(_) if self.is_closed() => Delivery::Final(Err(Refusal::SessionEnded)),
                // Any other failure may pass, such as the refusal of a request that has overtaken an earlier one.
                Err(_) => Delivery::MustRepeat,
            }
        }
    }
}
