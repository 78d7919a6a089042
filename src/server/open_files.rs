//! The *poll* of open files: a node finds out which files are open on the mounts that use it.
//!
//! A node cannot send requests to its mounts. But each mount asks for its orphans once a second. During a poll, each
//! response to that request also asks the mount to send `ReportOpenFiles`.
//!
//! The result is only a hint for users: it lacks the mounts that are slow or cut off.

use keelfs_fs::{Ino, SessionId};
use keelfs_protocol::REPORTING_MOUNTS_MAX;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const POLL_TIME: Duration = Duration::from_secs(2);

type Reports = BTreeMap<SessionId, Vec<Ino>>;

#[derive(Default)]
pub(crate) struct OpenFilesPoll {
    /// The running poll, or the last one.
    latest: Mutex<Option<Poll>>,
}

struct Poll {
    end: Instant,
    reports: Reports,
}

impl Poll {
    fn is_running(&self) -> bool {
        Instant::now() < self.end
    }
}

impl OpenFilesPoll {
    /// A call during a running poll extends that poll, and shares its reports.
    pub(crate) async fn collect(&self) -> Reports {
        let end = Instant::now() + POLL_TIME;
        self.run_until(end);
        tokio::time::sleep_until(end.into()).await;
        self.latest.lock().as_ref().map(|poll| poll.reports.clone()).unwrap_or_default()
    }

    fn run_until(&self, end: Instant) {
        let mut latest = self.latest.lock();
        match &mut *latest {
            Some(poll) if poll.is_running() => poll.end = end,
            _ => *latest = Some(Poll { end, reports: Reports::new() }),
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.latest.lock().as_ref().is_some_and(Poll::is_running)
    }

    pub(crate) fn receive(&self, session: SessionId, files: Vec<Ino>) {
        if let Some(poll) = &mut *self.latest.lock()
            && poll.reports.len() < REPORTING_MOUNTS_MAX
        {
            poll.reports.insert(session, files);
        }
    }
}
