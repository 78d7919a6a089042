//! The leader rewrites worn ranges of files. [`keelfs_fs::wear`] chooses them; this file reads and proposes them, and
//! decides how much time and space that may take.

use super::Replica;
use crate::base::blocking::{compute, io_error};
use crate::base::pauses::until_next;
use crate::repair::bodies::repair_body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::wear::{Judge, Room, Survey};
use keelfs_fs::{Command, CopiedExtent, LogIndex, REWRITES_FORMAT, Request, Rewrite};
use keelfs_log::{Log, StorageError};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How often the leader looks for wear.
const INTERVAL: Duration = Duration::from_secs(1);
const EAGER_INTERVAL: Duration = Duration::from_millis(100);
/// A file rests if it has not been written for so long.
const REST_TIME: Duration = Duration::from_secs(30);
/// Looking for wear takes at most one part in so many of the time.
const SURVEY_PARTS: u32 = 30;
/// The pause after a rewrite is as long as the rewrite, and so many times as long while clients write, …
const BUSY_PAUSE_FACTOR: u32 = 4;
/// … unless the rewrite frees so much that it is urgent. Only those run while a member catches up.
const URGENT_GAIN_PERCENT: i64 = 150;
/// Rewrites of busy files must keep up with their writers. They need no pause for as many bytes as clients have written,
/// of which so many can be saved up.
const CREDIT_BYTES_MAX: u64 = 256 << 20;
/// A disk is nearly full with less than this free, or less than one part in so many of what it stores.
const ROOM_BYTES: u64 = 1 << 30;
const ROOM_PARTS: u64 = 4;
/// With less than this free, only urgent rewrites run. The log frees small bodies only some segments later.
const JOINS_BYTES_MIN: u64 = 512 << 20;
/// With less than this free, only whole bodies are rewritten.
const WINDOWS_BYTES_MIN: u64 = 128 << 20;
/// One round of those may take an eighth of the free space, within these limits. A full disk has it in its reserve, …
const RELIEF_BYTES_MIN: u64 = 4 << 20;
const RELIEF_BYTES_MAX: u64 = 256 << 20;
/// … if so much of that is left. The rest is for deletions.
const RESERVE_BYTES_MIN: u64 = 32 << 20;
/// How often the memory of the snapshots is counted.
const COUNT_INTERVAL: Duration = Duration::from_secs(60);

/// Whether a node rewrites files while it leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rewriting {
    #[default]
    On,
    Off,
    /// For tests: everything, soon after it was written.
    Always,
}

impl Replica {
    /// Runs until it is dropped.
    #[inline(never)]
    pub fn defragment_files(&self, mode: Rewriting) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let is_eager = mode == Rewriting::Always;
            let mut rewriter = None;
            let warnings = Repeated::default();
            loop {
                until_next(if is_eager { EAGER_INTERVAL } else { INTERVAL }).await;
                if mode == Rewriting::Off || self.leading().is_err() || self.state().format() < REWRITES_FORMAT {
                    rewriter = None;
                    continue;
                }
                let rewriter = rewriter.get_or_insert_with(|| Rewriter::new(self, is_eager));
                // A rewrite that ends with the leadership has not failed.
                if let Err(error) = rewriter.round().await
                    && self.leading().is_ok()
                {
                    self.failed_rewrites.fetch_add(1, Relaxed);
                    warnings.warn("failed", format!("cannot defragment a file, trying again later: {error}"));
                }
            }
        })
    }

    /// What this node has rewritten since it started.
    pub fn rewritten_bytes(&self) -> u64 {
        self.rewritten_bytes.load(Relaxed)
    }

    /// How many of its rewrites have failed since it started.
    pub fn failed_rewrites(&self) -> u64 {
        self.failed_rewrites.load(Relaxed)
    }
}

/// What a leader remembers. The next one begins anew.
struct Rewriter<'a> {
    replica: &'a Replica,
    is_eager: bool,
    survey: Survey,
    /// The applied entry and the one for [`Judge::rested`] at the last survey.
    surveyed: (LogIndex, LogIndex),
    next_survey: Instant,
    /// The applied entry at earlier times. Only the first may be older than [`REST_TIME`].
    marks: VecDeque<(Instant, LogIndex)>,
    has_space: bool,
    spare_memory: u64,
    next_count: Instant,
    /// The purge point at which no whole body was worth a rewrite.
    relieved_at: Option<LogIndex>,
    /// The bodies that the last relief should free.
    victims: BTreeSet<LogIndex>,
    /// No node has an intact copy of these.
    unreadable: BTreeSet<LogIndex>,
    /// The applied entry after the last rewrite.
    last_rewrite: LogIndex,
    credit_bytes: u64,
}

/// What decides the pause after a rewrite.
#[derive(Clone, Copy)]
struct Pace {
    is_urgent: bool,
    is_busy: bool,
}

impl Rewriter<'_> {
    fn new(replica: &Replica, is_eager: bool) -> Rewriter<'_> {
        let now = Instant::now();
        Rewriter {
            replica,
            is_eager,
            survey: Survey::default(),
            surveyed: Default::default(),
            next_survey: now,
            marks: VecDeque::from([(now, LogIndex(0))]),
            has_space: false,
            spare_memory: 0,
            next_count: now,
            relieved_at: None,
            victims: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            last_rewrite: replica.state().applied(),
            credit_bytes: 0,
        }
    }

    async fn round(&mut self) -> io::Result<()> {
        loop {
            self.mark_time();
            if self.replica.is_witness() || self.would_fill_witness() {
                return Ok(());
            }
            for rewrite in self.look() {
                self.rewrite(rewrite, Pace { is_urgent: true, is_busy: false }).await?;
            }
            let end = self.next_survey.max(Instant::now() + INTERVAL);
            self.rewrite_windows(end).await?;
            if Instant::now() < end {
                return Ok(());
            }
        }
    }

    /// While the horizon stands still, a witness would keep all old data that is rewritten. Rewrites then run only
    /// if this node needs the space.
    fn would_fill_witness(&self) -> bool {
        let (parts, witnesses) = (&self.replica.parts, self.replica.witnesses());
        let catching_up = self.replica.catching_up();
        let keeps_up =
            |node| !witnesses.contains(&node) && parts.disks.has_space(node) && !catching_up.contains_key(&node);
        !witnesses.is_empty() && !parts.voters().have_majority(keeps_up) && !parts.disks.is_nearly_full()
    }

    fn mark_time(&mut self) {
        self.marks.push_back((Instant::now(), self.replica.state().applied()));
        while self.marks.get(1).is_some_and(|(time, _)| time.elapsed() >= REST_TIME) {
            self.marks.pop_front();
        }
    }

    /// Update the survey, if something may have changed. Returns the relief for disks that are nearly full.
    fn look(&mut self) -> Vec<Rewrite> {
        let (began, now) = (Instant::now(), (self.replica.state().applied(), self.marks[0].1));
        if began < self.next_survey || (now == self.surveyed && self.has_space) {
            return Vec::new();
        }
        let relief = compute(|| {
            self.measure_room();
            if self.judged(|judge, survey| survey.update(judge)) {
                self.relieved_at = None;
            }
            self.relief()
        });
        (self.surveyed, self.next_survey) = (now, began + SURVEY_PARTS * began.elapsed());
        relief
    }

    fn measure_room(&mut self) {
        let parts = &self.replica.parts;
        let needed = if self.is_eager { 0 } else { ROOM_BYTES.max(parts.log.bytes_on_disk() / ROOM_PARTS) };
        self.has_space = parts.disks.least_free() > needed;
        if Instant::now() >= self.next_count {
            self.spare_memory = self.replica.state().spare_snapshot_memory();
            self.next_count = Instant::now() + COUNT_INTERVAL;
        }
    }

    fn judged<T>(&mut self, ask: impl FnOnce(&Judge, &mut Survey) -> T) -> T {
        let (state, log) = (&self.replica.state(), &self.replica.parts.log);
        let body_length = &|index: LogIndex| log.body_length(index.0).filter(|_| !self.unreadable.contains(&index));
        let room = match (self.has_space, self.spare_memory) {
            (false, _) => Room::NoSpace,
            (true, 0) => Room::NoMemory,
            (true, _) => Room::Plenty,
        };
        ask(&Judge { state, body_length, room, rested: self.marks[0].1, is_eager: self.is_eager }, &mut self.survey)
    }

    /// A round begins only when the last one has returned its space. A backup may delay that.
    fn relief(&mut self) -> Vec<Rewrite> {
        let (state, log) = (self.replica.state(), &self.replica.parts.log);
        self.victims.retain(|index| log.has_body(index.0) && !state.refers_to(*index));
        let purged = LogIndex(log.state().last_purged.map_or(0, |id| id.index));
        let is_due = !self.has_space && self.victims.is_empty() && self.relieved_at != Some(purged);
        if !is_due || log.free_space().with_reserve < RESERVE_BYTES_MIN {
            return Vec::new();
        }
        let budget = (self.replica.parts.disks.least_free() / 8).clamp(RELIEF_BYTES_MIN, RELIEF_BYTES_MAX);
        let rewrites = self.judged(|judge, _| judge.relief(purged, budget));
        self.victims = rewrites.iter().flat_map(|rewrite| &rewrite.extents).map(|extent| extent.index).collect();
        self.relieved_at = rewrites.is_empty().then_some(purged);
        rewrites
    }

    async fn rewrite_windows(&mut self, end: Instant) -> io::Result<()> {
        let is_at_ease =
            self.replica.catching_up().is_empty() && self.replica.parts.disks.least_free() >= JOINS_BYTES_MIN;
        let gain_min = if is_at_ease { 0 } else { URGENT_GAIN_PERCENT };
        for window in self.survey.due(gain_min) {
            let is_too_full = !self.has_space && self.replica.writable_bytes() < WINDOWS_BYTES_MIN;
            if is_too_full || Instant::now() >= end {
                break;
            }
            let Some(worn) = compute(|| self.judged(|judge, survey| survey.examine(judge, window))) else { continue };
            let pace = Pace { is_urgent: worn.gain_percent >= URGENT_GAIN_PERCENT, is_busy: worn.is_busy };
            for rewrite in worn.rewrites {
                self.rewrite(rewrite, pace).await?;
            }
        }
        Ok(())
    }

    /// One at a time, with a pause after it.
    async fn rewrite(&mut self, rewrite: Rewrite, pace: Pace) -> io::Result<()> {
        let (replica, began) = (self.replica, Instant::now());
        let Some(body) = self.read_or_repair(&rewrite).await else { return Ok(()) };
        let (bytes, charge) = (body.len() as u64, replica.state().charge_of(&rewrite));
        let outcome = replica.propose(Request::sessionless(Command::Rewrite(rewrite)), body).await;
        outcome.map_err(io_error)?.map_err(io_error)?;
        replica.rewritten_bytes.fetch_add(bytes, Relaxed);
        self.spare_memory = self.spare_memory.saturating_sub(charge);
        let factor = self.pause_factor(bytes, pace);
        if factor > 0 {
            sleep(factor * began.elapsed().min(REST_TIME)).await;
        }
        Ok(())
    }

    /// After a rewrite of so many bytes.
    fn pause_factor(&mut self, bytes: u64, Pace { is_urgent, is_busy }: Pace) -> u32 {
        let (log, now) = (&self.replica.parts.log, self.replica.state().applied());
        let before = std::mem::replace(&mut self.last_rewrite, now);
        let of_clients = log.bytes_since(before.0).saturating_sub(log.bytes_since(now.0) + bytes);
        self.credit_bytes = CREDIT_BYTES_MAX.min(self.credit_bytes + of_clients);
        if is_busy && self.credit_bytes >= bytes {
            self.credit_bytes -= bytes;
            return 0;
        }
        let do_clients_write = now.0 > before.0 + 1;
        if do_clients_write && !is_urgent { BUSY_PAUSE_FACTOR } else { 1 }
    }

    /// `None`: a body is damaged, or no longer used. The window stays due.
    async fn read_or_repair(&mut self, rewrite: &Rewrite) -> Option<Bytes> {
        let replica = self.replica;
        let log = &replica.parts.log;
        let (extent, damage) = match compute(|| read(log, &rewrite.extents)) {
            Ok(body) => return Some(body),
            Err(failed) => failed,
        };
        repair_body(&replica.parts, &replica.repairing, extent.index, &damage.to_string()).await;
        if replica.state().refers_to(extent.index) && compute(|| read(log, &[extent])).is_err() {
            self.unreadable.insert(extent.index);
        }
        None
    }
}

/// The log verifies the checksums.
fn read(log: &Log, extents: &[CopiedExtent]) -> Result<Bytes, (CopiedExtent, StorageError)> {
    let read = |it: &CopiedExtent| log.read_body(it.index.0, it.offset, it.length).map_err(|error| (*it, error));
    let parts: Vec<Bytes> = extents.iter().map(read).collect::<Result<_, _>>()?;
    Ok(parts.concat().into())
}
