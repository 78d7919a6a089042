//! What a client does when the cluster accepts no more of its queue.
//!
//! For example, a mount is cut off for so long that its session ends, with 20 changes still queued. Their system calls
//! have succeeded long ago, but the changes are now *lost*. The client drops the queue and the shadow, and reports the
//! loss to the cluster in a new session.
//!
//! * The queue is never sent again in a new session. Other clients may have read the files meanwhile, and reads leave
//!   no trace.
//! * The client continues, but a program must not build on changes that nobody else will see. So the changes and syncs
//!   of the affected programs fail. Only the front end can tell its [programs](super::Programs) apart.

use super::calls::WriteBehindClient;
use super::holder::Holder;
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

impl WriteBehindClient {
    /// Fail if the caller may have lost changes. Otherwise, return [`Holder::lost`] as of this check. If that number
    /// rises, the caller must be checked again.
    pub(super) async fn check_caller(&self) -> Result<usize, Failure> {
        let lost = self.holder.lock().lost;
        let has_lost = match (self.programs.get(), caller::thread()) {
            (Some(programs), Some(thread)) => programs.has_lost(thread).await,
            // Without a thread, the command writes mapped pages back. Changes of mapped files are never queued.
            (Some(_), None) => false,
            // All callers count as one program.
            (None, _) => lost > 0,
        };
        if has_lost { Err(Failure::Stopped("queued changes are lost".into())) } else { Ok(lost) }
    }

    /// Drop the queue and the delegation, and report what is lost. `why` is the cause, for the error message.
    pub(super) fn give_up(&self, holder: &mut Holder, why: &str) {
        let changed = holder.queue.changed_inodes();
        // A queue with only locks and closes has changed no inode, and counts as no loss.
        let is_loss = !changed.is_empty() && !bugs::is_enabled(Bug::LossIgnored);
        let changes = if is_loss { holder.queue.changes } else { 0 };
        if is_loss {
            holder.lost += changes;
            tracing::error!(
                "up to {changes} changes are lost, the last ones that programs have made, because {why}; restart those \
                 programs, and repeat their work. `keelfs status` names the files"
            );
            let borrowed = holder.delegation.as_ref().map(|delegation| delegation.shadow.held()).unwrap_or_default();
            if let Some(programs) = self.programs.get() {
                programs.note_lost(&changed, &borrowed);
            }
        }

        let touched = holder.clear();
        if let Some(cache) = self.shared.cache.get() {
            cache.end_queued(touched);
            cache.report_borrowed(None);
        }
        if !holder.is_closing {
            let session = self.shared.client.holder_session();
            tokio::spawn(report(Arc::downgrade(&self.shared), session, changes as u32));
        }
    }
}

/// Tell the cluster how many changes this session has lost. This is retried as long as the proxy exists.
async fn report(proxy: Weak<ProxyParts>, session: SessionId, changes: u32) {
    while let Some(shared) = proxy.upgrade() {
        let deadline = Instant::now() + REPORT_TIME;
        let command = Command::ReportLoss { session, changes };
        match shared.submit(None, Credentials::default(), command, Bytes::new(), deadline).await {
            Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Unknown) => {
                tokio::time::sleep_until(deadline.into()).await
            }
            _ => return,
        }
    }
}
