//! [Defragments](super) files, one range at a time.
//!
//! A rewrite takes space before it frees any. So as the disks fill, first only urgent rewrites run, and then no windows
//! are rewritten at all.

use super::pace::{Pace, URGENT_GAIN_PERCENT};
use super::task::{IDLE_TIME, Rewriter};
use crate::base::blocking::{compute, io_error};
use crate::repair::bodies::repair_body;
use bytes::Bytes;
use keelfs_fs::{Command, CopiedExtent, Request, Rewrite};
use keelfs_log::{Log, StorageError};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use tokio::time::sleep;

/// With less than this free, only urgent rewrites run. A rewrite takes its space at once, but the log frees the small
/// bodies that it replaces only some segments later.
const NON_URGENT_BYTES_MIN: u64 = 512 << 20;
/// With less than this free, the leader only evacuates bodies.
const WINDOWS_BYTES_MIN: u64 = 128 << 20;

impl Rewriter<'_> {
    /// Rewrite the fragmented windows that the tracker has found, until the time `end`.
    pub(super) async fn rewrite_windows(&mut self, end: Instant) -> io::Result<()> {
        // Each rewrite is one more body that a member must receive to catch up, and that the disks must store.
        let allows_non_urgent =
            self.replica.catching_up().is_empty() && self.replica.parts.disks.least_free() >= NON_URGENT_BYTES_MIN;
        let gain_min = if allows_non_urgent { 0 } else { URGENT_GAIN_PERCENT };
        for window in self.tracker.due(gain_min) {
            // Even if one disk is short of space, rewrites go on while the disks of a majority have enough room.
            let is_too_full = !self.has_space && self.replica.writable_bytes() < WINDOWS_BYTES_MIN;
            if is_too_full || Instant::now() >= end {
                break;
            }
            // The window may have changed since the scan.
            let examined = compute(|| self.with_policy(|policy, tracker| tracker.examine(policy, window)));
            let Some(fragmented) = examined else { continue };
            let pace = Pace { is_urgent: fragmented.gain_percent >= URGENT_GAIN_PERCENT, is_busy: fragmented.is_busy };
            for rewrite in fragmented.rewrites {
                self.rewrite(rewrite, pace).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn rewrite(&mut self, rewrite: Rewrite, pace: Pace) -> io::Result<()> {
        let replica = self.replica;
        let began = Instant::now();
        let Some(body) = self.read_or_repair(&rewrite).await else { return Ok(()) };
        let bytes = body.len() as u64;
        // Snapshots of the tree keep the extents that this rewrite replaces.
        let snapshot_memory = replica.state().charge_of(&rewrite);
        let outcome = replica.propose(Request::sessionless(Command::Rewrite(rewrite)), body).await.map_err(io_error)?;
        outcome.map_err(io_error)?;
        replica.rewritten_bytes.fetch_add(bytes, Relaxed);
        self.spare_memory = self.spare_memory.saturating_sub(snapshot_memory);

        let factor = self.pause_factor(bytes, pace);
        if factor > 0 {
            // A rewrite may have stalled for any length of time. So only a limited time counts for the pause.
            let counted_time = began.elapsed().min(IDLE_TIME);
            sleep(factor * counted_time).await;
        }
        Ok(())
    }

    /// `None`: a body is damaged, or was freed meanwhile. This function has then tried to repair the body, and a later
    /// round tries the rewrite again.
    async fn read_or_repair(&mut self, rewrite: &Rewrite) -> Option<Bytes> {
        let replica = self.replica;
        let log = &replica.parts.log;
        let (extent, damage) = match compute(|| read(log, &rewrite.extents)) {
            Ok(body) => return Some(body),
            Err(failed) => failed,
        };
        repair_body(&replica.parts, &replica.repairing, extent.index, &damage.to_string()).await;
        // If a file needs the body and the repair has not helped, later rewrites leave the body out.
        if replica.state().refers_to(extent.index) && compute(|| read(log, &[extent])).is_err() {
            self.unreadable.insert(extent.index);
        }
        None
    }
}

/// The error names the extent that has failed.
fn read(log: &Log, extents: &[CopiedExtent]) -> Result<Bytes, (CopiedExtent, StorageError)> {
    let mut parts = Vec::new();
    for extent in extents {
        let part = log.read_body(extent.index.0, extent.offset, extent.length).map_err(|error| (*extent, error))?;
        parts.push(part);
    }
    Ok(parts.concat().into())
}
