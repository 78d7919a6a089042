//! Taking and deleting snapshots of the tree. A snapshot is a clone of the state, so taking one is cheap. When disks,
//! memory or the list of snapshots are full, a new snapshot is refused.
//!
//! Releases up to 0.11.0 deleted the oldest scheduled snapshots instead. Their entries must still replay, which is the
//! only use of the code for such *early* deletions.

use crate::state::snapshots::{SnapshotRecord, Snapshots};
use crate::state::{Entry, State};
use crate::{
    ClusterTime, EarlyDeletion, INODE_MASK, LogIndex, NUMBER_MASK, Name, Outcome, Refusal, Reply, Schedule, Shortage,
    SnapshotCommand, Verdict, is_snapshot_name,
};
use keelfs_base::limits::{SCHEDULE_INTERVALS_NS, SCHEDULE_NAME_BYTES_MAX, SNAPSHOTS_MAX};
use std::collections::BTreeSet;

/// A schedule that has failed tries again after this time at the latest.
const RETRY_NS: u64 = 60_000_000_000;
/// The refusal if the list of snapshots is full, or if the inodes of another snapshot could not be numbered.
const TOO_MANY: Refusal = Refusal::NoSnapshot(Shortage::Count);

impl State {
    pub(super) fn apply_snapshot_command(&mut self, entry: &Entry, command: &SnapshotCommand) -> Outcome {
        if entry.credentials.uid != 0 {
            return Err(Refusal::NotPermitted);
        }
        match command {
            SnapshotCommand::Create { name, verdict } => {
                self.take_snapshot(entry, name, None, *verdict)?;
                return Ok(Reply::Committed { index: entry.index, versions: Vec::new() });
            }
            SnapshotCommand::Delete { name } => {
                if !self.has_snapshot(name) {
                    return Err(Refusal::NoSuchName);
                }
                self.snapshots.remove(|record| record.name == *name);
            }
            SnapshotCommand::Schedule { name, every_ns, keep } => self.set_schedule(entry, name, *every_ns, *keep)?,
            SnapshotCommand::Unschedule { name } => {
                self.snapshots.schedules.remove(name).ok_or(Refusal::NoSuchName)?;
            }
            SnapshotCommand::SetMemoryLimit { bytes } => self.snapshots.counters.memory_bytes_max = *bytes,
            SnapshotCommand::RunSchedule { schedule, name, verdict } => {
                self.run_schedule(entry, schedule, name, *verdict)?
            }
            SnapshotCommand::GiveUp { through } => self.delete_for_full_disks(entry, *through),
        }
        Ok(Reply::Done)
    }

    fn has_snapshot(&self, name: &Name) -> bool {
        self.snapshots.records().any(|record| record.name == *name)
    }

    /// `schedule` is `None` for a manual snapshot.
    fn take_snapshot(
        &mut self,
        entry: &Entry,
        name: &Name,
        schedule: Option<&Name>,
        verdict: Verdict,
    ) -> Result<(), Refusal> {
        if !is_snapshot_name(name) {
            return Err(Refusal::Invalid);
        }
        if self.has_snapshot(name) {
            return Err(Refusal::NameTaken);
        }

        // A refusal must delete no snapshot, so all changes go to a clone.
        let mut snapshots = self.snapshots.clone();
        self.make_room_for_snapshot(&mut snapshots, entry, schedule, verdict)?;
        // The number of the snapshot and those of its inodes must fit into their bits.
        let number = free_number(&snapshots).ok_or(TOO_MANY)?;
        if self.next_ino > INODE_MASK {
            return Err(TOO_MANY);
        }

        let tree = self.tree_for_snapshot();
        let record = SnapshotRecord {
            name: name.clone(),
            schedule: schedule.cloned(),
            number,
            index: entry.index,
            cluster: entry.now,
            clock: entry.clock,
            shared_extents: snapshots.counters.shared_extents,
            hash: tree.tree_hash(),
        };
        snapshots.counters.next_number = number.wrapping_add(1);
        snapshots.push(record.clone(), tree.frozen(&record));
        self.snapshots = snapshots;
        Ok(())
    }

    fn make_room_for_snapshot(
        &self,
        snapshots: &mut Snapshots<State>,
        entry: &Entry,
        schedule: Option<&Name>,
        verdict: Verdict,
    ) -> Result<(), Refusal> {
        if let Some(schedule) = schedule {
            snapshots.rotate(schedule);
        }
        let spared = self.spared_snapshots(schedule);
        match verdict {
            Verdict::Fits => {}
            Verdict::FitsWithout(through) => self.delete_early(snapshots, entry, through, &spared, Shortage::Memory),
            Verdict::Lacks(shortage) => return Err(Refusal::NoSnapshot(shortage)),
        }
        if snapshots.all().len() >= SNAPSHOTS_MAX {
            if self.rules().keeps_snapshots() {
                return Err(TOO_MANY);
            }
            let oldest = snapshots.records().find(|record| record.is_expendable(&spared)).ok_or(TOO_MANY)?.index;
            self.delete_early(snapshots, entry, oldest, &spared, Shortage::Count);
        }
        Ok(())
    }

    /// The log indexes of the snapshots that an early deletion must leave.
    fn spared_snapshots(&self, running: Option<&Name>) -> BTreeSet<LogIndex> {
        if self.rules().spares_newest_snapshots() {
            self.snapshots.newest_of_schedules(running)
        } else {
            BTreeSet::new()
        }
    }

    fn delete_early(
        &self,
        snapshots: &mut Snapshots<State>,
        entry: &Entry,
        through: LogIndex,
        spared: &BTreeSet<LogIndex>,
        shortage: Shortage,
    ) {
        let count_before = snapshots.all().len();
        snapshots.remove_expendable(through, spared);
        if self.rules().spares_newest_snapshots() && snapshots.all().len() < count_before {
            snapshots.early_deletion = Some(EarlyDeletion { time: entry.clock, shortage });
        }
    }

    /// The live tree without its orphans, which would keep their data in a snapshot although no name leads to them.
    fn tree_for_snapshot(&self) -> State {
        let mut tree = self.clone();
        if self.rules().snapshots_omit_orphans() {
            for (ino, _) in self.orphans.iter() {
                tree.delete_inode(*ino);
            }
        }
        tree
    }

    fn set_schedule(&mut self, entry: &Entry, name: &Name, every_ns: u64, keep: u32) -> Result<(), Refusal> {
        let has_valid_name = is_snapshot_name(name) && name.as_bytes().len() <= SCHEDULE_NAME_BYTES_MAX;
        if !has_valid_name || !SCHEDULE_INTERVALS_NS.contains(&every_ns) || keep == 0 {
            return Err(Refusal::Invalid);
        }

        let schedules = &mut self.snapshots.schedules;
        let others = schedules.iter().filter(|(other, _)| *other != name);
        let kept_by_all = others.fold(keep, |sum, (_, other)| sum.saturating_add(other.keep));
        if kept_by_all as usize > SNAPSHOTS_MAX {
            return Err(TOO_MANY);
        }

        // A new schedule is due at once. A change never postpones the next run.
        let next = schedules.get(name).map_or(entry.now, |old| old.next.min(entry.deadline_after(every_ns)));
        let failure = schedules.get(name).and_then(|old| old.failure);
        schedules.insert(name.clone(), Schedule { every_ns, keep, next, failure });
        Ok(())
    }

    pub fn due_schedules(&self, now: ClusterTime) -> Vec<Name> {
        let due = self.snapshots.schedules.iter().filter(|(_, schedule)| schedule.next <= now);
        due.map(|(name, _)| name.clone()).collect()
    }

    fn run_schedule(&mut self, entry: &Entry, schedule: &Name, name: &Name, verdict: Verdict) -> Result<(), Refusal> {
        // The schedule may have been removed, or have run, since the leader proposed this command.
        let Some(due) = self.snapshots.schedules.get(schedule).cloned() else { return Ok(()) };
        if due.next > entry.now {
            return Ok(());
        }

        let result = if self.is_unchanged_since_last_run(schedule) {
            Ok(())
        } else {
            self.take_snapshot(entry, name, Some(schedule), verdict)
        };
        let updated = match result {
            Ok(()) => Schedule { next: next_regular_run(entry, &due), failure: None, ..due },
            Err(Refusal::NoSnapshot(shortage)) => {
                let retry = entry.deadline_after(due.every_ns.min(RETRY_NS));
                Schedule { next: retry, failure: Some(shortage), ..due }
            }
            // The name is taken or invalid. The schedule stays due, and the leader proposes another name a second
            // later.
            Err(refusal) => return Err(refusal),
        };
        self.snapshots.schedules.insert(schedule.clone(), updated);
        Ok(())
    }

    fn is_unchanged_since_last_run(&self, schedule: &Name) -> bool {
        let last = self.snapshots.all().iter().rfind(|snapshot| snapshot.record.schedule.as_ref() == Some(schedule));
        // The first snapshot of format 19 shows more of the same tree.
        let last = last.filter(|last| !(last.tree.omits_expiring() && self.rules().snapshots_have_expiring()));
        last.is_some_and(|last| last.tree.visible_hash() == self.tree_for_snapshot().visible_hash())
    }

    fn delete_for_full_disks(&mut self, entry: &Entry, through: LogIndex) {
        let spared = self.spared_snapshots(None);
        let mut after = self.snapshots.clone();
        self.delete_early(&mut after, entry, through, &spared, Shortage::Disks);

        // `self` still has the deleted snapshots.
        let deleted =
            self.snapshots.records().filter(|record| record.index <= through && record.is_expendable(&spared));
        for name in deleted.filter_map(|record| record.schedule.as_ref()) {
            if let Some(schedule) = self.snapshots.schedules.get(name) {
                let failed = Schedule { failure: Some(Shortage::Disks), ..schedule.clone() };
                after.schedules.insert(name.clone(), failed);
            }
        }
        self.snapshots = after;
    }
}

/// A late run does not delay the following ones, and missed runs are not made up for.
fn next_regular_run(entry: &Entry, schedule: &Schedule) -> ClusterTime {
    let late_ns = entry.now.0.saturating_sub(schedule.next.0).checked_rem(schedule.every_ns).unwrap_or(0);
    entry.deadline_after(schedule.every_ns.saturating_sub(late_ns))
}

fn free_number(snapshots: &Snapshots<State>) -> Option<u32> {
    let first = snapshots.counters.next_number;
    let mut candidates = (0..=NUMBER_MASK).map(|distance| first.wrapping_add(distance) & NUMBER_MASK);
    candidates.find(|number| snapshots.records().all(|record| record.number != *number))
}
