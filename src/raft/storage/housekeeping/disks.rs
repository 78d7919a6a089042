//! Keeps a node working when its disk fills up.

use super::task::{Housekeeping, INTERVAL, LastRounds};
use crate::base::blocking::{blocking, io_error};
use crate::base::pauses::until_next;
use crate::members::disks::{Decision, SILENT_AFTER, TransferAttempt};
use crate::members::progress;
use crate::members::voters::Voters;
use crate::parts::Parts;
use std::time::{Duration, Instant};

/// How often the reserve is checked while entries arrive. An idle node checks it every [`INTERVAL`].
const RESERVE_INTERVAL: Duration = Duration::from_millis(50);

impl Housekeeping {
    /// Log when the disk has become full or has space again.
    pub(super) fn measure_disk(&self, last: &mut LastRounds) {
        let is_full = self.parts.disks.is_full();
        let is_witness = self.parts.retention.horizon(&self.parts.published.state()).is_some();
        match (last.is_full, is_full) {
            (false, true) if is_witness => {
                tracing::error!("storage full: this witness accepts no more data; see `keelfs status`")
            }
            (false, true) => tracing::error!(
                "storage full: this node accepts no more data; delete files, or free space on the file system of its data \
                 directory"
            ),
            (true, false) => tracing::info!("there is space on the disk again"),
            _ => {}
        }
        last.is_full = is_full;
        last.is_space_short = self.parts.disks.is_nearly_full();
    }

    /// Record for the status how many bytes each member has to catch up, and what is committed by now. Only a leader
    /// knows that.
    pub(super) fn record_lags(&self) {
        let Parts { own, log, disks, published, catching_up, recent_commits, .. } = &*self.parts;
        let metrics = self.parts.metrics.now();
        let mut lags = progress::lacking_bytes(&metrics, log, published.applied());
        // Leave out the members that are full, or have not reported their space lately: they are not catching up.
        lags.retain(|node, _| disks.has_space(*node));
        catching_up.record_lags(*own, &lags);
        if metrics.state.is_leader() {
            recent_commits.record(published.applied(), Instant::now());
        } else {
            recent_commits.forget();
        }
    }

    pub(super) async fn transfer_if_full(&self) {
        let Parts { disks, leases, .. } = &*self.parts;
        let metrics = self.parts.metrics.now();
        if !metrics.state.is_leader() {
            disks.forget_leadership();
            return;
        }

        let voters = Voters::of(&metrics.membership_config);
        let bytes_in_flight = 0;
        let is_requested_here = disks.decide(&voters, bytes_in_flight) == Decision::Transfer
            && disks.request_transfer() == TransferAttempt::Running;
        // A proposal may have requested a transfer too. Its check also counts the bytes of the proposals in flight, and
        // so may find the disk full although this round does not.
        let must_transfer = is_requested_here || disks.is_transferring();
        if must_transfer && let Some(successor) = self.parts.successor(SILENT_AFTER, |node| disks.has_space(node)) {
            tracing::warn!("the disk of this leader is full: transferring leadership to node {successor}");
            leases.end_promises().await;
            let _ = self.raft.trigger().transfer_leader(successor).await;
        }
    }

    /// This runs beside the rounds, because a round that reclaims space takes long, and the disk may become full
    /// meanwhile.
    ///
    /// The check opens no file, and runs on this thread. If the frequent checks used tokio's pool for blocking work, a
    /// thread of the pool would never be idle long enough to end.
    pub(super) async fn keep_refilling_reserve(&self) {
        let mut appended = self.parts.appended.subscribe();
        loop {
            if self.parts.log.is_reserve_incomplete() {
                let log = self.parts.log.clone();
                if let Err(e) = blocking(move || log.replenish().map_err(io_error)).await {
                    tracing::error!("cannot fill the reserve of disk space: {e}");
                }
            }
            // The sleep keeps a busy node from checking after each entry.
            tokio::select! {
                _ = appended.changed() => {}
                () = until_next(INTERVAL) => {}
            }
            tokio::time::sleep(RESERVE_INTERVAL).await;
        }
    }
}
