//! The metrics of the snapshots of the tree.

use super::text::Writer;
use crate::fs::{ClusterTime, Ino, LogIndex, Schedule, Shortage, SnapshotEntry, SnapshotSize};
use crate::monitor::{label, names};
use crate::raft::{Replica, compute};
use crate::text::unicode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Result;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// A count of the sizes is used for so many times as long as it took. So counting takes at most a hundredth of the time,
/// however often somebody asks.
const REUSE_FACTOR: u32 = 100;
/// The state machine repeats a failed run of a schedule within this time.
const RETRY_TIME: Duration = Duration::from_secs(60);

/// A cache of the sizes of the snapshots, which take long to count.
#[derive(Default)]
pub struct Sizes(Mutex<SizeCount>);

/// One count of the sizes. Each map has the index of a snapshot as its key.
#[derive(Clone, Default)]
struct SizeCount {
    sizes: BTreeMap<LogIndex, SnapshotSize>,
    /// The deleted data in the newest snapshot of each schedule.
    spared_bytes: BTreeMap<LogIndex, u64>,
    /// Until when this count is used. `None`: nothing was counted yet.
    valid_until: Option<Instant>,
}

impl Sizes {
    fn of(&self, replica: &Replica) -> SizeCount {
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

pub fn write(writer: &mut Writer, replica: &Replica, sizes: &Sizes) -> Result {
    let state = replica.state();
    let all = state.snapshots_with(Ino::ROOT, Ino::ROOT);
    let settings = state.snapshot_settings();
    let SizeCount { sizes, spared_bytes, .. } = sizes.of(replica);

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
    let deletion = state.early_deletion().map(|early| (label(early.shortage), early.time.seconds.max(0) as u64));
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

/// Whether the last run has failed. `newest`: the newest snapshot of the schedule.
///
/// When full disks cost a schedule its older snapshots, the state records the same failure, and keeps it until the next
/// run. But then no snapshot is overdue, or at least no retry is near.
fn has_failed(schedule: &Schedule, newest: Option<&SnapshotEntry>, now: ClusterTime) -> bool {
    if schedule.failure != Some(Shortage::Disks) {
        return schedule.failure.is_some();
    }
    let taken =
        newest.and_then(|snapshot| UNIX_EPOCH.checked_add(Duration::from_secs(snapshot.time.seconds.max(0) as u64)));
    let age = taken.and_then(|time| time.elapsed().ok());
    let is_overdue = age.is_none_or(|age| age >= Duration::from_nanos(schedule.every_ns));
    let is_retry_near = Duration::from_nanos(schedule.next.0.saturating_sub(now.0)) <= RETRY_TIME;
    is_overdue && is_retry_near
}

fn label(shortage: Shortage) -> &'static str {
    match shortage {
        Shortage::Count => "count",
        Shortage::Memory => "memory",
        Shortage::Disks => "disks",
    }
}
