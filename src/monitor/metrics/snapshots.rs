//! The metrics of the snapshots of the tree.

use super::text::Writer;
use crate::fs::{ClusterTime, Ino, LogIndex, Name, Schedule, Shortage, SnapshotEntry, SnapshotSize};
use crate::raft::{Replica, compute};
use crate::text::unicode;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Result;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Counting the sizes takes at most one part in so many of the time, however often somebody asks.
const PAUSE_FACTOR: u32 = 100;
/// The state machine repeats a failed run of a schedule within this time.
const RETRY_TIME: Duration = Duration::from_secs(60);

/// The sizes that were counted last, and until when they are used.
#[derive(Default)]
pub struct Sizes(Mutex<(Counted, Option<Instant>)>);

#[derive(Clone, Default)]
struct Counted {
    sizes: BTreeMap<LogIndex, SnapshotSize>,
    spared_bytes: BTreeMap<LogIndex, u64>,
}

impl Sizes {
    fn of(&self, replica: &Replica) -> Counted {
        compute(|| {
            let (mut last, began) = (self.0.lock(), Instant::now());
            if last.1 <= Some(began) {
                let state = replica.state();
                let lengths = &|index| replica.body_length(index);
                let counted =
                    Counted { sizes: state.snapshot_sizes_with(lengths), spared_bytes: state.spared_bytes(lengths) };
                *last = (counted, Some(began + began.elapsed() * PAUSE_FACTOR));
            }
            last.0.clone()
        })
    }
}

pub fn write(writer: &mut Writer, replica: &Replica, sizes: &Sizes) -> Result {
    let state = replica.state();
    let all = state.snapshots_with(Ino::ROOT, Ino::ROOT);
    let settings = state.snapshot_settings();
    let Counted { sizes, spared_bytes } = sizes.of(replica);
    let size = |snapshot: &SnapshotEntry| sizes.get(&snapshot.index).copied().unwrap_or_default();
    let disk = all.iter().map(|snapshot| size(snapshot).disk_bytes);
    let memory = all.iter().map(|snapshot| size(snapshot).memory_bytes);
    writer.gauge("keelfs_tree_snapshots", "Snapshots of the tree", all.len() as u64)?;
    writer.gauge("keelfs_tree_snapshots_disk_bytes", "Data that only they have", disk.sum::<u64>())?;
    writer.gauge("keelfs_tree_snapshots_memory_bytes", "The memory that they are charged", memory.sum::<u64>())?;
    writer.gauge("keelfs_tree_snapshots_memory_limit_bytes", "The limit of that", settings.memory_bytes_max as f64)?;
    let time = |snapshot: &SnapshotEntry| (unicode(snapshot.name.as_bytes()), snapshot.time.seconds.max(0) as u64);
    let help = "When the newest of them was taken, since 1970";
    writer.gauges("keelfs_tree_snapshot_newest_timestamp_seconds", help, "name", all.last().map(time))?;
    let manual = all.iter().filter(|snapshot| snapshot.schedule.is_none());
    let help = "The same for each that no schedule has taken";
    writer.gauges("keelfs_tree_snapshot_manual_timestamp_seconds", help, "name", manual.map(time))?;
    let spared =
        |snapshot: &SnapshotEntry| Some((unicode(snapshot.name.as_bytes()), *spared_bytes.get(&snapshot.index)?));
    let help = "Deleted data in the newest snapshot of each schedule";
    writer.gauges("keelfs_tree_snapshot_spared_bytes", help, "name", all.iter().filter_map(spared))?;
    let deletion = state.early_deletion().map(|early| (label(early.shortage), early.time.seconds.max(0) as u64));
    let help = "When scheduled snapshots were last deleted to make room, and what was full";
    writer.gauges("keelfs_tree_snapshot_early_deletion_timestamp_seconds", help, "full", deletion)?;
    let fails = |name: &Name, schedule: &Schedule| {
        let newest = all.iter().rfind(|snapshot| snapshot.schedule.as_ref() == Some(name));
        has_failed(schedule, newest, state.cluster_time())
    };
    let failing =
        settings.schedules.iter().map(|(name, schedule)| (unicode(name.as_bytes()), fails(name, schedule).into()));
    let help = "1 if the last run of the schedule has failed";
    writer.gauges("keelfs_tree_snapshot_schedule_failing", help, "name", failing)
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
