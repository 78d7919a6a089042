//! Takes over the losses of the *earlier mounts* at this mount's path, from their
//! [markers](crate::fencing::queue_marker).

use super::records::Losses;
use crate::fencing::loss_record::Writers;
use crate::fencing::queue_marker::{ForeignMarker, QueueMarker};
use crate::fencing::refused::RefusedProcesses;
use crate::kernel_cache::inodes::KernelInodes;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_proxy::ClusterClient;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const EARLIER_POLL: Duration = Duration::from_millis(10);

impl Losses {
    /// `None`: no loss is possible, because the mount does not write behind, and no earlier mount has left a marker.
    pub fn new(
        nodes: &ClusterClient,
        path: &Path,
        writes_behind: bool,
        inodes: Arc<KernelInodes>,
        refused: Arc<RefusedProcesses>,
    ) -> Option<Arc<Losses>> {
        let mut earlier = ForeignMarker::all(path);
        // Ignore the mounts of other clusters, unless this cluster was recovered from theirs.
        earlier.retain(|marker| marker.cluster().is_some_and(|cluster| nodes.continues(cluster)));
        if earlier.is_empty() && !writes_behind {
            return None;
        }
        let losses = Losses {
            record: Mutex::default(),
            marker: QueueMarker::create(nodes.cluster().as_u128(), path),
            earlier: Mutex::new(earlier),
            programs: Mutex::default(),
            queued: Mutex::default(),
            inodes,
            refused,
            warnings: Repeated::default(),
        };
        losses.import_earlier_markers();
        Some(Arc::new(losses))
    }

    /// Returns the writers of each earlier mount that still runs.
    pub(super) fn import_earlier_markers(&self) -> Vec<Writers> {
        let mut still_queued = Vec::new();
        self.earlier.lock().retain(|marker| {
            // Test the lock before reading: if the mount has ended, the text is then its final one.
            let is_running = marker.is_locked();
            let mut record = self.record.lock();
            let writers = marker.read().map(|text| record.import_losses(&text)).unwrap_or_default();
            if is_running {
                still_queued.push(writers);
            } else {
                // This mount's marker must have the loss before the old marker is removed.
                record.add_loss_if_killed(writers);
                self.marker.write(&*record);
                marker.remove();
            }
            is_running
        });
        still_queued
    }

    /// Wait until no earlier mount has changes of this thread's program in its queue. A sync must not report success
    /// while those changes can still be lost.
    pub(super) async fn wait_for_earlier_mounts(&self, thread: u32) {
        if self.earlier.lock().is_empty() {
            return;
        }
        let program = self.program_of(thread).await;
        let includes_program = |writers: &Writers| program.sids().any(|sid| writers.includes(sid));
        loop {
            let still_queued = self.import_earlier_markers();
            if !still_queued.iter().any(includes_program) {
                return;
            }
            tokio::time::sleep(EARLIER_POLL).await;
        }
    }
}
