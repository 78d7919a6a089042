//! Tells the cluster which files were closed after a change, so that watchers know when a file is complete.
//!
//! Each report is an entry in the log, so their rate is limited. The first closes after a quiet time are reported at
//! once, so that they keep their order among the other events. If there are many, as during `cp -r`, they are
//! collected. A `close` does not wait for its report.

use bytes::Bytes;
use keelfs_base::limits::CLOSED_FILES_MAX;
use keelfs_fs::{Command, Credentials, Ino};
use keelfs_proxy::Proxy;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// The average time between two reports.
const INTERVAL: Duration = Duration::from_millis(100);
/// This permits a burst of 30 reports after a quiet time.
const AHEAD_MAX: Duration = Duration::from_secs(3);
/// How long a rename waits for the report of its file.
const RENAME_DELAY_MAX: Duration = Duration::from_millis(500);
const REPORT_TIME: Duration = Duration::from_secs(30);

pub struct Closes {
    closed: UnboundedSender<Ino>,
    shared: Arc<ReportState>,
}

#[derive(Default)]
struct ReportState {
    /// The list needs no limit: it grows no faster than the cluster accepts changes.
    unreported: watch::Sender<Vec<Ino>>,
    /// Notified when a rename waits for a report.
    urgent: Notify,
}

impl Closes {
    pub fn start(proxy: Proxy, runtime: &tokio::runtime::Handle) -> Closes {
        let (closed, received) = unbounded_channel();
        let shared = Arc::<ReportState>::default();
        runtime.spawn(report(proxy, received, shared.clone()));
        Closes { closed, shared }
    }

    pub fn add(&self, ino: Ino) {
        self.shared.unreported.send_modify(|all| all.push(ino));
        // An error means that the process is ending.
        let _ = self.closed.send(ino);
    }

    /// Wait a short time until the file's close is reported. If the report came after the rename, watchers would get
    /// both under the new name, and might process the file twice.
    pub async fn before_rename(&self, ino: Ino) {
        let mut unreported = self.shared.unreported.subscribe();
        if unreported.borrow().contains(&ino) {
            self.shared.urgent.notify_one();
            let _ = timeout(RENAME_DELAY_MAX, unreported.wait_for(|all| !all.contains(&ino))).await;
        }
    }
}

async fn report(proxy: Proxy, mut closed: UnboundedReceiver<Ino>, shared: Arc<ReportState>) {
    let mut limit = RateLimit { slot: Instant::now() };
    while let Some(first) = closed.recv().await {
        limit.advance_slot();
        limit.wait_for_slot(&shared.urgent).await;

        let more = std::iter::from_fn(|| closed.try_recv().ok());
        let distinct: BTreeSet<Ino> = more.chain([first]).collect();
        let sorted = Vec::from_iter(distinct);
        for batch in sorted.chunks(CLOSED_FILES_MAX) {
            let deadline = Instant::now() + REPORT_TIME;
            tokio::spawn(report_batch(proxy.clone(), batch.to_vec(), deadline, shared.clone()));
        }
    }
}

/// Each report gets a slot, and may be sent up to [`AHEAD_MAX`] before it.
struct RateLimit {
    /// When the latest report would be sent if reports were [`INTERVAL`] apart.
    slot: Instant,
}

impl RateLimit {
    fn advance_slot(&mut self) {
        self.slot = self.slot.max(Instant::now()) + INTERVAL;
    }

    async fn wait_for_slot(&mut self, urgent: &Notify) {
        let is_near = self.slot <= Instant::now() + AHEAD_MAX;
        if is_near {
            return;
        }
        let is_urgent = timeout_at(self.slot - AHEAD_MAX, urgent.notified()).await.is_ok();
        if is_urgent {
            // A program that renames its files probably does so again, so permit a new burst.
            self.slot = Instant::now();
        }
    }
}

/// `inodes` must be sorted.
async fn report_batch(proxy: Proxy, inodes: Vec<Ino>, deadline: Instant, shared: Arc<ReportState>) {
    let command = Command::Closed { inodes: inodes.clone() };
    let _ = proxy.submit(Credentials::default(), command, Bytes::new(), deadline.into()).await;
    shared.unreported.send_modify(|all| all.retain(|ino| inodes.binary_search(ino).is_err()));
}
