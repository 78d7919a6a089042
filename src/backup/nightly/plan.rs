//! The settings of the nightly backup, and the rule for when a backup is overdue.
//!
//! The settings decide which archives are deleted, so they are stored with the archives. They then outlast a machine,
//! and are the same on all machines that use the directory.

use super::super::series::failed;
use keelfs_base::durable;
use keelfs_client::Result;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const PLAN_FILE: &str = "keelfs-plan.toml";

/// The clocks of two machines may differ by so much.
pub const CLOCK_MARGIN: Duration = Duration::from_secs(3600);

/// The flags of `keelfs nightly on`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub directory: PathBuf,
    /// How many chains are kept.
    pub keep: u32,
    /// How many increments follow each full backup.
    pub increments: u32,
    pub every_seconds: u64,
}

/// The content of [`PLAN_FILE`]. It lacks the directory, which machines may mount at different paths.
#[derive(Serialize, Deserialize)]
struct StoredPlan {
    keep: u32,
    increments: u32,
    every_seconds: u64,
}

impl Plan {
    pub const INCREMENTS_MAX: u32 = 500;

    pub fn default_for(directory: &Path) -> Plan {
        Plan { directory: directory.into(), keep: 4, increments: 6, every_seconds: 24 * 3600 }
    }

    /// `None`: the directory is new, or only releases up to 0.11.0 have used it.
    pub fn stored_in(directory: &Path) -> Result<Option<Plan>> {
        let file = directory.join(PLAN_FILE);
        let bytes = match std::fs::read(&file) {
            Err(why) if why.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|why| failed("read", &file, &why))?,
        };
        let damaged = "it is damaged; write it again with `keelfs nightly on DIR --keep COUNT`";
        let stored = toml::from_slice(&bytes).ok().filter(|stored: &StoredPlan| stored.keep > 0);
        let StoredPlan { keep, increments, every_seconds } = stored.ok_or_else(|| failed("use", &file, &damaged))?;
        Ok(Some(Plan { directory: directory.into(), keep, increments, every_seconds }))
    }

    pub fn file(&self) -> PathBuf {
        self.directory.join(PLAN_FILE)
    }

    pub fn store(&self) -> Result {
        let file = self.file();
        let Plan { keep, increments, every_seconds, .. } = *self;
        let values = toml::to_string(&StoredPlan { keep, increments, every_seconds });
        let values = values.map_err(|why| failed("write", &file, &why))?;
        let text = format!("# Written by `keelfs nightly`.\n{values}");
        durable::replace(&file, text.as_bytes(), 0o644).map_err(|why| failed("write", &file, &why))
    }

    /// A run whose full backup has failed uses these settings to continue the newest chain instead.
    ///
    /// `--increments 0` is not raised, because its user relies on each archive being complete by itself.
    pub fn with_longest_chains(&self) -> Plan {
        let increments = if self.increments == 0 { 0 } else { Plan::INCREMENTS_MAX };
        Plan { directory: self.directory.clone(), increments, ..*self }
    }
}

/// A backup is overdue after one and a half intervals, or if its time is further in the future than clocks may differ.
pub fn is_on_time(time: SystemTime, every_seconds: u64, now: SystemTime) -> bool {
    match now.duration_since(time) {
        Ok(age) => age <= Duration::from_secs(every_seconds).saturating_mul(3) / 2,
        Err(ahead) => ahead.duration() <= CLOCK_MARGIN,
    }
}
