//! What the [sender](super) does with the final answer to a request.

use super::request::{FlushResult, PendingFlush};
use crate::behind::calls::WriteBehindClient;
use crate::behind::queue::Queue;
use crate::session::Session;
use keelfs_fs::Refusal;
use std::time::Instant;

impl WriteBehindClient {
    /// Apply the final answer to the oldest request in flight, and wake the calls that wait.
    pub(super) fn apply_answer(&self, session: &Session, request: PendingFlush, result: FlushResult) {
        let PendingFlush { flush, payload, sent, .. } = request;
        let last = flush.entries.last().map_or(0, |entry| entry.number);
        let received = Instant::now();
        let mut borrower = self.borrower.lock();

        // The queue may have been given up meanwhile: by closing, or after the refusal of an earlier request.
        let was_given_up = borrower.queue.confirmed >= last;
        match result {
            _ if was_given_up => {}
            Ok(status) => {
                borrower.queue.confirm(last, &payload, received - sent.at);
                borrower.confirm(session.id, &flush.entries, status, sent, received);
                self.report_durable(&borrower.queue);
            }
            Err(refusal) => {
                // Usually the session has ended. If instead the cluster has refused an entry because of a defect, the
                // session still lives, but it can queue nothing more, and may lack locks that programs count on.
                self.shared.current.mark_ended(session, self.shared.opens.lock().len());
                let why = match refusal {
                    Refusal::SessionEnded => "the cluster has not heard from this mount in time",
                    _ => "the cluster has refused one of them, which is a defect of keelfs",
                };
                self.give_up(&mut borrower, why);
            }
        }
        if let Some(cache) = self.shared.cache.get() {
            cache.end_queued(payload.touched);
        }

        // Skip the sender's pause for gathering changes.
        let must_return = || borrower.delegation.as_ref().is_some_and(|delegation| !delegation.is_usable());
        if borrower.queue.fills_request() || must_return() {
            self.wake_sender.notify_one();
        }
        self.progress.notify_waiters();
    }

    /// Tell the front end which changes can no longer be lost.
    fn report_durable(&self, queue: &Queue) {
        let Some(programs) = self.programs.get() else { return };
        if queue.changes_files() {
            // The queue is confirmed in order.
            programs.note_durable_except(queue.changes);
        } else {
            // At most locks and closes are unconfirmed. Giving those up would count as no loss.
            programs.note_durable();
        }
    }
}
