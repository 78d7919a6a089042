//! What a client does when the cluster takes no more of its queue.
//!
//! The queue is never sent again in a new session: other clients may have read the files meanwhile, and reads leave no
//! trace. The client continues, but a program must not build on changes that nobody else will see. Only the front end
//! can tell its programs apart.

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
    /// Fails if the caller may have lost changes. Returns the number of lost changes for which that was judged.
    pub(super) async fn admit_caller(&self) -> Result<usize, Failure> {
        let lost = self.holder.lock().lost;
        let has_lost = match (self.programs.get(), caller::thread()) {
            (Some(programs), Some(thread)) => programs.has_lost(thread).await,
            // Mapped pages, which are never queued.
            (Some(_), None) => false,
            (None, _) => lost > 0,
        };
        if has_lost { Err(Failure::Stopped("queued changes are lost".into())) } else { Ok(lost) }
    }

    /// Drop the queue and the delegation.
    pub(super) fn give_up(&self, holder: &mut Holder, why: &str) {
        let changed = holder.queue.changed_inodes();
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

/// Tell the cluster what this session had queued, as long as the proxy exists.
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
