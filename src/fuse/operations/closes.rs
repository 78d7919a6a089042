//! Tells the cluster which files were closed after a change, so that watchers know when a file is complete.
//!
//! No program waits for this. The first closes are reported at once, so that they keep their place among the other
//! events. If there are many, ten entries a second report all of them.

use bytes::Bytes;
use keelfs_base::limits::CLOSED_FILES_MAX;
use keelfs_fs::{Command, Credentials, Ino, Refusal};
use keelfs_volume::{Failure, Volume};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, sleep_until};

/// The average time between two entries, and by how much they may be ahead of that.
const INTERVAL: Duration = Duration::from_millis(100);
const AHEAD_MAX: Duration = Duration::from_secs(3);
const REPORT_TIME: Duration = Duration::from_secs(30);
/// How long nothing is reported after the cluster has refused the command, because it has nodes of earlier releases.
const UNSUPPORTED_TIME: Duration = Duration::from_secs(5);

/// Start the task that reports the inodes sent to it. Each of them has cost an entry, which bounds their number.
pub fn start(volume: Volume, runtime: &tokio::runtime::Handle) -> UnboundedSender<Ino> {
    let (sender, closed) = unbounded_channel();
    runtime.spawn(report(volume, closed));
    sender
}

async fn report(volume: Volume, mut closed: UnboundedReceiver<Ino>) {
    let (mut due, is_unsupported) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    while let Some(first) = closed.recv().await {
        if is_unsupported.swap(false, Relaxed) {
            sleep(UNSUPPORTED_TIME).await;
        }
        due = due.max(Instant::now()) + INTERVAL;
        if due > Instant::now() + AHEAD_MAX {
            sleep_until(due - AHEAD_MAX).await;
        }
        let more = std::iter::from_fn(|| closed.try_recv().ok());
        let inodes: Vec<Ino> = more.chain([first]).collect::<BTreeSet<Ino>>().into_iter().collect();
        for inodes in inodes.chunks(CLOSED_FILES_MAX) {
            let (volume, is_unsupported) = (volume.clone(), is_unsupported.clone());
            let (command, deadline) = (Command::Closed { inodes: inodes.to_vec() }, Instant::now() + REPORT_TIME);
            tokio::spawn(async move {
                let reported = volume.submit(Credentials::default(), command, Bytes::new(), deadline.into()).await;
                is_unsupported.store(reported == Err(Failure::Refused(Refusal::Unsupported)), Relaxed);
            });
        }
    }
}
