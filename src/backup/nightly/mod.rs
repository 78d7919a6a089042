//! The rules of the nightly backup: when a backup is due, which archive it continues, and which archives are deleted.
//!
//! Decision: each run reads the whole chain that it continues. That costs a reading of the full backup each night, but
//! nothing less shows that the new archive can be restored.

mod plan;
mod pruning;
pub mod record;
#[cfg(test)]
mod tests;

pub use super::verify::check_intact;
pub use plan::{Plan, is_on_time};
pub use pruning::Pruning;

use super::series::{Archive, Series, start_of};
use super::verify::{Progress, check_chain};
use crate::client::{Error, Result};
use crate::net::lineage;
use record::Records;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// The tree that is to be saved.
pub struct Subject {
    pub cluster: Uuid,
    /// As in [`Start::path`](crate::archive::Start::path).
    pub path: String,
    pub records: Records,
}

impl Plan {
    /// The margin is for timers that fire a little earlier than the night before.
    pub fn is_recent(&self, archive: &Archive, now: SystemTime) -> bool {
        let age = now.duration_since(archive.time).unwrap_or_else(|ahead| ahead.duration());
        age < Duration::from_secs(self.every_seconds) / 6 * 5
    }

    /// The archive that the next one continues. `None`: a full backup is due. The error says why the newest chain
    /// must end early.
    pub fn base(&self, series: &Series, subject: &Subject, progress: Progress) -> Result<Option<PathBuf>, String> {
        let chain = series.chains().pop().filter(|chain| chain.len() <= self.increments as usize);
        let Some(chain @ [.., last]) = chain else { return Ok(None) };
        let shown = last.path.display();
        let start = start_of(&last.path).map_err(|why| format!("cannot verify {shown}: {why}"))?;
        if start.cluster != subject.cluster {
            return Err(format!("{shown} was made before `keelfs recover`"));
        }
        if start.path != subject.path {
            return Err(format!("{shown} is a backup of {}, not of {}", start.path, subject.path));
        }
        if !subject.records.0.values().any(|record| record.made == Some(last.name())) {
            return Err(format!(
                "the cluster has no record of {shown}: nightly backups were turned off, a newer archive was deleted, or \
                 the disks of the nodes have returned to an older state"
            ));
        }
        check_chain(chain, progress)?;
        Ok(Some(last.path.clone()))
    }
}

/// After a disaster, the backups of an empty new cluster must not push out the only copies of the files.
pub fn check_cluster(series: &Series, cluster: Uuid) -> Result {
    let saved =
        series.archives.iter().rev().find_map(|archive| start_of(&archive.path).ok()).map(|start| start.cluster);
    match saved.filter(|saved| *saved != cluster && !lineage::supersedes(cluster, *saved)) {
        Some(other) => Err(Error::other(format!(
            "{} has the backups of another cluster, {other}: keep them, and name a new directory with `keelfs nightly on`",
            series.directory.display()
        ))),
        None => Ok(()),
    }
}
