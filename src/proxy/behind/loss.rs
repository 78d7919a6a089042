//! What a client does when the changes that it has queued can no longer reach the cluster.
//!
//! For example, a mount is cut off for so long that its session ends, with 20 changes still queued. Their system calls
//! have succeeded long ago, but the changes are now *lost*. The client *gives up* the queue and the shadow. Then it
//! reports the loss to the cluster in a new session.
//!
//! * The queue is never sent again in a new session. The delegation has ended with the old session, so other clients
//!   may already have read the files without these changes.
//! * A program must not build on changes that nobody else will see. So the affected [programs](super::Programs) are
//!   fenced: their changes and syncs fail.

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

const REPORT_TIME: Duration = Duration::from_secs(10);

/// What is known about whether a caller is fenced.
#[derive(Clone, Copy)]
pub(super) enum FenceCheck {
    /// The command is allowed even for a fenced program.
    Exempt,
    /// The caller was not fenced when [`Borrower::lost_changes`] had this value.
    Passed { total_lost: usize },
}

impl FenceCheck {
    /// Whether there was a loss since the check, which must then be repeated.
    pub(super) fn is_outdated(self, borrower: &Borrower) -> bool {
        matches!(self, FenceCheck::Passed { total_lost } if total_lost != borrower.lost_changes)
    }
}

impl WriteBehindClient {
    pub(super) async fn check_not_fenced(&self) -> Result<FenceCheck, Failure> {
        let total_lost = self.borrower.lock().lost_changes;
        let has_lost = match (self.programs.get(), caller::thread()) {
            (Some(programs), Some(thread)) => programs.has_lost(thread).await,
            // A command without a calling thread writes the pages of a mapped file back. Changes of mapped files are
            // never queued.
            (Some(_), None) => false,
            (None, _) => total_lost > 0,
        };
        if has_lost {
            return Err(Failure::Stopped("queued changes are lost".into()));
        }
        Ok(FenceCheck::Passed { total_lost })
    }

    /// `why` is for the error message.
    pub(super) fn give_up(&self, borrower: &mut Borrower, why: &str) {
        let lost_count = self.record_loss(borrower, why);

        let unsent_touches = borrower.discard_queue_and_delegation();
        if let Some(cache) = self.shared.cache.get() {
            // For the changes in flight, the sender does this.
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

    /// Returns the number of lost changes.
    fn record_loss(&self, borrower: &mut Borrower, why: &str) -> usize {
        let changed_inodes = borrower.queue.changed_inodes();
        // A queue with only locks and closes counts as no loss.
        if changed_inodes.is_empty() || bugs::is_enabled(Bug::LossIgnored) {
            return 0;
        }
        let lost_count = borrower.queue.changes;
        borrower.lost_changes += lost_count;
        tracing::error!(
            "up to {lost_count} changes are lost, the last ones that programs have made, because {why}; restart those \
             programs, and repeat their work. `keelfs status` names the files"
        );

        // A mount normally never gives the kernel older attributes than before. But the attributes from the shadow may
        // have included lost changes.
        let delegated_inodes =
            borrower.delegation.as_ref().map(|delegation| delegation.shadow.held()).unwrap_or_default();
        if let Some(programs) = self.programs.get() {
            programs.note_lost(&changed_inodes, &delegated_inodes);
        }
        lost_count
    }
}

/// `session` had the delegation. The report itself is sent in the proxy's current session.
async fn report(proxy: Weak<ProxyParts>, session: SessionId, changes: u32) {
    while let Some(shared) = proxy.upgrade() {
        let deadline = Instant::now() + REPORT_TIME;
        let command = Command::ReportLoss { session, changes };
        match shared.submit(None, Credentials::default(), command, Bytes::new(), deadline).await {
            Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Unknown) => {
                // One try per `REPORT_TIME`, even if it has failed early.
                tokio::time::sleep_until(deadline.into()).await
            }
            _ => return,
        }
    }
}
