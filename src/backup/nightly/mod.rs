//! The rules of the nightly backup: when a backup is due, which archive it continues, and which archives are deleted.
//!
//! A timer starts a run each night. The run adds an increment to the newest chain in the [directory](super::series), or
//! begins a new chain with a full backup. With `--increments 6`, for example, every seventh archive is a full backup.
//! Afterwards, the run deletes the chains that are no longer needed.
//!
//! Decision: each run reads the whole chain that it continues. So the full backup is read again each night, but nothing
//! less shows that the new archive can be restored.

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
    /// What the cluster knows of earlier nightly backups.
    pub records: Records,
}

impl Plan {
    /// Whether this archive is so new that no backup is due yet. That holds for five sixths of the interval, because a
    /// timer may fire a little earlier than the night before.
    pub fn is_recent(&self, archive: &Archive, now: SystemTime) -> bool {
        let age = now.duration_since(archive.time).unwrap_or_else(|ahead| ahead.duration());
        age < Duration::from_secs(self.every_seconds) / 6 * 5
    }

    /// The archive that the next one continues. `None`: a full backup is due. The error says why the newest chain
    /// must end early.
    pub fn base(&self, series: &Series, subject: &Subject, progress: Progress) -> Result<Option<PathBuf>, String> {
        let Some(chain @ [.., last]) = series.chains().pop() else { return Ok(None) };
        let has_all_increments = chain.len() > self.increments as usize;
        if has_all_increments {
            return Ok(None);
        }

        let shown = last.path.display();
        let start = start_of(&last.path).map_err(|why| format!("cannot verify {shown}: {why}"))?;
        if start.cluster != subject.cluster {
            return Err(format!("{shown} was made before `keelfs recover`"));
        }
        if start.path != subject.path {
            return Err(format!("{shown} is a backup of {}, not of {}", start.path, subject.path));
        }
        let is_recorded = subject.records.0.values().any(|record| record.made == Some(last.name()));
        if !is_recorded {
            return Err(format!(
                "the cluster has no record of {shown}: nightly backups were turned off, a newer archive was deleted, or \
                 the disks of the nodes have returned to an older state"
            ));
        }
        check_chain(chain, progress)?;
        Ok(Some(last.path.clone()))
    }
}

/// Fail if the newest readable archive is of another cluster, unless this cluster was recovered from that one. After a
/// disaster, the backups of an empty new cluster must not push out the only copies of the files.
pub fn check_cluster(series: &Series, cluster: Uuid) -> Result {
    let newest = series.archives.iter().rev().find_map(|archive| start_of(&archive.path).ok());
    let is_unrelated = |saved: &Uuid| *saved != cluster && !lineage::supersedes(cluster, *saved);
    match newest.map(|start| start.cluster).filter(is_unrelated) {
        Some(other) => Err(Error::other(format!(
            "{} has the backups of another cluster, {other}: keep them, and name a new directory with `keelfs nightly on`",
            series.directory.display()
        ))),
        None => Ok(()),
    }
}
