//! The poll of open files: a node finds out which files are open on the mounts that use it.
//!
//! A node cannot send requests to its mounts. It can only put a question into a response, and uses the response to a
//! request that each mount sends once a second anyway: the request for the list of *orphans*, the deleted files that
//! may still be open.
//!
//! 1. The node starts a *poll*, which lasts two seconds.
//! 2. During the poll, each response with the orphans also asks the mount to send `ReportOpenFiles`.
//! 3. The reports that have arrived by the end of the poll are its result.
//!
//! The result is only a hint for users: it lacks the mounts that are slow or cut off.

use keelfs_fs::{Ino, SessionId};
use keelfs_protocol::REPORTING_MOUNTS_MAX;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a poll waits for reports.
const POLL_TIME: Duration = Duration::from_secs(2);

/// The open files of each mount, by the mount's session.
type Reports = BTreeMap<SessionId, Vec<Ino>>;

/// Collects the open files of this node's mounts.
#[derive(Default)]
pub(crate) struct OpenFilesPoll {
    /// The running poll, or the last one. `None`: there has been none.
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
    /// Run a poll, and return its reports. A call during a running poll extends that poll, and shares its reports.
    pub(crate) async fn collect(&self) -> Reports {
        let end = Instant::now() + POLL_TIME;
        self.run_until(end);
        tokio::time::sleep_until(end.into()).await;
        self.latest.lock().as_ref().map(|poll| poll.reports.clone()).unwrap_or_default()
    }

    /// Extend the running poll to `end`, or start a new one.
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

    /// Add the report of one mount to the latest poll. The report is dropped if that poll has too many already.
    pub(crate) fn receive(&self, session: SessionId, files: Vec<Ino>) {
        if let Some(poll) = &mut *self.latest.lock()
            && poll.reports.len() < REPORTING_MOUNTS_MAX
        {
            poll.reports.insert(session, files);
        }
    }
}
