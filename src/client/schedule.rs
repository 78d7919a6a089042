//! Schedules, by which the cluster takes and deletes snapshots itself.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::snapshot::{checked_name, quoted, text};
use keelfs_base::limits::{SCHEDULE_INTERVALS_NS, SCHEDULE_NAME_BYTES_MAX, SNAPSHOTS_MAX};
use keelfs_fs::{Shortage, SnapshotCommand};
use keelfs_proxy::ask;
use std::time::Duration;

/// A schedule of snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule {
    /// The name, with which the names of its snapshots begin.
    pub name: String,
    /// The time between two snapshots.
    pub every: Duration,
    /// How many of its newest snapshots are kept. The cluster deletes older ones.
    pub keep: u32,
    /// Why the schedule could not take its latest snapshot.
    pub failure: Option<String>,
}

impl Client {
    /// Add a schedule, or change the one with this name. A new one takes its first snapshot at once. Only for root,
    /// with a certificate that is not scoped.
    pub async fn set_schedule(&self, name: &str, every: Duration, keep: u32) -> Result {
        let command_if_valid = schedule_command(name, every, keep);
        self.submit_snapshot_command(command_if_valid)
            .await
            .map(drop)
            .map_err(|error| error.during("set the schedule", &quoted(name)))
    }

    /// Remove a schedule. Its snapshots stay. Only for root, with a certificate that is not scoped.
    pub async fn remove_schedule(&self, name: &str) -> Result {
        let command_if_valid =
            checked_name(name, SCHEDULE_NAME_BYTES_MAX).map(|name| SnapshotCommand::Unschedule { name });
        self.submit_snapshot_command(command_if_valid)
            .await
            .map(drop)
            .map_err(|error| error.during("remove the schedule", &quoted(name)))
    }

    /// All schedules, by name. Not for a certificate that is scoped to a directory.
    pub async fn schedules(&self) -> Result<Vec<Schedule>> {
        let stored = self.ask_about_snapshots(ask::snapshot_settings()).await?.schedules;
        let schedules = stored.into_iter().map(|(name, schedule)| Schedule {
            name: text(&name).into(),
            every: Duration::from_nanos(schedule.every_ns),
            keep: schedule.keep,
            failure: schedule.failure.map(reason),
        });
        Ok(schedules.collect())
    }
}

fn reason(shortage: Shortage) -> String {
    match shortage {
        // The schedule keeps this failure until its next run, even if the disks have space again. So this text is in
        // the past tense.
        Shortage::Disks => "the disks were full".into(),
        other => other.to_string(),
    }
}

fn schedule_command(name: &str, every: Duration, keep: u32) -> Result<SnapshotCommand> {
    let every_ns = u64::try_from(every.as_nanos()).unwrap_or(u64::MAX);
    if !SCHEDULE_INTERVALS_NS.contains(&every_ns) {
        return Err(Error::new(ErrorKind::InvalidInput, "choose an interval from a second to ten years"));
    }
    if keep == 0 || keep as usize > SNAPSHOTS_MAX {
        return Err(Error::new(ErrorKind::InvalidInput, format!("keep 1 to {SNAPSHOTS_MAX} snapshots")));
    }
    let name = checked_name(name, SCHEDULE_NAME_BYTES_MAX)?;
    Ok(SnapshotCommand::Schedule { name, every_ns, keep })
}
