//! One pass of the scrub: it verifies the stored entries, looks for missing bodies, and verifies the Raft snapshot.

use super::findings::{add_finding, files_of, is_list_full, is_needed, verify_snapshot};
use super::handle::{ScrubHandle, UNREPAIRED_MAX, UnrepairedEntry};
use crate::base::blocking::blocking;
use crate::parts::Parts;
use crate::repair::bodies::{ALL_COMMITTED, missing};
use crate::repair::dead_bodies;
use crate::repair::scrub_progress::ScrubProgress;
use crate::storage::machine::Raft;
use keelfs_fs::LogIndex;
use keelfs_log::{Log, ReadAhead, StorageError};
use keelfs_protocol::{Finding, ScrubStatus};
use std::io;
use std::time::{Duration, Instant, UNIX_EPOCH};

const SAVE_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Entries are verified in batches of about this size, because a change of threads costs more than a small entry does.
const BATCH_ENTRIES: usize = 256;
const BATCH_BYTES: u64 = 1 << 20;

pub(super) struct Pass<'s> {
    pub(super) raft: &'s Raft,
    pub(super) parts: &'s Parts,
    pub(super) shared: &'s ScrubHandle,
    pub(super) kind: PassKind,
}

#[derive(Clone, Copy)]
pub(super) enum PassKind {
    Daily { bytes_per_second: u64 },
    Requested { repair: bool },
}

impl PassKind {
    fn repairs(self) -> bool {
        match self {
            PassKind::Daily { .. } => true,
            PassKind::Requested { repair } => repair,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DamageOutcome {
    Repaired,
    Unrepaired,
    /// Nothing needs the entry or body any more, so it is not reported.
    Unneeded,
}

/// The result of verifying some entries in a row.
#[derive(Default)]
struct Batch {
    /// The number and the size of the intact entries.
    records: u64,
    bytes: u64,
    /// The last entry that was read, if the batch has ended early: at its size, or at `damage`.
    stopped_after: Option<u64>,
    damage: Option<StorageError>,
}

impl Batch {
    /// This blocks.
    fn verify(log: &Log, indexes: &[u64], bytes_max: u64, ahead: &mut ReadAhead) -> Batch {
        let mut batch = Batch::default();
        for &index in indexes {
            match log.verify_with_read_ahead(index, ahead) {
                Ok(bytes) => {
                    batch.records += 1;
                    batch.bytes += bytes;
                }
                Err(damage) => batch.damage = Some(damage),
            }
            if batch.damage.is_some() || batch.bytes >= bytes_max {
                batch.stopped_after = Some(index);
                break;
            }
        }
        batch
    }
}

impl Pass<'_> {
    pub(super) async fn run(&self, from: ScrubProgress) {
        self.reset_status(from);
        let records_checked = self.check_records(from.next.unwrap_or(0)).await;
        let bodies_checked = self.check_missing_bodies().await;
        self.check_snapshot().await;
        self.shared.forget_repaired(self.parts).await;

        let ended_seconds = match records_checked.and(bodies_checked) {
            Ok(()) => UNIX_EPOCH.elapsed().ok().map(|time| time.as_secs()),
            Err(e) => {
                self.report_failure(&e);
                // The time of the last complete pass stays.
                self.shared.progress.lock().ended_seconds
            }
        };
        self.save_progress(ScrubProgress { ended_seconds, ..ScrubProgress::default() }).await;
        let mut status = self.shared.status.lock();
        status.running = false;
        status.passes += 1;
        if status.damaged > 0 {
            tracing::warn!("the scrub found {} damaged parts and repaired {} of them", status.damaged, status.mended);
        }
    }

    /// A check has panicked. That is a finding, because what was not read must not count as intact.
    fn report_failure(&self, error: &io::Error) {
        let what = format!("the scrub has not verified everything, because of a bug in keelfs: {error}");
        tracing::error!("{what}");
        add_finding(&mut self.shared.status.lock(), Finding { what, files: Vec::new(), mended: false });
    }

    fn reset_status(&self, from: ScrubProgress) {
        let mut status = self.shared.status.lock();
        self.shared.unrepaired.lock().clear();
        *status = ScrubStatus {
            running: true,
            passes: status.passes,
            demand_done: status.demand_done,
            // A pass that continues after a restart has lost its findings, but has saved how many were unrepaired.
            damaged: from.unrepaired,
            ..ScrubStatus::default()
        };
    }

    async fn save_progress(&self, progress: ScrubProgress) {
        *self.shared.progress.lock() = progress;
        progress.save(&self.parts.log).await;
    }

    fn progress_at(&self, index: u64) -> ScrubProgress {
        let status = self.shared.status.lock();
        ScrubProgress { next: Some(index), unrepaired: status.damaged - status.mended, ..*self.shared.progress.lock() }
    }

    /// Verify the stored entries and bodies from the index `first` on. Damage is a finding, and no error.
    async fn check_records(&self, first: u64) -> io::Result<()> {
        let log = &self.parts.log;
        // The end is fixed now, because the log may grow faster than a pass reads.
        let last = log.state().last.map_or(u64::MAX, |id| id.index);
        let mut next = log.next_stored(first);
        let mut ahead = ReadAhead::default();
        let is_daily_pass = matches!(self.kind, PassKind::Daily { .. });
        // The progress is saved between batches, so a slow pass needs small ones.
        let bytes_max = match self.kind {
            PassKind::Daily { bytes_per_second } => BATCH_BYTES.min(bytes_per_second),
            PassKind::Requested { .. } => BATCH_BYTES,
        };
        let mut saved_at = Instant::now();
        while let Some(index) = next.filter(|index| *index <= last) {
            if is_daily_pass && saved_at.elapsed() >= SAVE_PROGRESS_INTERVAL {
                self.save_progress(self.progress_at(index)).await;
                saved_at = Instant::now();
            }

            let stored = std::iter::successors(Some(index), |index| log.next_stored(index + 1));
            let mut indexes: Vec<u64> = stored.take_while(|index| *index <= last).take(BATCH_ENTRIES).collect();
            let end = indexes.last().copied().unwrap_or(index);
            indexes.retain(|index| is_needed(self.parts, *index));

            let reading = log.clone();
            let batch;
            (batch, ahead) =
                blocking(move || Ok((Batch::verify(&reading, &indexes, bytes_max, &mut ahead), ahead))).await?;
            next = log.next_stored(batch.stopped_after.unwrap_or(end) + 1);

            self.pace(batch.bytes).await;
            {
                let mut status = self.shared.status.lock();
                status.records += batch.records;
                status.bytes += batch.bytes;
            }
            // The entry may have been freed while the batch was read.
            if let Some((index, damage)) = batch.stopped_after.zip(batch.damage)
                && is_needed(self.parts, index)
            {
                self.handle_damage(index, damage).await;
            }
        }
        Ok(())
    }

    /// Find the bodies that this node needs, and that the log lacks entirely.
    async fn check_missing_bodies(&self) -> io::Result<()> {
        let mut from = LogIndex(0);
        loop {
            let state = self.parts.published.state();
            from = from.max(self.parts.retention.first_needed(&state));
            let missing = missing(&self.parts.log, &state, from, ALL_COMMITTED).await?;
            let Some(last) = missing.last() else { return Ok(()) };
            from = LogIndex(last + 1);

            let mut has_repaired = false;
            let mut has_failed = false;
            for index in missing {
                // The files may have been deleted since the state was read, and the body freed.
                if is_needed(self.parts, index) {
                    match self.handle_damage(index, StorageError::NoBody { index }).await {
                        DamageOutcome::Repaired => has_repaired = true,
                        DamageOutcome::Unrepaired => has_failed = true,
                        DamageOutcome::Unneeded => {}
                    }
                    self.pace(self.parts.log.body_length(index).unwrap_or(0).into()).await;
                }
            }
            let has_only_failed = has_failed && !has_repaired;
            if self.kind.repairs() && has_only_failed {
                // No node has sent any body of this batch, so give up. The next pass asks again.
                return Ok(());
            }
        }
    }

    async fn handle_damage(&self, index: u64, damage: StorageError) -> DamageOutcome {
        let repaired = self.kind.repairs() && self.repair(index, &damage).await;
        if !repaired {
            if !is_needed(self.parts, index) {
                return DamageOutcome::Unneeded;
            }
            // A node that is too full to catch up frees bodies that are dead on the leader, although its own state
            // still needs them. That is no damage.
            let is_missing = matches!(damage, StorageError::NoBody { .. });
            if is_missing && dead_bodies::is_dead(self.parts, index).await {
                return DamageOutcome::Unneeded;
            }
        }

        let mut files = Vec::new();
        if !is_list_full(&self.shared.status.lock()) {
            files = files_of(self.parts, LogIndex(index)).await;
            tracing::warn!("the scrub found: {damage}; files {files:?}; repaired: {repaired}");
        }
        let finding = Finding { what: damage.to_string(), files, mended: repaired };
        if repaired {
            self.shared.known.lock().remove(&LogIndex(index));
        } else if self.parts.needs_body(LogIndex(index)) {
            self.shared.add_known(self.parts, LogIndex(index), finding.clone()).await;
        }

        add_finding(&mut self.shared.status.lock(), finding);
        let mut unrepaired = self.shared.unrepaired.lock();
        if !repaired && unrepaired.len() < UNREPAIRED_MAX {
            unrepaired.push(UnrepairedEntry { index, what: damage.to_string() });
        }
        if repaired { DamageOutcome::Repaired } else { DamageOutcome::Unrepaired }
    }

    async fn check_snapshot(&self) {
        match verify_snapshot(&self.parts.log).await {
            Ok(bytes) => {
                self.pace(bytes).await;
                self.shared.status.lock().bytes += bytes;
            }
            Err(damage) => {
                let repaired = self.kind.repairs() && self.rebuild_snapshot().await;
                tracing::warn!("the scrub found: {damage}; replaced: {repaired}");
                let finding = Finding { what: damage.to_string(), files: Vec::new(), mended: repaired };
                add_finding(&mut self.shared.status.lock(), finding);
            }
        }
    }

    /// Wait as long as reading so many bytes takes at the rate of this pass.
    async fn pace(&self, bytes: u64) {
        match self.kind {
            PassKind::Daily { bytes_per_second } => {
                tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / bytes_per_second.max(1) as f64)).await
            }
            PassKind::Requested { .. } => tokio::task::yield_now().await,
        }
    }
}
