//! Sends the requests of write-behind until each has a final answer.
//!
//! Programs were told that their changes have succeeded, so a request is repeated without a deadline. A *final answer*
//! either confirms the request, or is a refusal after which the queue cannot continue.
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

/// How long the sender gathers changes that nobody waits for. Also the interval of its polls for a recall, and the
/// pause before a request is repeated.
pub(super) const GATHER_TIME: Duration = Duration::from_millis(20);

/// A try gets enough time to send its data at this rate. It ends earlier if its node falls silent, or loses the leader.
const BYTES_PER_SECOND_MIN: usize = 16 << 10;
const IN_FLIGHT_MAX: usize = 4;

enum Delivery {
    Final(FlushResult),
    MustRepeat,
}

impl WriteBehindClient {
    /// Send this request, and further ones while the queue has enough data, with one try each. Returns the first
    /// request that fails and the later ones, which must all be repeated.
    pub(super) async fn stream(&self, session: &Session, first: PendingFlush) -> VecDeque<PendingFlush> {
        // Nothing may be streamed behind a grant or the return. The client acts on the status that confirms them, so
        // that status must show no effect of a later request. But a status describes the delegation after all entries
        // that have arrived.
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

    /// Repeat a request until it has a final answer.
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

    /// The future has its own copy of the request, so that the caller can move the request meanwhile.
    fn try_to_deliver(&self, request: &PendingFlush, time: Duration) -> impl Future<Output = Delivery> + use<'_> {
        let sending = Duration::from_secs((request.payload.bytes() / BYTES_PER_SECOND_MIN) as u64);
        let flush = request.flush.clone();
        let body = request.body.clone();
        async move {
            let flushed = self.shared.client.flush(&flush, &body, Instant::now() + time + sending).await;
            self.shared.is_active.store(true, Relaxed);
            match flushed {
                Ok(status) => Delivery::Final(Ok(status)),
                // After either refusal, the rest of the queue cannot be executed.
                Err(Failure::Refused(refusal @ (Refusal::SessionEnded | Refusal::BROKEN_QUEUE))) => {
                    Delivery::Final(Err(refusal))
                }
                // A closed proxy no longer renews its session.
                Err(_) if self.is_closed() => Delivery::Final(Err(Refusal::SessionEnded)),
                // Any other failure may pass, such as the refusal of a request that has overtaken an earlier one.
                Err(_) => Delivery::MustRepeat,
            }
        }
    }
}
