//! The scrub reads and verifies everything that is stored, before it is needed.
//!
//! A disk can damage data that nobody reads for years, until the other copies are damaged too. So a *pass* of the scrub
//! reads the log, the bodies to which files refer, and the newest snapshot, in this order, from the disk and not from
//! the page cache. Each damaged or missing part is a *finding*, and is repaired at once: entries and bodies are fetched
//! from peers and appended again, and a snapshot is built from the state in memory.
//!
//! The daily pass reads slowly, so that the disk has little additional work, and continues after a restart. A pass that
//! a user has requested covers everything at full speed, and may be asked not to repair.
//!
//! The node's status lists the findings of the current or last pass. It adds the unrepaired bodies that reads and
//! earlier passes have found, and those that a recovery has [`lost`]. Such damage is reported until no file needs the
//! body.
//!
//! Deliberately absent: the headers and trailers of segment files. The next start reads them. It does not need both,
//! and refuses without either. Nothing else is lost, because every entry is on a majority of the nodes.

use super::bodies::{NONE_UNCERTAIN, fetch_body, missing};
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
/// The most unrepaired entries that a pass remembers. Damage in further ones is reported until the next pass, even if
/// their files are deleted.
const UNREPAIRED_MAX: usize = 10_000;
/// The most files that a finding names.
const FILES_MAX: usize = 3;
/// How long building a snapshot may take.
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
    /// The findings of the first ones.
    findings: Vec<Finding>,
}

/// What the scrub's task shares with other tasks: its findings, and the queue of requested passes.
#[derive(Clone)]
pub struct ScrubHandle {
    /// The counts and findings of the current or last pass.
    status: Arc<Mutex<ScrubStatus>>,
    /// The first unrepaired bodies that reads and passes have found. They are reported also after a restart, and
    /// while the next pass has not reached them, which may take days.
    known: Arc<Mutex<BTreeMap<LogIndex, Finding>>>,
    /// The entries that `status` counts as damaged and not repaired.
    unrepaired: Arc<Mutex<Vec<UnrepairedEntry>>>,
    lost: Arc<Mutex<LostBodies>>,
    progress: Arc<Mutex<ScrubProgress>>,
    /// The number of the last requested pass.
    demanded: Arc<Mutex<u64>>,
    demands: mpsc::Sender<Demand>,
}

impl ScrubHandle {
    /// The status of the current or last pass, together with the damage that is known from elsewhere.
    pub fn status(&self, parts: &Parts) -> ScrubStatus {
        self.forget_unneeded(parts);
        let mut status = self.status.lock().clone();
        let lost = self.lost.lock().clone();
        let mut known = self.known.lock();
        known.retain(|index, _| parts.needs_body(*index));

        for finding in lost.findings.iter().chain(known.values()) {
            let is_listed = status.findings.iter().any(|listed| listed.what == finding.what);
            if !is_listed && !has_many_findings(&status) {
                status.findings.push(finding.clone());
            }
        }

        // One damaged body can be in several of these counts, so their sum would be too high.
        let listed = status.findings.iter().filter(|finding| !finding.mended).count();
        let unrepaired = lost.count.max(listed as u64).max(known.len() as u64);
        status.damaged = status.damaged.max(status.mended + unrepaired);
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
            // Each finding looks at all extents, so the pause grows with the time that this took.
            tokio::time::sleep(LOST_INTERVAL.max(10 * begun.elapsed())).await;
            compute(|| bodies.retain(|index| parts.needs_body(*index)));
        }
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
        // The body may have been reclaimed meanwhile.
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

    /// Verifies the known damage again, because a body can also be repaired outside a pass.
    async fn forget_repaired(&self, parts: &Parts) {
        let indexes: Vec<_> = self.known.lock().keys().copied().collect();
        for index in indexes {
            if finding_of(parts, index).await.is_none() {
                self.known.lock().remove(&index);
            }
        }
        self.save_known(parts).await;
    }

    /// When a pass last ended, since 1970.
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

/// Start the scrubber. It runs until the replica stops. `rate`: bytes per second; 0: only on request.
pub fn start(raft: Raft, parts: Arc<Parts>, rate: u64) -> ScrubHandle {
    let (demands, wanted) = mpsc::channel(DEMANDS_MAX);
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
        futures_util::join!(lost, shared.load_known(&parts), run(&raft, &parts, &shared, rate, wanted))
    }));
    handle
}

/// Run the daily passes and the requested ones, one at a time.
async fn run(raft: &Raft, parts: &Parts, shared: &ScrubHandle, rate: u64, mut wanted: mpsc::Receiver<Demand>) {
    let ScrubHandle { status, progress, .. } = shared;
    let loaded = ScrubProgress::load(&parts.log).await;
    *progress.lock() = loaded;
    let was_interrupted = loaded.next.is_some();
    let mut next = Instant::now() + if was_interrupted { Duration::ZERO } else { FIRST_AFTER };
    loop {
        let pass_when_due = async {
            tokio::time::sleep_until(next.into()).await;
            next = Instant::now() + PASS_EVERY;
            let from = *progress.lock();
            Pass { raft, parts, shared, repair: true, rate: Some(rate) }.run(from).await;
        };
        // A request cancels a daily pass that is in progress.
        tokio::select! {
            () = pass_when_due, if rate > 0 => {}
            demand = wanted.recv() => {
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
        self.remember(ScrubProgress { ended_seconds, ..ScrubProgress::default() }).await;
        let mut status = self.shared.status.lock();
        status.running = false;
        status.passes += 1;
        if status.damaged > 0 {
            tracing::warn!("the scrub found {} damaged parts and repaired {} of them", status.damaged, status.mended);
        }
    }

    async fn remember(&self, progress: ScrubProgress) {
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
        // If the entry is in the log, get a copy of it from a peer.
        let has_copy = entries::repair(self.parts, index, damage, Duration::ZERO).await.is_ok();
        if has_copy && self.is_intact(index).await {
            return true;
        }

        // Otherwise get a copy of the body alone.
        let _ = fetch_body(self.parts, LogIndex(index)).await;
        if self.is_intact(index).await {
            return true;
        }

        // No other node has the entry any more, so purge it. Then only a body to which a file refers must be intact.
        let is_purged = self.purge_to(index, damage).await;
        is_purged && (!is_needed(self.parts, index) || self.is_intact(index).await)
    }

    /// Whether the log stores something for this entry, and its checksums are right.
    async fn is_intact(&self, index: u64) -> bool {
        let log = self.parts.log.clone();
        let verified = blocking(move || log.verify(index).map_err(io_error)).await;
        verified.is_ok() && self.parts.log.next_stored(index) == Some(index)
    }

    /// Write a snapshot that covers this entry, and purge the log up to it. `false`: not possible now.
    async fn purge_to(&self, index: u64, damage: &StorageError) -> bool {
        let deadline = Instant::now() + SNAPSHOT_TIME;
        let is_purged = || self.parts.log.state().last_purged.is_some_and(|purged| purged.index >= index);
        if is_purged() || self.parts.published.applied().0 < index {
            return is_purged();
        }
        tracing::warn!(
            "{damage}; no other node has entry {index} any more: purging the log up to it, after a snapshot"
        );
        while !is_purged() {
            let snapshot = self.parts.metrics.now().snapshot.map(|id| id.index);
            let triggered = if snapshot >= Some(index) {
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

    /// Replace a damaged snapshot with a new one. Returns whether the newest snapshot is intact in time.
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
        // The end is fixed now, because the log may grow faster than a pass reads.
        let last = log.state().last.map_or(u64::MAX, |id| id.index);
        let mut next = log.next_stored(first);
        let mut ahead = ReadAhead::default();
        let mut remembered = Instant::now();
        while let Some(index) = next.filter(|index| *index <= last) {
            next = log.next_stored(index + 1);
            if self.rate.is_some() && remembered.elapsed() >= SAVE_PROGRESS_INTERVAL {
                self.remember(self.progress_at(index)).await;
                remembered = Instant::now();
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

    /// Find the bodies that this node needs, and that the log lacks entirely.
    async fn check_missing_bodies(&self) {
        let mut from = LogIndex(0);
        loop {
            let state = self.parts.published.state();
            from = from.max(self.parts.retention.first_needed(&state));
            let missing = missing(&self.parts.log, &state, from, NONE_UNCERTAIN).await.unwrap_or_default();
            let Some(last) = missing.last() else { return };
            from = LogIndex(last + 1);

            let mut has_repaired = false;
            let mut has_failed = false;
            for index in missing {
                // The body may have been reclaimed since the state was read.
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
                // No node sends these bodies now. The next pass asks again.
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
        // A full node frees dead bodies before its own state knows that they are dead.
        let is_missing = matches!(damage, StorageError::NoBody { .. });
        if !repaired && is_missing && dead_bodies::is_dead(self.parts, index).await {
            return DamageOutcome::Unneeded;
        }

        let mut files = Vec::new();
        if !has_many_findings(&self.shared.status.lock()) {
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

    /// Verify the newest snapshot, and replace it if it is damaged.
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

/// Whether the entry is in the log, or this node needs its body.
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

/// Whether further findings are only counted.
fn has_many_findings(status: &ScrubStatus) -> bool {
    status.findings.len() >= FINDINGS_MAX
}

fn add_finding(status: &mut ScrubStatus, finding: Finding) {
    status.damaged += 1;
    status.mended += u64::from(finding.mended);
    if !has_many_findings(status) {
        status.findings.push(finding);
    }
}

/// Verify the newest snapshot, and return its size. It is damage too if there is none although entries were purged.
async fn verify_snapshot(log: &Log) -> io::Result<u64> {
    let log = log.clone();
    blocking(move || {
        let purged = log.state().last_purged;
        let bytes = log.verify_snapshot().map_err(io_error)?;
        if bytes == 0 {
            log.check_coverage(purged, None).map_err(io_error)?;
        }
        Ok(bytes)
    })
    .await
}
