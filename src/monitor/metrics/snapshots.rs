//! The metrics of the snapshots of the tree.

use super::text::Writer;
use crate::{label, names};
use keelfs_base::text::unicode;
use keelfs_fs::{Ino, LogIndex, SnapshotEntry, SnapshotSize};
use keelfs_raft::{Replica, compute};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Result;
use std::time::Instant;

/// If counting the sizes took 1 s, the result is reused for 100 s. So counting takes at most a hundredth of the node's
/// time.
const REUSE_FACTOR: u32 = 100;

/// A cache of the sizes of the snapshots, which take long to count.
#[derive(Default)]
pub struct Sizes(Mutex<SizeCount>);

#[derive(Clone, Default)]
struct SizeCount {
    sizes: BTreeMap<LogIndex, SnapshotSize>,
    valid_until: Option<Instant>,
}

impl Sizes {
    fn current(&self, replica: &Replica) -> SizeCount {
        compute(|| {
            let mut count = self.0.lock();
            let began = Instant::now();
            if count.valid_until.is_none_or(|until| until <= began) {
                count.sizes = replica.state().snapshot_sizes_with(&|index| replica.body_length(index));
                count.valid_until = Some(began + began.elapsed() * REUSE_FACTOR);
            }
            count.clone()
        })
    }
}

pub fn write(writer: &mut Writer, replica: &Replica, cache: &Sizes) -> Result {
    let state = replica.state();
    // Every snapshot contains the root. The oldest comes first.
    let all = state.snapshots_with(Ino::ROOT, Ino::ROOT);
    let settings = state.snapshot_settings();
    let SizeCount { sizes, .. } = cache.current(replica);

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

    let kept = all.iter().map(|snapshot| (unicode(snapshot.name.as_bytes()), size(snapshot).disk_bytes));
    let help = "Deleted data that this snapshot has, and no newer one";
    writer.gauges(names::TREE_SNAPSHOT_DISK_BYTES, help, label::NAME, kept)?;

    let schedules = settings.schedules.iter();
    let failing = schedules.map(|(name, schedule)| (unicode(name.as_bytes()), schedule.failure.is_some().into()));
    let help = "1 if the last run of the schedule has failed";
    writer.gauges(names::TREE_SNAPSHOT_SCHEDULE_FAILING, help, label::NAME, failing)
}

fn name_and_seconds(snapshot: &SnapshotEntry) -> (String, u64) {
    (unicode(snapshot.name.as_bytes()), snapshot.time.seconds.max(0) as u64)
}
