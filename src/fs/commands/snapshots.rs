//! Taking and deleting snapshots, and their schedules. No command here visits a tree.

use crate::state::snapshots::Record;
use crate::state::{Entry, State};
use crate::{
    ClusterTime, INODE_MASK, LogIndex, NUMBER_MASK, Name, Outcome, Refusal, Reply, Schedule, Shortage, SnapshotCommand,
    Verdict, is_snapshot_name,
};
use keelfs_base::limits::{SCHEDULE_INTERVALS_NS, SCHEDULE_NAME_BYTES_MAX, SNAPSHOTS_MAX};

/// A schedule that has failed tries again after this time at the latest, in nanoseconds.
const RETRY_NS: u64 = 60_000_000_000;
/// From this format on, a snapshot keeps no orphans.
const NO_ORPHANS_FORMAT: u32 = 11;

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
            SnapshotCommand::Delete { name } if !self.has_snapshot(name) => return Err(Refusal::NoSuchName),
            SnapshotCommand::Delete { name } => self.snapshots.remove(|record| record.name == *name),
            SnapshotCommand::Schedule { name, every_ns, keep } => self.set_schedule(entry, name, *every_ns, *keep)?,
            SnapshotCommand::Unschedule { name } => {
                _ = self.snapshots.schedules.remove(name).ok_or(Refusal::NoSuchName)?
            }
            SnapshotCommand::SetMemoryLimit { bytes } => self.snapshots.counters.memory_bytes_max = *bytes,
            SnapshotCommand::RunSchedule { schedule, name, verdict } => {
                self.run_schedule(entry, schedule, name, *verdict)?
            }
            SnapshotCommand::GiveUp { through } => self.give_up(*through),
        }
        Ok(Reply::Done)
    }

    fn has_snapshot(&self, name: &Name) -> bool {
        self.snapshots.records().any(|record| record.name == *name)
    }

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
        let (mut all, too_many) = (self.snapshots.clone(), || Refusal::NoSnapshot(Shortage::Count));
        schedule.inspect(|schedule| all.rotate(schedule));
        match verdict {
            Verdict::Fits => {}
            Verdict::FitsWithout(through) => all.give_up(through),
            Verdict::Lacks(shortage) => return Err(Refusal::NoSnapshot(shortage)),
        }
        if all.all().len() >= SNAPSHOTS_MAX {
            let oldest = all.records().find(|record| record.schedule.is_some()).ok_or_else(too_many)?.index;
            all.give_up(oldest);
        }
        let mut numbers = (0..=NUMBER_MASK).map(|more| all.counters.next_number.wrapping_add(more) & NUMBER_MASK);
        let free = numbers.find(|number| all.records().all(|record| record.number != *number));
        let number = free.filter(|_| self.next_ino <= INODE_MASK).ok_or_else(too_many)?;
        let tree = self.tree_to_keep();
        let (Entry { index, now: cluster, clock, .. }, hash) = (*entry, tree.tree_hash());
        let (name, schedule, shared_extents) = (name.clone(), schedule.cloned(), all.counters.shared_extents);
        let record = Record { name, schedule, number, index, cluster, clock, shared_extents, hash };
        all.counters.next_number = number.wrapping_add(1);
        all.push(record.clone(), tree.frozen(&record));
        self.snapshots = all;
        Ok(())
    }

    /// Each deleted file is an orphan for some seconds. Nobody could reach its data in a snapshot.
    fn tree_to_keep(&self) -> State {
        let mut tree = self.clone();
        if self.format >= NO_ORPHANS_FORMAT {
            self.orphans.iter().for_each(|(ino, _)| tree.delete_inode(*ino));
        }
        tree
    }

    fn set_schedule(&mut self, entry: &Entry, name: &Name, every_ns: u64, keep: u32) -> Result<(), Refusal> {
        let has_valid_name = is_snapshot_name(name) && name.as_bytes().len() <= SCHEDULE_NAME_BYTES_MAX;
        if !has_valid_name || !SCHEDULE_INTERVALS_NS.contains(&every_ns) || keep == 0 {
            return Err(Refusal::Invalid);
        }
        let all = &mut self.snapshots.schedules;
        let others = all.iter().filter(|(other, _)| *other != name);
        if others.fold(keep, |sum, (_, other)| sum.saturating_add(other.keep)) as usize > SNAPSHOTS_MAX {
            return Err(Refusal::NoSnapshot(Shortage::Count));
        }
        let next = all.get(name).map_or(entry.now, |old| old.next.min(entry.deadline_after(every_ns)));
        let failure = all.get(name).and_then(|old| old.failure);
        all.insert(name.clone(), Schedule { every_ns, keep, next, failure });
        Ok(())
    }

    /// The schedules that a leader should run at this cluster time.
    pub fn due_schedules(&self, now: ClusterTime) -> Vec<Name> {
        self.snapshots.schedules.iter().filter(|(_, it)| it.next <= now).map(|(name, _)| name.clone()).collect()
    }

    fn run_schedule(&mut self, entry: &Entry, schedule: &Name, name: &Name, verdict: Verdict) -> Result<(), Refusal> {
        let Some(due) = self.snapshots.schedules.get(schedule).filter(|it| it.next <= entry.now).cloned() else {
            return Ok(());
        };
        let last = self.snapshots.all().iter().rfind(|it| it.record.schedule.as_ref() == Some(schedule));
        let is_unchanged = last.is_some_and(|last| last.tree.visible_hash() == self.tree_to_keep().visible_hash());
        let taken = if is_unchanged { Ok(()) } else { self.take_snapshot(entry, name, Some(schedule), verdict) };
        // A late run does not delay the following ones.
        let late_ns = entry.now.0.saturating_sub(due.next.0).checked_rem(due.every_ns).unwrap_or(0);
        let (pause_ns, failure) = match taken {
            Ok(()) => (due.every_ns.saturating_sub(late_ns), None),
            Err(Refusal::NoSnapshot(shortage)) => (due.every_ns.min(RETRY_NS), Some(shortage)),
            // It stays due, and gets another name in the next second.
            Err(refusal) => return Err(refusal),
        };
        self.snapshots
            .schedules
            .insert(schedule.clone(), Schedule { next: entry.deadline_after(pause_ns), failure, ..due });
        Ok(())
    }

    fn give_up(&mut self, through: LogIndex) {
        let before = self.snapshots.clone();
        self.snapshots.give_up(through);
        for name in before.records().filter(|record| record.index <= through).filter_map(|it| it.schedule.as_ref()) {
            let failed = before.schedules.get(name).map(|it| Schedule { failure: Some(Shortage::Disks), ..it.clone() });
            self.snapshots.schedules.set(name.clone(), failed);
        }
    }
}
