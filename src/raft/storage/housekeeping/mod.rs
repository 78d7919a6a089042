//! Housekeeping of one replica. In this folder, a snapshot is always a Raft snapshot.
//!
//! Twice a second, a *round* of the task looks at the [`disks`], and checks whether one of three steps is due:
//!
//! 1. Write a snapshot, so that a restart has fewer entries to replay ([`snapshots`]).
//! 2. Purge the entries that the snapshot covers, except for their bodies ([`purge`]).
//! 3. Reclaim the space of dead bodies ([`reclaim`]).
//!
//! While writes continue, the growth of the log makes these steps due. When writes pause, the steps run once more.
//! Otherwise the bodies that the last writes have replaced would stay until the next writes. While space is *short*,
//! which means that the disk is full or nearly full, each step is due sooner.
//!
//! A node also takes a snapshot for the sake of a witness (`replica/witnesses/coverage.rs`).

mod disks;
mod purge;
mod reclaim;
mod snapshots;
mod task;

pub use task::Housekeeping;

use crate::base::blocking::blocking;
use crate::base::pauses::until_next;
use std::time::{Duration, Instant};
use task::{INTERVAL, LastRounds, PAUSE_BYTES};

const TRIM_INTERVAL: Duration = Duration::from_secs(60);

impl Housekeeping {
    pub async fn run(self) {
        let mut last = LastRounds::new(Instant::now(), self.parts.published.applied());
        let rounds = async {
            loop {
                self.round(&mut last).await;
                until_next(INTERVAL).await;
            }
        };
        futures_util::join!(rounds, self.keep_refilling_reserve(), return_memory());
    }

    fn record_growth(&self, last: &mut LastRounds) {
        if self.parts.log.bytes_since(last.grown_to) >= PAUSE_BYTES {
            last.grown_at = Instant::now();
            last.grown_to = self.parts.published.applied().0;
        }
    }

    async fn round(&self, last: &mut LastRounds) {
        self.measure_disk(last);
        self.record_growth(last);
        self.parts.disks.set_witnesses(self.parts.witnesses());
        self.record_lags();
        self.transfer_if_full().await;
        self.parts.views.end_idle();

        let metrics = self.parts.metrics.now();
        let snapshot_index = metrics.snapshot.map_or(0, |id| id.index);
        let purged = metrics.purged.map_or(0, |id| id.index);
        let needs_snapshot =
            self.snapshot_is_due(snapshot_index, last) || self.leads_with_stale_snapshot(snapshot_index, last);
        if needs_snapshot {
            last.snapshot_at = Instant::now();
            // openraft ignores this while it builds a snapshot. An error means that it has stopped.
            let _ = self.raft.trigger().snapshot().await;
        }

        let upto = self.purge_point(snapshot_index, last.is_space_short);
        if upto > purged {
            let _ = self.raft.trigger().purge_log(upto).await;
        }

        if purged > last.purged || self.reclaim_is_due(last) {
            last.purged = purged;
            self.reclaim(last).await;
        }
    }
}

/// Return freed memory to the system from time to time. glibc does that by itself only at the top of a heap, but after
/// a burst of requests, most of the freed memory is further down.
async fn return_memory() {
    loop {
        tokio::time::sleep(TRIM_INTERVAL).await;
        let trimmed = blocking(|| {
            #[cfg(target_env = "gnu")]
            // SAFETY: the call has no preconditions.
            unsafe {
                libc::malloc_trim(0);
            }
            Ok(())
        });
        let _ = trimmed.await;
    }
}
