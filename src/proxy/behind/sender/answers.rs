//! What the [sender](super) does with the cluster's final answer to a request.
//!
//! With write-behind, the cluster *delegates* inodes to a client. A change of such an inode completes as soon as it is
//! in the client's queue, and a task, the *sender*, later sends the queue's numbered entries in requests. It repeats
//! each request until one of two *final* answers comes:
//!
//! * The *status* of the delegation. It *confirms* the entries of the request, which are then durable.
//! * A refusal. The session then counts as ended, and the queue is *given up*: its changes are lost.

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
        // The *holder* has this client's queue, and what the client knows of its delegation.
        let mut borrower = self.borrower.lock();

        // The queue may have been given up meanwhile: by closing, or after the refusal of an earlier request. All its
        // entries then count as confirmed, and this answer no longer matters.
        let was_given_up = borrower.queue.confirmed >= last;
        match result {
            _ if was_given_up => {}
            Ok(status) => {
                // The queue marks the entries up to `last` as confirmed, and notes how long the request took. Then the
                // holder begins, renews or ends its delegation, as the status says.
                borrower.queue.confirm(last, &payload, received - sent.at);
                borrower.confirm(session.id, &flush.entries, status, sent, received);
                self.report_durable(&borrower.queue);
            }
            Err(refusal) => {
                // Treat the session as ended. Usually it has ended. If instead the cluster has refused an entry because
                // of a defect, the session still lives, but it can queue nothing more, and may lack locks that programs
                // count on. The number of open inodes is only for the error message.
                self.shared.current.mark_ended(session, self.shared.opens.lock().len());
                let why = match refusal {
                    Refusal::SessionEnded => "the cluster has not heard from this mount in time",
                    _ => "the cluster has refused one of them, which is a defect of keelfs",
                };
                self.give_up(&mut borrower, why);
            }
        }
        // Let the cache answer again for the inodes and names that these changes touch. It gave no such answers while
        // the changes were queued, because its answers come from a node, which could lack the changes.
        if let Some(cache) = self.shared.cache.get() {
            cache.end_queued(payload.touched);
        }

        // The sender usually pauses to gather changes. Skip that pause if the queue fills a request already, or if the
        // delegation is no longer usable, and must be returned to the cluster.
        let must_return = || borrower.delegation.as_ref().is_some_and(|delegation| !delegation.is_usable());
        if borrower.queue.fills_request() || must_return() {
            self.wake_sender.notify_one();
        }
        self.progress.notify_waiters();
    }

    /// Tell the front end, such as a mount, which changes can no longer be lost. After a loss, the front end gives
    /// errors only to the programs whose changes were not durable yet.
    fn report_durable(&self, queue: &Queue) {
        let Some(programs) = self.programs.get() else { return };
        if queue.changes_files() {
            // The queue is confirmed in order, so all changes are durable except the latest `queue.changes`.
            programs.note_durable_except(queue.changes);
        } else {
            // At most locks and closes are unconfirmed. Giving those up would count as no loss.
            programs.note_durable();
        }
    }
}
