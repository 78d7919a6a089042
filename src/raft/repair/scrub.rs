//! The scrub reads and verifies everything that is stored, before it is needed.
//!
//! A disk can damage data that nobody reads for years, until the other copies are damaged too. So a *pass* of the scrub
//! reads the log, the bodies to which files refer, and the newest Raft snapshot, in this order, from the disk and not
//! from the page cache. Each damaged or missing part is a *finding*, and is repaired at once: entries and bodies are
//! fetched from peers and appended again, and a snapshot is built from the state in memory.
//!
//! The daily pass reads slowly, so that the disk has little additional work, and continues after a restart. A pass that
//! a user has requested covers everything at full speed, and may be asked not to repair.
//!
//! The node's status lists damage from three sources, each until no file needs the damaged body:
//!
//! * the findings of the current or last pass;
//! * the *known damage*: unrepaired bodies that reads and earlier passes have found;
//! * the bodies that were missing when `keelfs recover` restarted the cluster ([`lost`]).
//!
//! Deliberately absent: a check of the headers and trailers of segment files. The next start reads them, and needs only
//! one of the two for each segment. If both are damaged, the node refuses to start, but no data is lost, because every
//! entry is on a majority of the nodes.

use super::bodies::{ALL_COMMITTED, fetch_body, missing};
use super::scrub_progress::{ScrubProgress, load_damage, save_damage};
use super::{dead_bodies, lost};
use crate::base::blocking::{blocking, compute, io_error};
use crate::parts::Parts;
use crate::storage::entries;
use crate::storage::machine::Raft;
use futures_util::TryFutureExt;
use keelfs_fs::LogIndex;
use keelfs_log::{Log, ReadAhead, StorageError};
use keelfs_protocol::{Finding, ScrubStatus};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::sync::mpsc;

/// The time from the start of the process to the first pass, unless one was interrupted.
const FIRST_AFTER: Duration = Duration::from_secs(300);
/// The time from the beginning of one pass to the next one.
const PASS_EVERY: Duration = Duration::from_secs(24 * 3600);
/// How often the daily pass saves its progress.
const SAVE_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How often the node checks whether the files with lost bodies were deleted.
const LOST_INTERVAL: Duration = Duration::from_millis(500);
/// The most findings of one pass that are kept in full.
const FINDINGS_MAX: usize = 32;
/// The most unrepaired entries that a pass remembers, so that it can drop their findings when their files are deleted.
/// Damage in further entries is reported until the next pass.
const UNREPAIRED_MAX: usize = 10_000;
/// The most files that a finding names.
const FILES_MAX: usize = 3;
/// How long building a Raft snapshot may take.
const SNAPSHOT_TIME: Duration = Duration::from_secs(60);
/// The most requested passes that wait.
const DEMANDS_MAX: usize = 4;

/// A requested pass. The requests are numbered from 1.
struct Demand {
    number: u64,
    repair: bool,
}

/// An entry that a pass has left damaged.
struct UnrepairedEntry {
    index: u64,
    /// The text of its finding.
    what: String,
}

/// The bodies that a recovery has [`lost`].
#[derive(Clone, Default)]
struct LostBodies {
    count: u64,
    /// The findings of at most [`FINDINGS_MAX`] of these bodies.
    findings: Vec<Finding>,
}

/// What the scrub's task shares with other tasks: its findings, and the queue of requested passes.
#[derive(Clone)]
pub struct ScrubHandle {
    /// The counts and findings of the current or last pass.
    status: Arc<Mutex<ScrubStatus>>,
    /// The known damage, of at most [`FINDINGS_MAX`] bodies. A restart or a new pass clears `status`, and the pass may
    /// take days to reach these bodies again. Meanwhile, their damage is reported from this map.
    known: Arc<Mutex<BTreeMap<LogIndex, Finding>>>,
    /// The entries that the current or last pass has left damaged, at most [`UNREPAIRED_MAX`]. Each of them counts once
    /// in `status.damaged`.
    unrepaired: Arc<Mutex<Vec<UnrepairedEntry>>>,
    lost: Arc<Mutex<LostBodies>>,
    progress: Arc<Mutex<ScrubProgress>>,
    /// The number of the last requested pass.
    demanded: Arc<Mutex<u64>>,
    demands: mpsc::Sender<Demand>,
}

impl ScrubHandle {
    /// The status of the current or last pass, together with the lost bodies and the known damage.
    pub fn status(&self, parts: &Parts) -> ScrubStatus {
        self.forget_unneeded(parts);
        let mut status = self.status.lock().clone();
        let lost = self.lost.lock().clone();
        let mut known = self.known.lock();
        known.retain(|index, _| parts.needs_body(*index));

        for finding in lost.findings.iter().chain(known.values()) {
            let is_listed = status.findings.iter().any(|listed| listed.what == finding.what);
            if !is_listed && !is_list_full(&status) {
                status.findings.push(finding.clone());
            }
        }

        // So far, `damaged` is only the count of the pass: its repaired (`mended`) and its unrepaired parts. It must
        // also include the lost bodies and the known damage, which the pass may not have reached yet. But one body can
        // be lost, known to be damaged, and among the findings, so the sum of these three counts would be too high. The
        // largest of them is a lower bound.
        let unrepaired_findings = status.findings.iter().filter(|finding| !finding.mended).count();
        let unrepaired_at_least = lost.count.max(unrepaired_findings as u64).max(known.len() as u64);
        status.damaged = status.damaged.max(status.mended + unrepaired_at_least);
        status
    }

    /// Remove the findings about entries that are no longer needed. So a warning ends when the damaged files are
    /// deleted, and not only with the next pass.
    fn forget_unneeded(&self, parts: &Parts) {
        let mut status = self.status.lock();
        for unneeded in self.unrepaired.lock().extract_if(.., |entry| !is_needed(parts, entry.index)) {
            status.damaged -= 1;
            status.findings.retain(|finding| finding.what != unneeded.what);
        }
    }

    /// Report the bodies that a recovery has lost, until their files are deleted.
    async fn report_lost(&self, parts: &Parts) -> io::Result<()> {
        let Some(range) = lost::load(&parts.log).await else { return Ok(()) };
        *self.lost.lock() = LostBodies { count: range.count, findings: Vec::new() };
        // Only a state that has applied these entries tells which files need their bodies.
        parts.published.watch().wait_for(|applied| applied >= range.within.end()).await.map_err(io_error)?;
        let log = parts.log.clone();
        let state = parts.published.state();
        let mut bodies = blocking(move || Ok(lost::find(&log, &state, range.within))).await?;

        while !bodies.is_empty() {
            let begun = Instant::now();
            let mut findings = Vec::new();
            for &index in bodies.iter().take(FINDINGS_MAX) {
                let what = StorageError::NoBody { index: index.0 }.to_string();
                findings.push(Finding { what, files: files_of(parts, index).await, mended: false });
            }
            *self.lost.lock() = LostBodies { count: bodies.len() as u64, findings };
            // Finding the files of a body looks at all extents, so the pause grows with the time that this took.
            tokio::time::sleep(LOST_INTERVAL.max(10 * begun.elapsed())).await;
            compute(|| bodies.retain(|index| parts.needs_body(*index)));
        }
        // No file needs a lost body any more, so end the report, and clear the record on disk.
        *self.lost.lock() = LostBodies::default();
        compute(|| lost::save(&parts.log, &[]))
    }

    /// Verify one body after a read of it has failed, and report its damage.
    pub async fn examine(&self, parts: &Parts, index: LogIndex) {
        let can_add = {
            let known = self.known.lock();
            known.len() < FINDINGS_MAX && !known.contains_key(&index)
        };
        if !can_add || !parts.needs_body(index) {
            return;
        }
        let Some(finding) = finding_of(parts, index).await else { return };
        // The files may have been deleted during the check, and the body freed. That is no damage. So report only a
        // body that is still needed, and still stored.
        if parts.needs_body(index) && parts.log.has_body(index.0) {
            tracing::warn!("a read has found: {}; files {:?}", finding.what, finding.files);
            self.add_known(parts, index, finding).await;
        }
    }

    async fn add_known(&self, parts: &Parts, index: LogIndex, finding: Finding) {
        if self.known.lock().len() < FINDINGS_MAX {
            self.known.lock().insert(index, finding);
            self.save_known(parts).await;
        }
    }

    async fn save_known(&self, parts: &Parts) {
        let indexes = self.known.lock().keys().copied().collect();
        save_damage(&parts.log, indexes).await;
    }

    /// After a start, verify the bodies that were known to be damaged, and report those that still are.
    async fn load_known(&self, parts: &Parts) {
        for index in load_damage(&parts.log).await {
            // Only a state that has applied the entry tells whether a file needs its body.
            let _ = parts.published.watch().wait_for(|applied| *applied >= index).await;
            if let Some(finding) = finding_of(parts, index).await {
                self.known.lock().insert(index, finding);
            }
        }
    }

    /// Verify the known damage again, and forget the bodies that are intact now. A read may have had them repaired.
    async fn forget_repaired(&self, parts: &Parts) {
        let indexes: Vec<_> = self.known.lock().keys().copied().collect();
        for index in indexes {
            if finding_of(parts, index).await.is_none() {
                self.known.lock().remove(&index);
            }
        }
        self.save_known(parts).await;
    }

    /// When a pass last ended, in seconds since 1970. `None`: none has ended yet.
    pub fn ended_seconds(&self) -> Option<u64> {
        self.progress.lock().ended_seconds
    }

    /// Request a pass. Returns its number, which [`ScrubStatus::demand_done`] reaches when the pass is done. `None`:
    /// too many are waiting.
    pub fn demand(&self, repair: bool) -> Option<u64> {
        let mut demanded = self.demanded.lock();
        let number = *demanded + 1;
        self.demands.try_send(Demand { number, repair }).ok()?;
        *demanded = number;
        Some(number)
    }
}

/// Start the scrub's task, which runs until the replica stops. `rate` is the bytes per second of the daily pass. With a
/// rate of 0, there is no daily pass.
pub fn start(raft: Raft, parts: Arc<Parts>, rate: u64) -> ScrubHandle {
    let (demands, queue) = mpsc::channel(DEMANDS_MAX);
    let handle = ScrubHandle {
        status: Arc::default(),
        known: Arc::default(),
        unrepaired: Arc::default(),
        lost: Arc::default(),
        progress: Arc::default(),
        demanded: Arc::default(),
        demands,
    };
    let stop = parts.stop.clone();
    let shared = handle.clone();
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        let lost = shared.report_lost(&parts).unwrap_or_else(|e| tracing::warn!("cannot keep track of lost data: {e}"));
        futures_util::join!(lost, shared.load_known(&parts), run(&raft, &parts, &shared, rate, queue))
    }));
    handle
}

/// Run the daily passes and the requested ones, one at a time.
async fn run(raft: &Raft, parts: &Parts, shared: &ScrubHandle, rate: u64, mut queue: mpsc::Receiver<Demand>) {
    let ScrubHandle { status, progress, .. } = shared;
    let loaded = ScrubProgress::load(&parts.log).await;
    *progress.lock() = loaded;
    let was_interrupted = loaded.next.is_some();
    let mut next_daily_pass = Instant::now() + if was_interrupted { Duration::ZERO } else { FIRST_AFTER };
    loop {
        let pass_when_due = async {
            tokio::time::sleep_until(next_daily_pass.into()).await;
            next_daily_pass = Instant::now() + PASS_EVERY;
            // If a restart has interrupted a daily pass, this pass continues at the saved position.
            let saved_progress = *progress.lock();
            Pass { raft, parts, shared, repair: true, rate: Some(rate) }.run(saved_progress).await;
        };
        // A request cancels a daily pass that is in progress. The daily pass is not resumed afterwards, because the
        // requested pass has verified everything.
        tokio::select! {
            () = pass_when_due, if rate > 0 => {}
            demand = queue.recv() => {
                let Some(Demand { number, repair }) = demand else { return };
                Pass { raft, parts, shared, repair, rate: None }.run(ScrubProgress::default()).await;
                status.lock().demand_done = number;
            }
        }
    }
}

/// One pass over everything that is stored.
struct Pass<'s> {
    raft: &'s Raft,
    parts: &'s Parts,
    shared: &'s ScrubHandle,
    /// Whether damage is repaired, or only reported.
    repair: bool,
    /// Bytes per second. `None`: full speed.
    rate: Option<u64>,
}

/// What has become of a damaged entry or body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DamageOutcome {
    Repaired,
    Unrepaired,
    /// Nothing needs the entry or body any more, so it is not reported.
    Unneeded,
}

impl Pass<'_> {
    /// Run the pass to its end, beginning at `from`.
    async fn run(&self, from: ScrubProgress) {
        // Reset the status. A pass that continues after a restart has lost its earlier findings, but has saved how many
        // of them were unrepaired, and counts on from that number.
        {
            let mut status = self.shared.status.lock();
            self.shared.unrepaired.lock().clear();
            *status = ScrubStatus {
                running: true,
                passes: status.passes,
                demand_done: status.demand_done,
                damaged: from.unrepaired,
                ..ScrubStatus::default()
            };
        }

        self.check_records(from.next.unwrap_or(0)).await;
        self.check_missing_bodies().await;
        self.check_snapshot().await;
        self.shared.forget_repaired(self.parts).await;

        let ended_seconds = UNIX_EPOCH.elapsed().ok().map(|time| time.as_secs());
        self.save_progress(ScrubProgress { ended_seconds, ..ScrubProgress::default() }).await;
        let mut status = self.shared.status.lock();
        status.running = false;
        status.passes += 1;
        if status.damaged > 0 {
            tracing::warn!("the scrub found {} damaged parts and repaired {} of them", status.damaged, status.mended);
        }
    }

    async fn save_progress(&self, progress: ScrubProgress) {
        *self.shared.progress.lock() = progress;
        progress.save(&self.parts.log).await;
    }

    /// The progress of this pass when it is about to verify the entry `index`.
    fn progress_at(&self, index: u64) -> ScrubProgress {
        let status = self.shared.status.lock();
        ScrubProgress { next: Some(index), unrepaired: status.damaged - status.mended, ..*self.shared.progress.lock() }
    }

    /// Try the ways to repair a damaged entry, one after the other. Returns whether the damage is gone.
    async fn repair(&self, index: u64, damage: &StorageError) -> bool {
        // If the entry is not purged, get a copy of it from a peer. Each peer is asked only once.
        let patience = Duration::ZERO;
        let has_copy = entries::repair(self.parts, index, damage, patience).await.is_ok();
        if has_copy && self.is_intact(index).await {
            return true;
        }

        // Otherwise get a copy of the body alone.
        let _ = fetch_body(self.parts, LogIndex(index)).await;
        if self.is_intact(index).await {
            return true;
        }

        // No peer has sent a copy that helps. The damage may be in the entry's header or command, which peers no longer
        // have once they have purged the entry. This node does not need those parts either after a Raft snapshot, so
        // purge the entry here too. Then only its body must be intact, and only if a file refers to the body.
        let is_purged = self.purge_to(index, damage).await;
        is_purged && (!is_needed(self.parts, index) || self.is_intact(index).await)
    }

    /// Whether the log stores something for this entry, and its checksums are right.
    async fn is_intact(&self, index: u64) -> bool {
        let log = self.parts.log.clone();
        let verified = blocking(move || log.verify(index).map_err(io_error)).await;
        // `verify` also succeeds if nothing is stored for the entry.
        verified.is_ok() && self.parts.log.next_stored(index) == Some(index)
    }

    /// Write a Raft snapshot that covers this entry, and purge the log up to the entry. Returns whether the entry is
    /// purged.
    async fn purge_to(&self, index: u64, damage: &StorageError) -> bool {
        let deadline = Instant::now() + SNAPSHOT_TIME;
        let is_purged = || self.parts.log.state().last_purged.is_some_and(|purged| purged.index >= index);
        // A Raft snapshot covers only applied entries, so this function cannot purge a later entry.
        if is_purged() || self.parts.published.applied().0 < index {
            return is_purged();
        }
        tracing::warn!(
            "{damage}; no other node has entry {index} any more: purging the log up to it, after a snapshot"
        );
        while !is_purged() {
            let is_covered = self.parts.metrics.now().snapshot.is_some_and(|last| last.index >= index);
            let triggered = if is_covered {
                self.raft.trigger().purge_log(index).await
            } else {
                self.raft.trigger().snapshot().await
            };
            if triggered.is_err() || Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        true
    }

    /// Replace a damaged Raft snapshot with a new one. Returns whether that has succeeded within [`SNAPSHOT_TIME`].
    async fn rebuild_snapshot(&self) -> bool {
        let deadline = Instant::now() + SNAPSHOT_TIME;
        if self.raft.trigger().snapshot().await.is_err() {
            return false;
        }
        while verify_snapshot(&self.parts.log).await.is_err() {
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        true
    }

    /// Verify the stored entries and bodies from the index `first` on.
    async fn check_records(&self, first: u64) {
        let log = &self.parts.log;
        // The end is fixed now, because the log may grow faster than a pass reads. If the log has no last entry, no
        // limit is set, and whatever is stored is verified.
        let last = log.state().last.map_or(u64::MAX, |id| id.index);
        let mut next = log.next_stored(first);
        let mut ahead = ReadAhead::default();
        let is_daily_pass = self.rate.is_some();
        let mut saved_at = Instant::now();
        while let Some(index) = next.filter(|index| *index <= last) {
            next = log.next_stored(index + 1);
            if is_daily_pass && saved_at.elapsed() >= SAVE_PROGRESS_INTERVAL {
                self.save_progress(self.progress_at(index)).await;
                saved_at = Instant::now();
            }
            if !is_needed(self.parts, index) {
                continue;
            }

            // The buffer `ahead` moves to the blocking thread, and comes back with the result.
            let reading = log.clone();
            let read = blocking(move || {
                let verified = reading.verify_with_read_ahead(index, &mut ahead);
                Ok((ahead, verified))
            });
            let verified;
            (ahead, verified) = match read.await {
                Ok(returned) => returned,
                Err(e) => {
                    tracing::error!("the scrub has failed: {e}");
                    return;
                }
            };

            match verified {
                Ok(bytes) => {
                    self.pace(bytes).await;
                    let mut status = self.shared.status.lock();
                    status.records += 1;
                    status.bytes += bytes;
                }
                Err(damage) => {
                    self.handle_damage(index, damage).await;
                }
            }
        }
    }

    /// Find the bodies that this node needs, and that the log lacks entirely. They are handled in batches.
    async fn check_missing_bodies(&self) {
        let mut from = LogIndex(0);
        loop {
            let state = self.parts.published.state();
            from = from.max(self.parts.retention.first_needed(&state));
            let missing = missing(&self.parts.log, &state, from, ALL_COMMITTED).await.unwrap_or_default();
            let Some(last) = missing.last() else { return };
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
            if self.repair && has_failed && !has_repaired {
                // No node has sent any body of this batch, so give up. The next pass asks again.
                return;
            }
        }
    }

    /// Repair a damaged entry or body if this pass repairs, and record the finding.
    async fn handle_damage(&self, index: u64, damage: StorageError) -> DamageOutcome {
        let repaired = if self.repair { self.repair(index, &damage).await } else { false };
        if !repaired && !is_needed(self.parts, index) {
            return DamageOutcome::Unneeded;
        }
        // A node that is too full to catch up frees bodies that its own state still needs, if the leader calls them
        // dead: no file refers to them in the leader's newer state. Such a missing body is no damage.
        let is_missing = matches!(damage, StorageError::NoBody { .. });
        if !repaired && is_missing && dead_bodies::is_dead(self.parts, index).await {
            return DamageOutcome::Unneeded;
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
            // The known damage lists only bodies that files need. Other damage in an unpurged entry is only a finding
            // of this pass.
            self.shared.add_known(self.parts, LogIndex(index), finding.clone()).await;
        }

        add_finding(&mut self.shared.status.lock(), finding);
        let mut unrepaired = self.shared.unrepaired.lock();
        if !repaired && unrepaired.len() < UNREPAIRED_MAX {
            unrepaired.push(UnrepairedEntry { index, what: damage.to_string() });
        }
        if repaired { DamageOutcome::Repaired } else { DamageOutcome::Unrepaired }
    }

    /// Verify the newest Raft snapshot, and replace it if it is damaged.
    async fn check_snapshot(&self) {
        match verify_snapshot(&self.parts.log).await {
            Ok(bytes) => {
                self.pace(bytes).await;
                self.shared.status.lock().bytes += bytes;
            }
            Err(damage) => {
                let repaired = if self.repair { self.rebuild_snapshot().await } else { false };
                tracing::warn!("the scrub found: {damage}; replaced: {repaired}");
                let finding = Finding { what: damage.to_string(), files: Vec::new(), mended: repaired };
                add_finding(&mut self.shared.status.lock(), finding);
            }
        }
    }

    /// Wait as long as reading so many bytes takes at the rate of this pass.
    async fn pace(&self, bytes: u64) {
        match self.rate {
            Some(rate) => tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64)).await,
            None => tokio::task::yield_now().await,
        }
    }
}

/// Whether the entry is not purged yet, or this node needs its body.
fn is_needed(parts: &Parts, index: u64) -> bool {
    let first_in_log = parts.log.state().last_purged.map_or(0, |purged| purged.index + 1);
    index >= first_in_log || parts.needs_body(LogIndex(index))
}

/// Verify one body, and describe its damage. `None`: the body is intact.
async fn finding_of(parts: &Parts, index: LogIndex) -> Option<Finding> {
    let log = parts.log.clone();
    let damage = match blocking(move || Ok(log.verify(index.0))).await.ok()? {
        Err(damage) => damage,
        Ok(_) if parts.log.has_body(index.0) => return None,
        Ok(_) => StorageError::NoBody { index: index.0 },
    };
    Some(Finding { what: damage.to_string(), files: files_of(parts, index).await, mended: false })
}

/// The paths of the first files that have data in this body.
async fn files_of(parts: &Parts, index: LogIndex) -> Vec<String> {
    let state = parts.published.state();
    let paths = blocking(move || Ok(state.files_of_body(index, FILES_MAX))).await.unwrap_or_default();
    paths.iter().map(|path| path.escape_ascii().to_string()).collect()
}

/// Whether the list of findings is full, so that further findings are only counted.
fn is_list_full(status: &ScrubStatus) -> bool {
    status.findings.len() >= FINDINGS_MAX
}

fn add_finding(status: &mut ScrubStatus, finding: Finding) {
    status.damaged += 1;
    status.mended += u64::from(finding.mended);
    if !is_list_full(status) {
        status.findings.push(finding);
    }
}

/// Verify the newest Raft snapshot, and return its size, or 0 if there is none.
async fn verify_snapshot(log: &Log) -> io::Result<u64> {
    let log = log.clone();
    blocking(move || {
        let purged = log.state().last_purged;
        let bytes = log.verify_snapshot().map_err(io_error)?;
        // A log with purged entries must have a Raft snapshot, so a missing one is damage too.
        if bytes == 0 {
            log.check_coverage(purged, None).map_err(io_error)?;
        }
        Ok(bytes)
    })
    .await
}
