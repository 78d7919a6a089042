//! The settings of the nightly backup of one machine, and the rule for when a backup is overdue.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// The clocks of two machines may differ by so much.
pub const CLOCK_MARGIN: Duration = Duration::from_secs(3600);

/// The flags of `keelfs nightly on`.
#[derive(Serialize, Deserialize)]
pub struct Plan {
    /// Where the archives are.
    pub directory: PathBuf,
    /// How many *chains* are kept. A chain is a full backup with the incremental backups that continue it.
    pub keep: u32,
    /// How many incremental backups follow each full backup.
    pub increments: u32,
    /// The interval between two backups.
    pub every_seconds: u64,
}

impl Plan {
    pub(crate) const INCREMENTS_MAX: u32 = 500;

    /// These settings, but with the most incremental backups that a chain may have. A run whose full backup has failed
    /// uses them to continue the newest chain instead.
    ///
    /// `--increments 0` is not raised, because its user relies on each archive being complete by itself.
    pub(crate) fn with_longest_chains(&self) -> Plan {
        let increments = if self.increments == 0 { 0 } else { Plan::INCREMENTS_MAX };
        Plan { directory: self.directory.clone(), increments, ..*self }
    }
}

/// Whether a backup that was made at `time` is still new enough. It is overdue after one and a half intervals. A time
/// that is further in the future than clocks may differ is not accepted either.
pub fn is_on_time(time: SystemTime, every_seconds: u64, now: SystemTime) -> bool {
    match now.duration_since(time) {
        Ok(age) => age <= Duration::from_secs(every_seconds).saturating_mul(3) / 2,
        Err(ahead) => ahead.duration() <= CLOCK_MARGIN,
    }
}
