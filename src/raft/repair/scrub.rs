//! The scrub reads and verifies everything that is stored, before it is needed.
//!
//! A pass covers the log, the bodies to which files refer, and the newest snapshot, in this order. It reads from the
//! disk, not from the page cache. Damaged or missing data is repaired at once with the copies of peers: entries and
//! bodies are appended again, a snapshot is built from the state in memory. The rate is limited, so that the disk has
//! little additional work. After a restart, the pass continues. A pass that was requested covers everything at full
//! speed, and may only look.
//!
//! Deliberately absent: the headers and trailers of segment files. The next start reads them. It does not need both,
//! and refuses without either. Nothing else is lost, because every entry is on a majority of the nodes.

use super::bodies::{fetch_body, missing};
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
/// How often a slow pass notes how far it is.
const SAVE_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How often the node checks whether the files with lost bodies were deleted.
const LOST_INTERVAL: Duration = Duration::from_millis(500);
/// The most findings of one pass that are kept in full.
const FINDINGS_MAX: usize = 32;
/// Damage in further entries is reported until the next pass, even if its files are deleted.
const UNREPAIRED_MAX: usize = 10_000;
/// The most files that a finding names.
const FILES_MAX: usize = 3;
/// How long building a snapshot may take.
const SNAPSHOT_TIME: Duration = Duration::from_secs(60);
/// The most requested passes that wait.
const DEMANDS_MAX: usize = 4;

/// A requested pass.
struct Demand {
    number: u64,
    repair: bool,
}

/// The interface of the scrubber for other tasks.
#[derive(Clone)]
pub struct ScrubHandle {
    status: Arc<Mutex<ScrubStatus>>,
    /// The first unrepaired bodies that reads and passes have found. They are reported also after a restart, and
    /// while the next pass has not reached them, which may take days.
    known: Arc<Mutex<BTreeMap<LogIndex, Finding>>>,
    /// The entries that the last pass has left damaged, each with the text of its finding.
    unrepaired: Arc<Mutex<Vec<(u64, String)>>>,
    /// The number of [`lost`] bodies, and the findings of the first ones.
    lost: Arc<Mutex<(u64, Vec<Finding>)>>,
    progress: Arc<Mutex<ScrubProgress>>,
    demanded: Arc<Mutex<u64>>,
    demands: mpsc::Sender<Demand>,
}

impl ScrubHandle {
    pub fn status(&self, parts: &Parts) -> ScrubStatus {
        self.forget_unneeded(parts);
        let mut status = self.status.lock().clone();
        let (lost_count, lost) = self.lost.lock().clone();
        let mut known = self.known.lock();
        known.retain(|index, _| parts.needs_body(*index));
        for finding in lost.iter().chain(known.values()) {
            if !has_many_findings(&status) && status.findings.iter().all(|listed| listed.what != finding.what) {
                status.findings.push(finding.clone());
            }
        }
        // One damaged body can be in several of these counts, so their sum would be too high.
        let listed = status.findings.iter().filter(|finding| !finding.mended).count();
        let unrepaired = lost_count.max(listed as u64).max(known.len() as u64);
        status.damaged = status.damaged.max(status.mended + unrepaired);
        status
    }

    /// Damage ends with its files, and not only with the next pass.
    fn forget_unneeded(&self, parts: &Parts) {
        let mut status = self.status.lock();
        for (_, what) in self.unrepaired.lock().extract_if(.., |(index, _)| !is_needed(parts, *index)) {
            status.damaged -= 1;
            status.findings.retain(|finding| finding.what != what);
        }
    }

    /// Report the bodies that a recovery has lost, until their files are deleted.
    async fn report_lost(&self, parts: &Parts) -> io::Result<()> {
        let Some(note) = lost::load(&parts.log).await else { return Ok(()) };
        *self.lost.lock() = (note.count, Vec::new());
        parts.published.watch().wait_for(|applied| applied >= note.within.end()).await.map_err(io_error)?;
        let (log, state) = (parts.log.clone(), parts.published.state());
        let mut bodies = blocking(move || Ok(lost::find(&log, &state, note.within))).await?;
        while !bodies.is_empty() {
            let begun = Instant::now();
            let mut findings = Vec::new();
            for &index in bodies.iter().take(FINDINGS_MAX) {
                let what = StorageError::NoBody { index: index.0 }.to_string();
                findings.push(Finding { what, files: files_of(parts, index).await, mended: false });
            }
            *self.lost.lock() = (bodies.len() as u64, findings);
            // Each finding looks at all extents.
            tokio::time::sleep(LOST_INTERVAL.max(10 * begun.elapsed())).await;
            compute(|| bodies.retain(|index| parts.needs_body(*index)));
        }
        *self.lost.lock() = Default::default();
        compute(|| lost::save(&parts.log, &[]))
    }

    /// Verify one body now, and report its damage.
    pub async fn examine(&self, parts: &Parts, index: LogIndex) {
        let is_new = |known: &BTreeMap<_, _>| known.len() < FINDINGS_MAX && !known.contains_key(&index);
        if !is_new(&self.known.lock()) || !parts.needs_body(index) {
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
    let (status, known, unrepaired, lost, progress, demanded) = Default::default();
    let handle = ScrubHandle { status, known, unrepaired, lost, progress, demanded, demands };
    let (stop, shared) = (parts.stop.clone(), handle.clone());
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        let lost = shared.report_lost(&parts).unwrap_or_else(|e| tracing::warn!("cannot keep track of lost data: {e}"));
        futures_util::join!(lost, shared.load_known(&parts), run(&raft, &parts, &shared, rate, wanted))
    }));
    handle
}

async fn run(raft: &Raft, parts: &Parts, shared: &ScrubHandle, rate: u64, mut wanted: mpsc::Receiver<Demand>) {
    let ScrubHandle { status, progress, .. } = shared;
    let loaded = ScrubProgress::load(&parts.log).await;
    *progress.lock() = loaded;
    let mut next = Instant::now() + if loaded.next.is_some() { Duration::ZERO } else { FIRST_AFTER };
    loop {
        let pass_when_due = async {
            tokio::time::sleep_until(next.into()).await;
            next = Instant::now() + PASS_EVERY;
            let from = *progress.lock();
            Pass { raft, parts, shared, repair: true, rate: Some(rate) }.run(from).await;
        };
        // A requested pass replaces the slow one.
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

struct Pass<'s> {
    raft: &'s Raft,
    parts: &'s Parts,
    shared: &'s ScrubHandle,
    repair: bool,
    /// Bytes per second.
    rate: Option<u64>,
}

impl Pass<'_> {
    async fn run(&self, from: ScrubProgress) {
        {
            let mut status = self.shared.status.lock();
            self.shared.unrepaired.lock().clear();
            let (passes, demand_done) = (status.passes, status.demand_done);
            *status =
                ScrubStatus { running: true, passes, demand_done, damaged: from.unrepaired, ..ScrubStatus::default() };
        }
        self.records(from.next.unwrap_or(0)).await;
        self.missing_bodies().await;
        self.snapshot().await;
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

    fn progress_at(&self, index: u64) -> ScrubProgress {
        let status = self.shared.status.lock();
        ScrubProgress { next: Some(index), unrepaired: status.damaged - status.mended, ..*self.shared.progress.lock() }
    }

    /// Get an intact copy from another node: of the entry if it is in the log, otherwise of the body. If no other node
    /// has the entry any more, purge it: then only a body to which a file refers must be intact.
    async fn repair(&self, index: u64, damage: &StorageError) -> bool {
        if entries::repair(self.parts, index, damage, Duration::ZERO).await.is_ok() && self.is_intact(index).await {
            return true;
        }
        let _ = fetch_body(self.parts, LogIndex(index)).await;
        self.is_intact(index).await
            || (self.purge_to(index, damage).await && (!is_needed(self.parts, index) || self.is_intact(index).await))
    }

    async fn is_intact(&self, index: u64) -> bool {
        let log = self.parts.log.clone();
        blocking(move || log.verify(index).map_err(io_error)).await.is_ok()
            && self.parts.log.next_stored(index) == Some(index)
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

    async fn records(&self, first: u64) {
        let log = &self.parts.log;
        // The log may grow faster than a pass reads.
        let last = log.state().last.map_or(u64::MAX, |id| id.index);
        let (mut next, mut ahead) = (log.next_stored(first), ReadAhead::default());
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
            let reading = log.clone();
            let read = blocking(move || {
                let verified = reading.verify_with_read_ahead(index, &mut ahead);
                Ok((ahead, verified))
            });
            let Ok((read, verified)) = read.await.inspect_err(|e| tracing::error!("the scrub has failed: {e}")) else {
                return;
            };
            ahead = read;
            match verified {
                Ok(bytes) => {
                    self.pace(bytes).await;
                    let mut status = self.shared.status.lock();
                    status.records += 1;
                    status.bytes += bytes;
                }
                Err(damage) => drop(self.found(index, damage).await),
            }
        }
    }

    async fn missing_bodies(&self) {
        let mut from = LogIndex(0);
        loop {
            let state = self.parts.published.state();
            from = from.max(self.parts.retention.first_needed(&state));
            let missing = missing(&self.parts.log, &state, from, 0..0).await.unwrap_or_default();
            let Some(last) = missing.last() else { return };
            from = LogIndex(last + 1);
            let (mut found, mut repaired) = (false, false);
            for index in missing {
                // It may have been reclaimed since the state was read.
                if is_needed(self.parts, index) {
                    let is_repaired = self.found(index, StorageError::NoBody { index }).await;
                    found |= is_repaired.is_some();
                    repaired |= is_repaired == Some(true);
                    self.pace(self.parts.log.body_length(index).unwrap_or(0).into()).await;
                }
            }
            if self.repair && found && !repaired {
                // No node sends them now. The next pass asks again.
                return;
            }
        }
    }

    /// Repair a damaged entry or body if wanted, and note it. Returns whether it was repaired; `None`: it is not needed
    /// any more.
    async fn found(&self, index: u64, damage: StorageError) -> Option<bool> {
        let repaired = self.repair && self.repair(index, &damage).await;
        if !repaired && !is_needed(self.parts, index) {
            return None;
        }
        // A full node frees dead bodies before its own state knows that they are dead.
        if !repaired && matches!(damage, StorageError::NoBody { .. }) && dead_bodies::is_dead(self.parts, index).await {
            return None;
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
        note(&mut self.shared.status.lock(), finding);
        let mut unrepaired = self.shared.unrepaired.lock();
        if !repaired && unrepaired.len() < UNREPAIRED_MAX {
            unrepaired.push((index, damage.to_string()));
        }
        Some(repaired)
    }

    async fn snapshot(&self) {
        match verify_snapshot(&self.parts.log).await {
            Ok(bytes) => {
                self.pace(bytes).await;
                self.shared.status.lock().bytes += bytes;
            }
            Err(damage) => {
                let repaired = self.repair && self.rebuild_snapshot().await;
                tracing::warn!("the scrub found: {damage}; replaced: {repaired}");
                note(
                    &mut self.shared.status.lock(),
                    Finding { what: damage.to_string(), files: Vec::new(), mended: repaired },
                );
            }
        }
    }

    /// Wait as long as these bytes may take.
    async fn pace(&self, bytes: u64) {
        match self.rate {
            Some(rate) => tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64)).await,
            None => tokio::task::yield_now().await,
        }
    }
}

/// Whether the entry is in the log, or this node needs its body.
fn is_needed(parts: &Parts, index: u64) -> bool {
    let purged = parts.log.state().last_purged.map_or(0, |purged| purged.index + 1);
    index >= purged || parts.needs_body(LogIndex(index))
}

/// `None`: the body is intact.
async fn finding_of(parts: &Parts, index: LogIndex) -> Option<Finding> {
    let log = parts.log.clone();
    let damage = match blocking(move || Ok(log.verify(index.0))).await.ok()? {
        Err(damage) => damage,
        Ok(_) if parts.log.has_body(index.0) => return None,
        Ok(_) => StorageError::NoBody { index: index.0 },
    };
    Some(Finding { what: damage.to_string(), files: files_of(parts, index).await, mended: false })
}

async fn files_of(parts: &Parts, index: LogIndex) -> Vec<String> {
    let state = parts.published.state();
    let paths = blocking(move || Ok(state.files_of_body(index, FILES_MAX))).await.unwrap_or_default();
    paths.iter().map(|path| path.escape_ascii().to_string()).collect()
}

/// Whether further findings are only counted.
fn has_many_findings(status: &ScrubStatus) -> bool {
    status.findings.len() >= FINDINGS_MAX
}

fn note(status: &mut ScrubStatus, finding: Finding) {
    status.damaged += 1;
    status.mended += u64::from(finding.mended);
    if !has_many_findings(status) {
        status.findings.push(finding);
    }
}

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
