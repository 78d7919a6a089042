//! Keeps a proxy's session: sends signs of life, and answers the cluster's questions about orphans and open files.

use super::current::SessionState;
use super::shared::ProxyParts;
use bytes::Bytes;
use keelfs_base::timing::{KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIME, REST_RENEWAL_INTERVAL};
use keelfs_fs::{Command, Credentials, Ino, SessionId};
use keelfs_protocol::{GetOrphans, OPEN_FILES_MAX, ReportOpenFiles};
use std::sync::Weak;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How often the task checks whether the cluster asks this session about orphans. It then answers for all of them
/// without a pause: each takes memory and disk space until it is answered for, and many files may be deleted in a
/// second.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// How long the query for orphans may take. It delays the sign of life.
const ORPHANS_TIME: Duration = Duration::from_secs(2);

/// Keep the session of this proxy until the proxy is closed or dropped.
pub(crate) async fn keep(proxy: Weak<ProxyParts>) {
    let mut last_sign = Instant::now();
    // The position in the list of orphans. Orphans in use stay in the list, and must not hide the later ones.
    let mut after = Ino(0);
    loop {
        if after == Ino(0) {
            sleep(TICK).await;
        }
        let Some(shared) = proxy.upgrade() else { return };
        let open_inodes = shared.opens.lock().len();
        let session = match shared.current.state() {
            SessionState::Closed => return,
            SessionState::Never if open_inodes == 0 => continue,
            SessionState::Never | SessionState::Ended => None,
            SessionState::Live(session) => Some(session.id),
        };
        let closed = match session {
            Some(session) => shared.orphans_to_answer(session, &mut after, Instant::now() + ORPHANS_TIME).await,
            None => Vec::new(),
        };
        if let Some(session) = session
            && closed.is_empty()
            && !shared.is_renewal_due(session, last_sign.elapsed()).await
        {
            continue;
        }
        shared.is_active.store(false, Relaxed);
        // If there is no session, this opens one.
        let (now, sign) = (Instant::now(), Command::KeepAlive { closed });
        match shared.submit(None, Credentials::default(), sign, Bytes::new(), now + KEEP_ALIVE_TIME).await {
            Ok(_) => {
                last_sign = now;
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
    /// Each renewal is a write to the disks of all nodes, so a mount that holds nothing renews seldom. Its node is asked
    /// at each tick, because a deletion by another client makes the session hold an orphan.
    async fn is_renewal_due(&self, session: SessionId, since_last: Duration) -> bool {
        if since_last < KEEP_ALIVE_INTERVAL {
            return false;
        }
        let is_idle_mount = self.current.mount.get().is_some() && !self.is_active.load(Relaxed);
        !(is_idle_mount && since_last < REST_RENEWAL_INTERVAL && self.client.may_idle(session).await)
    }

    /// The next orphans that the cluster asks about and that are not in use here.
    async fn orphans_to_answer(&self, session: SessionId, after: &mut Ino, deadline: Instant) -> Vec<Ino> {
        // Without an answer, the next tick asks again.
        let answered = self.client.ask_of(None, |_| GetOrphans { session, after: *after }, deadline).await;
        let (orphans, census) = answered.map(|answered| (answered.response, answered.body)).unwrap_or_default();
        if !census.is_empty() && *after == Ino(0) {
            self.report_open_files(session, deadline).await;
        }
        *after = orphans.last().copied().unwrap_or(Ino(0));
        if orphans.is_empty() {
            return orphans;
        }
        let closed = self.opens.lock().answer(orphans);
        self.asked.notify_waiters();
        closed
    }

    async fn report_open_files(&self, session: SessionId, deadline: Instant) {
        let mut files = self.open_files.get().map(|list| list()).unwrap_or_default();
        files.truncate(OPEN_FILES_MAX);
        if !files.is_empty() {
            // The report is only a hint.
            let _ = self.client.ask(|_| ReportOpenFiles { session, files: files.clone() }, deadline).await;
        }
    }
}
