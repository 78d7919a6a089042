//! Which files are open on the mounts that use this node.
//!
//! A node cannot call its mounts. But each mount asks for orphans once a second, and the response then says that a census
//! runs. The result is only a hint for users: it lacks the mounts that are slow, cut off, or of an earlier release.

use keelfs_fs::{Ino, SessionId};
use keelfs_protocol::REPORTING_MOUNTS_MAX;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const POLL_TIME: Duration = Duration::from_secs(2);

type Reports = BTreeMap<SessionId, Vec<Ino>>;

/// Until when reports are wanted, and those that have arrived.
#[derive(Default)]
pub(crate) struct OpenFilesPoll(Mutex<Option<(Instant, Reports)>>);

impl OpenFilesPoll {
    /// Collect the reports of the mounts. Calls that overlap share them.
    pub(crate) async fn take(&self) -> Reports {
        let end = Instant::now() + POLL_TIME;
        {
            let mut census = self.0.lock();
            let running = census.take().filter(|(end, _)| Instant::now() < *end);
            *census = Some((end, running.map(|(_, reports)| reports).unwrap_or_default()));
        }
        tokio::time::sleep_until(end.into()).await;
        self.0.lock().as_ref().map(|(_, reports)| reports.clone()).unwrap_or_default()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|(end, _)| Instant::now() < *end)
    }

    pub(crate) fn receive(&self, session: SessionId, files: Vec<Ino>) {
        if let Some((_, reports)) = &mut *self.0.lock()
            && reports.len() < REPORTING_MOUNTS_MAX
        {
            reports.insert(session, files);
        }
    }
}
