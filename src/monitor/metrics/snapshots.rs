//! The metrics of the snapshots of the tree.
//!
//! A user takes a snapshot by hand, or a *schedule* takes one at intervals. When the disks or the memory run short, the
//! cluster deletes scheduled snapshots *early*. It *spares* the newest snapshot of each schedule, and all manual ones.

use super::text::Writer;
use crate::fs::{ClusterTime, Ino, LogIndex, Schedule, Shortage, SnapshotEntry, SnapshotSize};
use crate::monitor::{label, names};
use crate::raft::{Replica, compute};
use crate::text::unicode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Result;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// If counting the sizes took 1 s, the result is reused for 100 s. So counting takes at most a hundredth of the node's
/// time, however often somebody asks for the metrics.
const REUSE_FACTOR: u32 = 100;
/// The state machine repeats a failed run of a schedule within this time.
const RETRY_TIME: Duration = Duration::from_secs(60);

/// A cache of the sizes of the snapshots, which take long to count.
#[derive(Default)]
pub struct Sizes(Mutex<SizeCount>);

/// The result of counting the sizes once. In each map, a snapshot is identified by the log index at which it was taken.
#[derive(Clone, Default)]
struct SizeCount {
    sizes: BTreeMap<LogIndex, SnapshotSize>,
    /// For each spared snapshot of a schedule, the bytes of its data that the live tree no longer uses.
    spared_bytes: BTreeMap<LogIndex, u64>,
    /// Until when this count is used. `None`: nothing was counted yet.
    valid_until: Option<Instant>,
}

impl Sizes {
    /// The cached sizes, which are counted again first if they have expired.
    fn current(&self, replica: &Replica) -> SizeCount {
        compute(|| {
            let mut count = self.0.lock();
            let began = Instant::now();
            if count.valid_until.is_none_or(|until| until <= began) {
                let state = replica.state();
                let body_length = &|index| replica.body_length(index);
                count.sizes = state.snapshot_sizes_with(body_length);
                count.spared_bytes = state.spared_bytes(body_length);
                count.valid_until = Some(began + began.elapsed() * REUSE_FACTOR);
            }
            count.clone()
        })
    }
}

pub fn write(writer: &mut Writer, replica: &Replica, cache: &Sizes) -> Result {
    let state = replica.state();
    // The snapshots that contain the root directory are all snapshots. The oldest comes first.
    let all = state.snapshots_with(Ino::ROOT, Ino::ROOT);
    let settings = state.snapshot_settings();
    let SizeCount { sizes, spared_bytes, .. } = cache.current(replica);

    // A snapshot that is newer than the cached count has the size 0.
    let size = |snapshot: &SnapshotEntry| sizes.get(&snapshot.index).copied().unwrap_or_default();
    let disk_bytes: u64 = all.iter().map(|snapshot| size(snapshot).disk_bytes).sum();
    let memory_bytes: u64 = all.iter().map(|snapshot| size(snapshot).memory_bytes).sum();
    writer.gauge(names::TREE_SNAPSHOTS, "Snapshots of the tree", all.len() as u64)?;
    writer.gauge(names::TREE_SNAPSHOTS_DISK_BYTES, "Data that only they have", disk_bytes)?;
    writer.gauge(names::TREE_SNAPSHOTS_MEMORY_BYTES, "The memory that they are charged", memory_bytes)?;
    writer.gauge("keelfs_tree_snapshots_memory_limit_bytes", "The limit of that", settings.memory_bytes_max as f64)?;

    let help = "When the newest of them was taken, since 1970";
    writer.gauges(
        names::TREE_SNAPSHOT_NEWEST_TIMESTAMP_SECONDS,
        help,
        label::NAME,
        all.last().map(name_and_seconds),
    )?;
    let manual = all.iter().filter(|snapshot| snapshot.schedule.is_none());
    let help = "The same for each that no schedule has taken";
    writer.gauges(names::TREE_SNAPSHOT_MANUAL_TIMESTAMP_SECONDS, help, label::NAME, manual.map(name_and_seconds))?;

    let spared = all.iter().filter_map(|snapshot| {
        let bytes = spared_bytes.get(&snapshot.index)?;
        Some((unicode(snapshot.name.as_bytes()), *bytes))
    });
    let help = "Deleted data in the newest snapshot of each schedule";
    writer.gauges(names::TREE_SNAPSHOT_SPARED_BYTES, help, label::NAME, spared)?;
    let deletion =
        state.early_deletion().map(|early| (shortage_name(early.shortage), early.time.seconds.max(0) as u64));
    let help = "When scheduled snapshots were last deleted to make room, and what was full";
    writer.gauges(names::TREE_SNAPSHOT_EARLY_DELETION_TIMESTAMP_SECONDS, help, label::FULL, deletion)?;

    let failing = settings.schedules.iter().map(|(name, schedule)| {
        let newest = all.iter().rfind(|snapshot| snapshot.schedule.as_ref() == Some(name));
        (unicode(name.as_bytes()), has_failed(schedule, newest, state.cluster_time()).into())
    });
    let help = "1 if the last run of the schedule has failed";
    writer.gauges(names::TREE_SNAPSHOT_SCHEDULE_FAILING, help, label::NAME, failing)
}

/// The name of a snapshot, and when it was taken, since 1970.
fn name_and_seconds(snapshot: &SnapshotEntry) -> (String, u64) {
    (unicode(snapshot.name.as_bytes()), snapshot.time.seconds.max(0) as u64)
}

/// Whether the last run of a schedule has failed. `newest` is the newest snapshot of that schedule.
fn has_failed(schedule: &Schedule, newest: Option<&SnapshotEntry>, now: ClusterTime) -> bool {
    if schedule.failure != Some(Shortage::Disks) {
        return schedule.failure.is_some();
    }

    // `Shortage::Disks` does not prove a failed run: the state also records it if the run has succeeded, and snapshots
    // of the schedule were deleted early since. So the run counts as failed only if both of these signs are present.
    // Neither suffices alone:
    //
    // * The newest snapshot is older than the schedule's interval. But a run that finds the tree unchanged also takes
    //   no snapshot.
    // * The next run is near, because it is a retry. But a regular run may be near too.
    let taken =
        newest.and_then(|snapshot| UNIX_EPOCH.checked_add(Duration::from_secs(snapshot.time.seconds.max(0) as u64)));
    let age = taken.and_then(|time| time.elapsed().ok());
    // Without an age, no snapshot shows a recent success: the schedule has none, or its time is ahead of this clock.
    let is_overdue = age.is_none_or(|age| age >= Duration::from_nanos(schedule.every_ns));
    let is_retry_near = Duration::from_nanos(schedule.next.0.saturating_sub(now.0)) <= RETRY_TIME;
    is_overdue && is_retry_near
}

fn shortage_name(shortage: Shortage) -> &'static str {
    match shortage {
        Shortage::Count => "count",
        Shortage::Memory => "memory",
        Shortage::Disks => "disks",
    }
}
