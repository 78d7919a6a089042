//! The task that keeps a proxy's session alive, and answers the cluster's questions about orphans and open files.
//!
//! The cluster ends a session that stays silent. So this task regularly sends the command `KeepAlive`, a *renewal*. The
//! same command reports unused orphans. For example, another mount deletes a file. Within a second, this task learns
//! the orphan's number from its node (`GetOrphans`), finds that no program here has it open, and sends a `KeepAlive`
//! with that inode. When all sessions have done so, the cluster frees the file.

use super::current::SessionState;
use super::shared::ProxyParts;
use bytes::Bytes;
use keelfs_base::timing::{IDLE_RENEWAL_INTERVAL, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIME};
use keelfs_fs::{Command, Credentials, Ino, SessionId};
use keelfs_protocol::{GetOrphans, OPEN_FILES_MAX, ReportOpenFiles};
use std::sync::Weak;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How often the task asks its node for orphans. If there are some, it goes through all of them without a pause: each
/// orphan takes memory and disk space until it is reported, and many files may be deleted in a second.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// How long the request for orphans may take. The renewal waits for that request.
const ORPHANS_TIME: Duration = Duration::from_secs(2);

/// Keep the session of this proxy until the proxy is closed or dropped.
pub(crate) async fn keep(proxy: Weak<ProxyParts>) {
    let mut last_renewal = Instant::now();
    // The last orphan that this pass through the list has seen; 0 between two passes. Orphans in use stay in the list,
    // so a request that always began at the start might never reach the later ones.
    let mut after = Ino(0);
    loop {
        if after == Ino(0) {
            sleep(TICK).await;
        }
        let Some(shared) = proxy.upgrade() else { return };

        // Without a session, the renewal below opens one. A proxy that has never had one needs it only for open inodes.
        let open_inodes = shared.opens.lock().len();
        let session = match shared.current.state() {
            SessionState::Closed => return,
            SessionState::Never if open_inodes == 0 => continue,
            SessionState::Never | SessionState::Ended => None,
            SessionState::Live(session) => Some(session.id),
        };
        let mut closed = Vec::new();
        if let Some(session) = session {
            closed = shared.unused_orphans(session, &mut after, Instant::now() + ORPHANS_TIME).await;
            if closed.is_empty() && !shared.is_renewal_due(session, last_renewal.elapsed()).await {
                continue;
            }
        }

        shared.is_active.store(false, Relaxed);
        let now = Instant::now();
        let renewal = Command::KeepAlive { closed };
        match shared.submit(None, Credentials::default(), renewal, Bytes::new(), now + KEEP_ALIVE_TIME).await {
            Ok(_) => {
                last_renewal = now;
                if let SessionState::Live(session) = shared.current.state() {
                    shared.current.register_mount(&session).await;
                }
            }
            Err(_) if matches!(shared.current.state(), SessionState::Closed) => return,
            Err(failure) => {
                tracing::warn!("cannot keep the session alive, trying again: {failure}");
                shared.is_active.store(true, Relaxed);
                after = Ino(0);
            }
        }
    }
}

impl ProxyParts {
    /// Whether the session must be renewed now.
    ///
    /// Each renewal is a write to the disks of all nodes, so an idle mount whose session holds nothing renews seldom.
    /// The mount asks its node about that at each tick, because a deletion by another client makes the session hold an
    /// orphan.
    async fn is_renewal_due(&self, session: SessionId, since_last: Duration) -> bool {
        if since_last < KEEP_ALIVE_INTERVAL {
            return false;
        }
        let is_idle_mount = self.current.mount.get().is_some() && !self.is_active.load(Relaxed);
        if !is_idle_mount || since_last >= IDLE_RENEWAL_INTERVAL {
            return true;
        }
        !self.client.may_idle(session).await
    }

    /// Get the next orphans above `after` from the node, and return those that are not in use here. `after` moves to
    /// the last orphan of the response, or back to 0 at the end of the list.
    async fn unused_orphans(&self, session: SessionId, after: &mut Ino, deadline: Instant) -> Vec<Ino> {
        let answered = self.client.ask_of(None, |_| GetOrphans { session, after: *after }, deadline).await;
        // A failure counts as the end of the list, so the next tick asks again.
        let (orphans, body) = answered.map(|answered| (answered.response, answered.body)).unwrap_or_default();

        // A body means that the node polls the open files. One report in each pass is enough.
        if !body.is_empty() && *after == Ino(0) {
            self.report_open_files(session, deadline).await;
        }

        *after = orphans.last().copied().unwrap_or(Ino(0));
        if orphans.is_empty() {
            return orphans;
        }
        let unused = self.opens.lock().answer(orphans);
        self.orphans_asked.notify_waiters();
        unused
    }

    async fn report_open_files(&self, session: SessionId, deadline: Instant) {
        let mut files = self.open_files.get().map(|list| list()).unwrap_or_default();
        files.truncate(OPEN_FILES_MAX);
        if !files.is_empty() {
            // The report is only a hint for users, so a failure does not matter.
            let _ = self.client.ask(|_| ReportOpenFiles { session, files: files.clone() }, deadline).await;
        }
    }
}
