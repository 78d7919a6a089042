//! Tells the cluster which files were closed after a change, so that watchers know when a file is complete.
//!
//! Only a rename of the file waits for this. The first closes are reported at once, so that they keep their place
//! among the other events. If there are many, ten entries a second report all of them.

use bytes::Bytes;
use keelfs_base::limits::CLOSED_FILES_MAX;
use keelfs_fs::{Command, Credentials, Ino, Refusal};
use keelfs_proxy::{Failure, Proxy};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// The average time between two entries, and by how much they may be ahead of that.
const INTERVAL: Duration = Duration::from_millis(100);
const AHEAD_MAX: Duration = Duration::from_secs(3);
const RENAME_DELAY_MAX: Duration = Duration::from_millis(500);
const REPORT_TIME: Duration = Duration::from_secs(30);
/// How long nothing is reported after the cluster has refused the command, because it has nodes of earlier releases.
const UNSUPPORTED_TIME: Duration = Duration::from_secs(5);

pub struct Closes {
    closed: UnboundedSender<Ino>,
    shared: Arc<ReportState>,
}

#[derive(Default)]
struct ReportState {
    /// Each of them has cost an entry, which bounds their number.
    unreported: watch::Sender<Vec<Ino>>,
    /// A rename waits for a report.
    urgent: Notify,
    is_unsupported: AtomicBool,
}

impl Closes {
    pub fn start(proxy: Proxy, runtime: &tokio::runtime::Handle) -> Closes {
        let ((closed, received), shared) = (unbounded_channel(), Arc::<ReportState>::default());
        runtime.spawn(report(proxy, received, shared.clone()));
        Closes { closed, shared }
    }

    pub fn add(&self, ino: Ino) {
        self.shared.unreported.send_modify(|all| all.push(ino));
        // An error means that the process is ending.
        let _ = self.closed.send(ino);
    }

    /// Report the close of a file before its rename. Otherwise watchers would be told twice of its new name.
    pub async fn before_rename(&self, ino: Ino) {
        let mut unreported = self.shared.unreported.subscribe();
        if unreported.borrow().contains(&ino) {
            self.shared.urgent.notify_one();
            let _ = timeout(RENAME_DELAY_MAX, unreported.wait_for(|all| !all.contains(&ino))).await;
        }
    }
}

async fn report(proxy: Proxy, mut closed: UnboundedReceiver<Ino>, shared: Arc<ReportState>) {
    let mut due = Instant::now();
    while let Some(first) = closed.recv().await {
        let pause = if shared.is_unsupported.swap(false, Relaxed) { AHEAD_MAX + UNSUPPORTED_TIME } else { INTERVAL };
        due = due.max(Instant::now()) + pause;
        if due > Instant::now() + AHEAD_MAX && timeout_at(due - AHEAD_MAX, shared.urgent.notified()).await.is_ok() {
            // More renames will follow.
            due = Instant::now();
        }
        let more = std::iter::from_fn(|| closed.try_recv().ok());
        let inodes: Vec<Ino> = more.chain([first]).collect::<BTreeSet<Ino>>().into_iter().collect();
        for inodes in inodes.chunks(CLOSED_FILES_MAX).map(<[Ino]>::to_vec) {
            let (proxy, shared) = (proxy.clone(), shared.clone());
            let (command, deadline) = (Command::Closed { inodes: inodes.clone() }, Instant::now() + REPORT_TIME);
            tokio::spawn(async move {
                let reported = proxy.submit(Credentials::default(), command, Bytes::new(), deadline.into()).await;
                shared.is_unsupported.store(reported == Err(Failure::Refused(Refusal::Unsupported)), Relaxed);
                shared.unreported.send_modify(|all| all.retain(|ino| inodes.binary_search(ino).is_err()));
            });
        }
    }
}
