//! What a client does when the changes that it has queued can no longer reach the cluster.
//!
//! With write-behind, the cluster *delegates* inodes to a client. The client changes them in its *shadow*, an in-memory
//! copy, and queues the changes to send them later.
//!
//! For example, a mount is cut off for so long that its session ends, with 20 changes still queued. Their system calls
//! have succeeded long ago, but the changes are now *lost*. The client drops the queue and the shadow. Then it reports
//! the loss to the cluster in a new session.
//!
//! * The queue is never sent again in a new session. The delegation has ended with the old session, so other clients
//!   may already have read the files without these changes. Reads leave no trace, so nobody can rule that out.
//! * The client continues, but a program must not build on changes that nobody else will see. So the changes and syncs
//!   of the affected programs fail. The front end, such as a mount, says which [programs](super::Programs) those are.

use super::borrower::Borrower;
use super::calls::WriteBehindClient;
use crate::client::caller;
use crate::session::shared::ProxyParts;
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{Command, Credentials, SessionId};
use keelfs_protocol::Failure;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long one try to report a loss may take.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// What is known about whether a caller is *fenced*: its program may have lost changes, and must make no further ones.
#[derive(Clone, Copy)]
pub(super) enum FenceCheck {
    /// The command is allowed even for a fenced program.
    Exempt,
    /// The caller was not fenced when [`Borrower::lost_changes`], the total of all losses so far, had this value.
    Passed { total_lost: usize },
}

impl FenceCheck {
    /// Whether there was a loss since the check, which must then be repeated.
    pub(super) fn is_outdated(self, borrower: &Borrower) -> bool {
        matches!(self, FenceCheck::Passed { total_lost } if total_lost != borrower.lost_changes)
    }
}

impl WriteBehindClient {
    /// Fail if the calling program may have lost changes.
    pub(super) async fn check_not_fenced(&self) -> Result<FenceCheck, Failure> {
        let total_lost = self.borrower.lock().lost_changes;
        let has_lost = match (self.programs.get(), caller::thread()) {
            (Some(programs), Some(thread)) => programs.has_lost(thread).await,
            // A command without a calling thread writes the pages of a mapped file back. Changes of mapped files are
            // never queued, and so cannot have been lost.
            (Some(_), None) => false,
            // The front end cannot tell programs apart, so any loss affects all callers.
            (None, _) => total_lost > 0,
        };
        if has_lost {
            return Err(Failure::Stopped("queued changes are lost".into()));
        }
        Ok(FenceCheck::Passed { total_lost })
    }

    /// Drop the queue and the delegation, and report what is lost. `why` is the cause, for the error message.
    pub(super) fn give_up(&self, borrower: &mut Borrower, why: &str) {
        let lost_count = self.record_loss(borrower, why);

        let unsent_touches = borrower.discard_queue_and_delegation();
        if let Some(cache) = self.shared.cache.get() {
            // The cache gives no answers about the inodes and names that a queued change touches. Lift that block for
            // the unsent changes. For the changes in flight, the task that sends the queue lifts it.
            cache.end_queued(unsent_touches);
            // The front end may have cached answers of the shadow, which show the lost changes.
            cache.invalidate_all_shadow_answers();
        }

        // Report even a count of 0. The cluster records a possible loss when a session ends with a delegation, and a
        // report of 0 removes that record. A proxy that is closing opens no new session, and so cannot report.
        if !borrower.is_closing {
            let session = self.shared.client.borrower_session();
            tokio::spawn(report(Arc::downgrade(&self.shared), session, lost_count as u32));
        }
    }

    /// Count the queued changes as lost, and tell the user and the front end. Returns the number of these changes.
    fn record_loss(&self, borrower: &mut Borrower, why: &str) -> usize {
        let changed_inodes = borrower.queue.changed_inodes();
        // A queue with only locks and closes has changed no inode, and counts as no loss. `LossIgnored` is a deliberate
        // bug that the tests must find: programs go on as if nothing were lost.
        if changed_inodes.is_empty() || bugs::is_enabled(Bug::LossIgnored) {
            return 0;
        }
        let lost_count = borrower.queue.changes;
        borrower.lost_changes += lost_count;
        tracing::error!(
            "up to {lost_count} changes are lost, the last ones that programs have made, because {why}; restart those \
             programs, and repeat their work. `keelfs status` names the files"
        );

        // A mount normally never gives the kernel older attributes than before. But the attributes of the delegated
        // inodes, which are all that the shadow holds, may have included lost changes. For these inodes, the mount must
        // go back to the cluster's older attributes.
        let delegated_inodes =
            borrower.delegation.as_ref().map(|delegation| delegation.shadow.held()).unwrap_or_default();
        if let Some(programs) = self.programs.get() {
            programs.note_lost(&changed_inodes, &delegated_inodes);
        }
        lost_count
    }
}

/// Tell the cluster how many changes were lost by `session`, which had the delegation. The report itself is sent in the
/// proxy's current session, and is retried after a timeout as long as the proxy exists.
async fn report(proxy: Weak<ProxyParts>, session: SessionId, changes: u32) {
    while let Some(shared) = proxy.upgrade() {
        let deadline = Instant::now() + REPORT_TIME;
        let command = Command::ReportLoss { session, changes };
        match shared.submit(None, Credentials::default(), command, Bytes::new(), deadline).await {
            Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Unknown) => {
                // If the try has failed early, wait for its deadline, so that there is one try per `REPORT_TIME`.
                tokio::time::sleep_until(deadline.into()).await
            }
            _ => return,
        }
    }
}
