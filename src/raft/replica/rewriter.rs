//! Defragmentation: the leader copies fragmented ranges of files into new bodies.
//!
//! For example, a program appends 100 bytes at a time, so each mebibyte of its file has ten thousand extents. The
//! leader reads such a range, and proposes it as the body of one `Rewrite` entry, which replaces the extents with one.
//! [`keelfs_fs::fragmentation`] chooses the ranges. This file reads and proposes them, and decides how much time and
//! space that may take. There are two kinds of rewrites:
//!
//! * From time to time, the leader *scans* the files for fragmented *windows*, parts of about one mebibyte. A
//!   [`FragmentationTracker`] lists these windows, and the leader rewrites them.
//! * While a disk is *short of space* ([`ROOM_BYTES`]), the leader also *evacuates* bodies: it copies the little that
//!   files still use of a body, so that the whole body can be freed.
//!
//! Clients must keep most of the bandwidth. So only one rewrite is in flight, and a pause usually follows it:
//!
//! | the rewrite | the pause, as a multiple of the time that the rewrite took |
//! |---|---|
//! | is of a file that is being written, and the credit covers it ([`CREDIT_BYTES_MAX`]) | 0 |
//! | otherwise, if it is urgent ([`URGENT_GAIN_PERCENT`]) or an evacuation, or no client writes | 1 |
//! | otherwise | [`YIELDING_PAUSE_FACTOR`] |

use super::Replica;
use crate::base::blocking::{compute, io_error};
use crate::base::pauses::until_next;
use crate::repair::bodies::repair_body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::fragmentation::{FragmentationTracker, RewritePolicy, SpareCapacity};
use keelfs_fs::{Command, CopiedExtent, LogIndex, REWRITES_FORMAT, Request, Rewrite};
use keelfs_log::{Log, StorageError};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How often the leader looks for fragmentation.
const INTERVAL: Duration = Duration::from_secs(1);
/// The interval with [`Rewriting::Always`].
const EAGER_INTERVAL: Duration = Duration::from_millis(100);
/// A file is *idle* if it has not been written for so long. Otherwise it is *busy*.
const IDLE_TIME: Duration = Duration::from_secs(30);
/// From the start of a scan to the next one, at least so many times the duration of the scan passes.
const SCAN_INTERVAL_FACTOR: u32 = 30;
/// The factor of the long pause, which leaves the bandwidth to clients that write.
const YIELDING_PAUSE_FACTOR: u32 = 4;
/// The *gain* of a rewrite is the bytes that it frees, plus a fixed amount for each extent that it saves. A rewrite is
/// *urgent* if it gains so many bytes for each hundred that it writes.
const URGENT_GAIN_PERCENT: i64 = 150;
/// With a pause after each rewrite, a program could fragment its file faster than the leader defragments it. So each
/// byte that clients write earns a *credit*: one byte of a busy file may be rewritten without a pause. At most so much
/// credit is saved up.
const CREDIT_BYTES_MAX: u64 = 256 << 20;
/// A disk is short of space with less than `ROOM_BYTES` free, or less than one part in `ROOM_PARTS` of what it stores.
const ROOM_BYTES: u64 = 1 << 30;
const ROOM_PARTS: u64 = 4;
/// With less than this free, only urgent rewrites run. A rewrite takes its space at once, but the log frees the small
/// bodies that it replaces only some segments later.
const NON_URGENT_BYTES_MIN: u64 = 512 << 20;
/// With less than this free, no windows are rewritten, and bodies are only evacuated.
const WINDOWS_BYTES_MIN: u64 = 128 << 20;
/// One evacuation may write an eighth of the free space, within these limits. On a full disk, it uses the *reserve*,
/// the space that the log has set aside for that case.
const EVACUATION_BYTES_MIN: u64 = 4 << 20;
const EVACUATION_BYTES_MAX: u64 = 256 << 20;
/// An evacuation needs so much free space, including the reserve. The rest of the reserve is for deletions.
const RESERVE_BYTES_MIN: u64 = 32 << 20;
/// Snapshots of the tree keep the extents that a rewrite replaces, which takes memory. The memory that is left for this
/// is counted again after so long.
const COUNT_INTERVAL: Duration = Duration::from_secs(60);

/// Whether a node rewrites files while it leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rewriting {
    #[default]
    On,
    Off,
    /// For tests: rewrite everything, soon after it was written.
    Always,
}

impl Replica {
    /// Defragment files whenever this node leads. Runs until it is dropped.
    #[inline(never)]
    pub fn defragment_files(&self, mode: Rewriting) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let is_eager = mode == Rewriting::Always;
            let mut rewriter = None;
            let warnings = Repeated::default();
            loop {
                until_next(if is_eager { EAGER_INTERVAL } else { INTERVAL }).await;
                let is_active =
                    mode != Rewriting::Off && self.leading().is_ok() && self.state().format() >= REWRITES_FORMAT;
                if !is_active {
                    rewriter = None;
                    continue;
                }
                let rewriter = rewriter.get_or_insert_with(|| Rewriter::new(self, is_eager));
                let result = rewriter.round().await;
                // An error does not count as a failure if this node has lost its leadership meanwhile.
                if let Err(error) = result
                    && self.leading().is_ok()
                {
                    self.failed_rewrites.fetch_add(1, Relaxed);
                    warnings.warn("failed", format!("cannot defragment a file, trying again later: {error}"));
                }
            }
        })
    }

    /// How many bytes this node has rewritten since it started.
    pub fn rewritten_bytes(&self) -> u64 {
        self.rewritten_bytes.load(Relaxed)
    }

    /// How many rewrites of this node have failed since it started.
    pub fn failed_rewrites(&self) -> u64 {
        self.failed_rewrites.load(Relaxed)
    }
}

/// What a leader remembers between its rewrites. The next leader begins anew.
struct Rewriter<'a> {
    replica: &'a Replica,
    /// The mode is [`Rewriting::Always`].
    is_eager: bool,
    tracker: FragmentationTracker,
    /// The indexes at the last scan.
    scanned: ScannedAt,
    /// The earliest time for the next scan.
    next_scan: Instant,
    /// Earlier times, each with the index that was applied then, oldest first. Only the first may be older than
    /// [`IDLE_TIME`]. This is never empty.
    applied_history: VecDeque<(Instant, LogIndex)>,
    /// No disk was short of space at the last scan.
    has_space: bool,
    /// How many more bytes of memory the snapshots of the tree may take because of rewrites.
    spare_memory: u64,
    /// When `spare_memory` is counted again.
    next_count: Instant,
    /// Prevents a futile search for bodies to evacuate from being repeated. If the last search has found none that is
    /// worth it, this is the last purged entry at that time. The next search waits until a further purge brings new
    /// candidates, or until the tracker has reason to examine all extents again, as after large deletions.
    nothing_to_evacuate_at: Option<LogIndex>,
    /// The bodies that the last evacuation has emptied, and that the log has not freed yet.
    evacuated: BTreeSet<LogIndex>,
    /// The bodies of which no node has an intact copy.
    unreadable: BTreeSet<LogIndex>,
    /// The applied entry after the last rewrite.
    last_rewrite: LogIndex,
    /// See [`CREDIT_BYTES_MAX`].
    credit_bytes: u64,
}

/// The two indexes on which the result of a scan depends, besides the free space.
#[derive(Default, PartialEq, Eq)]
struct ScannedAt {
    applied: LogIndex,
    /// See [`Rewriter::idle_after`].
    idle_after: LogIndex,
}

/// What decides the pause after a rewrite.
#[derive(Clone, Copy)]
struct Pace {
    /// See [`URGENT_GAIN_PERCENT`].
    is_urgent: bool,
    /// The file is being written.
    is_busy: bool,
}

impl Rewriter<'_> {
    fn new(replica: &Replica, is_eager: bool) -> Rewriter<'_> {
        let now = Instant::now();
        Rewriter {
            replica,
            is_eager,
            tracker: FragmentationTracker::default(),
            scanned: ScannedAt::default(),
            next_scan: now,
            applied_history: VecDeque::from([(now, LogIndex(0))]),
            has_space: false,
            spare_memory: 0,
            next_count: now,
            nothing_to_evacuate_at: None,
            evacuated: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            last_rewrite: replica.state().applied(),
            credit_bytes: 0,
        }
    }

    /// Scan and rewrite in turns, until no rewrite is due.
    async fn round(&mut self) -> io::Result<()> {
        loop {
            self.record_applied();
            // A witness lacks the data that a rewrite copies.
            if self.replica.is_witness() || self.would_fill_witness() {
                return Ok(());
            }
            let evacuation = self.scan_if_due();
            for rewrite in evacuation {
                self.rewrite(rewrite, Pace { is_urgent: true, is_busy: false }).await?;
            }

            // Rewrite windows until the next scan is due, but allow at least `INTERVAL` for that. If the windows are
            // done earlier, no work is left.
            let end = self.next_scan.max(Instant::now() + INTERVAL);
            self.rewrite_windows(end).await?;
            let has_finished_early = Instant::now() < end;
            if has_finished_early {
                return Ok(());
            }
        }
    }

    /// Whether rewrites must wait for the sake of a witness.
    ///
    /// Every majority of the voters must include a node that has each live body. So a witness may free a new body only
    /// when the data nodes that have the body are a majority of the voters by themselves. While too few data nodes keep
    /// up, the witness would have to keep all data that is rewritten. In that case, rewrites run only if this node's
    /// own disk is nearly full, and needs the space that they free.
    fn would_fill_witness(&self) -> bool {
        let parts = &self.replica.parts;
        let witnesses = self.replica.witnesses();
        let catching_up = self.replica.catching_up();
        if witnesses.is_empty() {
            return false;
        }
        let keeps_up =
            |node| !witnesses.contains(&node) && parts.disks.has_space(node) && !catching_up.contains_key(&node);
        let can_witnesses_free = parts.voters().have_majority(keeps_up);
        !can_witnesses_free && !parts.disks.is_nearly_full()
    }

    /// Record which entry is applied now, and forget the records that [`Rewriter::idle_after`] no longer needs.
    fn record_applied(&mut self) {
        self.applied_history.push_back((Instant::now(), self.replica.state().applied()));
        while self.applied_history.get(1).is_some_and(|(time, _)| time.elapsed() >= IDLE_TIME) {
            self.applied_history.pop_front();
        }
    }

    /// The entry that was applied [`IDLE_TIME`] ago. A file is idle if it was not written after this entry.
    fn idle_after(&self) -> LogIndex {
        let (_, applied) = self.applied_history[0];
        applied
    }

    /// Scan the files and update the tracker, if that is due and something may have changed. Returns the rewrites of an
    /// evacuation, if a disk is short of space.
    fn scan_if_due(&mut self) -> Vec<Rewrite> {
        let began = Instant::now();
        let current = ScannedAt { applied: self.replica.state().applied(), idle_after: self.idle_after() };
        // With the same indexes, another scan would find nothing new. But while a disk is short of space, scans go on:
        // space may have been freed, or the next evacuation may have become due.
        let is_unchanged = current == self.scanned && self.has_space;
        if began < self.next_scan || is_unchanged {
            return Vec::new();
        }
        let evacuation = compute(|| {
            self.measure_room();
            let has_visited_all_extents = self.with_policy(|policy, tracker| tracker.update(policy));
            if has_visited_all_extents {
                self.nothing_to_evacuate_at = None;
            }
            self.plan_evacuation()
        });
        self.scanned = current;
        self.next_scan = began + SCAN_INTERVAL_FACTOR * began.elapsed();
        evacuation
    }

    /// Update `has_space`, and from time to time `spare_memory`.
    fn measure_room(&mut self) {
        let parts = &self.replica.parts;
        let needed = if self.is_eager { 0 } else { ROOM_BYTES.max(parts.log.bytes_on_disk() / ROOM_PARTS) };
        self.has_space = parts.disks.least_free() > needed;
        if Instant::now() >= self.next_count {
            self.spare_memory = self.replica.state().spare_snapshot_memory();
            self.next_count = Instant::now() + COUNT_INTERVAL;
        }
    }

    /// Call `ask` with the policy, which decides what is worth a rewrite in the current state, and with the tracker.
    fn with_policy<T>(&mut self, ask: impl FnOnce(&RewritePolicy, &mut FragmentationTracker) -> T) -> T {
        let state = &self.replica.state();
        let log = &self.replica.parts.log;
        let idle_after = self.idle_after();
        // The policy takes a body without a length as unreadable, and plans no rewrite of it.
        let body_length = &|index: LogIndex| log.body_length(index.0).filter(|_| !self.unreadable.contains(&index));
        let room = match (self.has_space, self.spare_memory) {
            (false, _) => SpareCapacity::NoSpace,
            (true, 0) => SpareCapacity::NoMemory,
            (true, _) => SpareCapacity::Plenty,
        };
        let policy = RewritePolicy { state, body_length, room, rested: idle_after, is_eager: self.is_eager };
        ask(&policy, &mut self.tracker)
    }

    /// The rewrites of the next evacuation, if one is due.
    fn plan_evacuation(&mut self) -> Vec<Rewrite> {
        let state = self.replica.state();
        let log = &self.replica.parts.log;
        // An evacuation begins only when the log has freed the bodies that the last one has emptied. A backup that
        // still reads them may delay that. A body to which a file still refers was not emptied, and is not waited for.
        self.evacuated.retain(|index| log.has_body(index.0) && !state.refers_to(*index));
        // The log frees only the bodies of purged entries, so evacuating later ones would gain nothing yet.
        let purged = LogIndex(log.state().last_purged.map_or(0, |id| id.index));
        let is_due = !self.has_space && self.evacuated.is_empty() && self.nothing_to_evacuate_at != Some(purged);
        if !is_due || log.free_space().with_reserve < RESERVE_BYTES_MIN {
            return Vec::new();
        }

        let budget = (self.replica.parts.disks.least_free() / 8).clamp(EVACUATION_BYTES_MIN, EVACUATION_BYTES_MAX);
        let rewrites = self.with_policy(|policy, _| policy.rewrites_for_full_disks(purged, budget));
        self.evacuated = rewrites.iter().flat_map(|rewrite| &rewrite.extents).map(|extent| extent.index).collect();
        self.nothing_to_evacuate_at = rewrites.is_empty().then_some(purged);
        rewrites
    }

    /// Rewrite the fragmented windows that the tracker has found, until the time `end`.
    async fn rewrite_windows(&mut self, end: Instant) -> io::Result<()> {
        // Each rewrite is one more body that a member must receive to catch up, and that the disks must store.
        let allows_non_urgent =
            self.replica.catching_up().is_empty() && self.replica.parts.disks.least_free() >= NON_URGENT_BYTES_MIN;
        let gain_min = if allows_non_urgent { 0 } else { URGENT_GAIN_PERCENT };
        for window in self.tracker.due(gain_min) {
            // `has_space` is about the fullest data node at the last scan. `writable_bytes` is what a majority can
            // still store now.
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

    /// Read the data of one rewrite, propose it, and pause.
    async fn rewrite(&mut self, rewrite: Rewrite, pace: Pace) -> io::Result<()> {
        let replica = self.replica;
        let began = Instant::now();
        let Some(body) = self.read_or_repair(&rewrite).await else { return Ok(()) };
        let bytes = body.len() as u64;
        // The memory that the snapshots of the tree will take for the replaced extents.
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

    /// Update the credit after a rewrite of so many bytes. Returns the length of the pause after the rewrite, as a
    /// multiple of the time that the rewrite took.
    fn pause_factor(&mut self, bytes: u64, Pace { is_urgent, is_busy }: Pace) -> u32 {
        let log = &self.replica.parts.log;
        let applied = self.replica.state().applied();
        let previous = std::mem::replace(&mut self.last_rewrite, applied);
        // What the log has gained between the two rewrites, apart from this rewrite, was written by clients.
        let since_previous = log.bytes_since(previous.0);
        let since_applied = log.bytes_since(applied.0);
        let bytes_of_clients = since_previous.saturating_sub(since_applied + bytes);
        self.credit_bytes = CREDIT_BYTES_MAX.min(self.credit_bytes + bytes_of_clients);
        if is_busy && self.credit_bytes >= bytes {
            self.credit_bytes -= bytes;
            return 0;
        }
        // Without clients, this rewrite would be the only entry since the previous one.
        let do_clients_write = applied.0 > previous.0 + 1;
        if do_clients_write && !is_urgent { YIELDING_PAUSE_FACTOR } else { 1 }
    }

    /// Read the data of a rewrite. `None`: a body is damaged, or was freed meanwhile. This function has then tried to
    /// repair the body, and a later round tries the rewrite again.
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

/// Read and join the data of these extents. The log verifies the checksums. The error names the extent that has failed.
fn read(log: &Log, extents: &[CopiedExtent]) -> Result<Bytes, (CopiedExtent, StorageError)> {
    let mut parts = Vec::new();
    for extent in extents {
        let part = log.read_body(extent.index.0, extent.offset, extent.length).map_err(|error| (*extent, error))?;
        parts.push(part);
    }
    Ok(parts.concat().into())
}
