//! The task that keeps a proxy's session alive, and answers the cluster's questions about orphans and open files.
//!
//! The task regularly sends the command `KeepAlive`, a *renewal*, which also reports unused orphans. For example,
//! another mount deletes a file. Within a second, this task learns the orphan's number from its node, finds that no
//! program here has it open, and sends a `KeepAlive` with that inode.
//!
//! The node sends the orphans in pages, ordered by inode number. A *pass* goes through all pages.

use super::current::SessionState;
use super::shared::ProxyParts;
use crate::client::SendTo;
use bytes::Bytes;
use keelfs_base::timing::{IDLE_RENEWAL_INTERVAL, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIME};
use keelfs_fs::{Command, Credentials, Ino, SessionId};
use keelfs_protocol::{GetOrphans, OPEN_FILES_MAX, ReportOpenFiles};
use std::sync::Weak;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The pause between two passes. A pass itself has no pauses: each orphan takes memory and disk space until it is
/// reported, and many files may be deleted in a second.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// The renewal waits for the request for orphans.
const ORPHANS_TIME: Duration = Duration::from_secs(2);

/// Orphans in use stay in the node's list, so requests that always began at the start might never reach the later
/// orphans.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Page {
    First,
    After(Ino),
}

/// Runs until the proxy is closed or dropped.
pub(crate) async fn run(proxy: Weak<ProxyParts>) {
    let mut last_renewal = Instant::now();
    let mut next_page = Page::First;
    loop {
        if next_page == Page::First {
            sleep(TICK).await;
        }
        let Some(shared) = proxy.upgrade() else { return };

        // If there is no session, the renewal below opens one. A proxy needs a session as soon as it has inodes in use,
        // or else the cluster would free a deleted file without asking it.
        let open_inodes = shared.opens.lock().len();
        let session = match shared.current.state() {
            SessionState::Closed => return,
            SessionState::Never if open_inodes == 0 => continue,
            SessionState::Never | SessionState::Ended => None,
            SessionState::Live(session) => Some(session.id),
        };

        let mut unused = Vec::new();
        if let Some(session) = session {
            (unused, next_page) = shared.unused_orphans(session, next_page, Instant::now() + ORPHANS_TIME).await;
            if unused.is_empty() && !shared.is_renewal_due(session, last_renewal.elapsed()).await {
                continue;
            }
        }

        shared.is_active.store(false, Relaxed);
        let now = Instant::now();
        let renewal = Command::KeepAlive { closed: unused };
        match shared.submit(None, Credentials::default(), renewal, Bytes::new(), now + KEEP_ALIVE_TIME).await {
            Ok(_) => {
                last_renewal = now;
                // A cluster in the middle of an upgrade may refuse to register a mount, so try that again.
                if let SessionState::Live(session) = shared.current.state() {
                    shared.current.register_mount(&session).await;
                }
            }
            Err(_) if matches!(shared.current.state(), SessionState::Closed) => return,
            Err(failure) => {
                tracing::warn!("cannot keep the session alive, trying again: {failure}");
                // An idle mount would put off the next try.
                shared.is_active.store(true, Relaxed);
                // A new pass begins with a sleep.
                next_page = Page::First;
            }
        }
    }
}

impl ProxyParts {
    /// Each renewal is a write to the disks of all nodes, so an idle mount renews seldom. That is allowed only while
    /// its session holds nothing, such as a lock or an unreported orphan. Another client may delete a file at any time,
    /// so the mount asks its node each time.
    async fn is_renewal_due(&self, session: SessionId, since_last: Duration) -> bool {
        if since_last < KEEP_ALIVE_INTERVAL {
            return false;
        }
        let is_idle_mount = self.current.mount.get().is_some() && !self.is_active.load(Relaxed);
        let wants_to_skip = is_idle_mount && since_last < IDLE_RENEWAL_INTERVAL;
        if wants_to_skip { !self.client.may_idle(session).await } else { true }
    }

    /// Returns the orphans of this page that are not in use here, and the page to get next.
    async fn unused_orphans(&self, session: SessionId, page: Page, deadline: Instant) -> (Vec<Ino>, Page) {
        let after = match page {
            Page::First => Ino(0),
            Page::After(orphan) => orphan,
        };
        let answered = self.client.ask_of(SendTo::AnyNode, |_| GetOrphans { session, after }, deadline).await;
        // A failure counts as the end of the list, so the next tick asks again.
        let (orphans, body) = answered.map(|answered| (answered.response, answered.body)).unwrap_or_default();

        // One report in each pass is enough.
        let wants_open_files = !body.is_empty();
        if wants_open_files && page == Page::First {
            self.report_open_files(session, deadline).await;
        }

        let Some(&last) = orphans.last() else { return (Vec::new(), Page::First) };
        let unused = self.opens.lock().prepare_report(orphans);
        // Wake `Proxy::nameless`.
        self.orphans_asked.notify_waiters();
        (unused, Page::After(last))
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
