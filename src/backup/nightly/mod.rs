//! The rules of the nightly backup: when a backup is due, which archive it continues, and which archives are deleted.
//!
//! A timer starts a run each night. The run adds an increment to the newest chain in the [directory of
//! backups](super::series), or begins a new chain with a full backup. Afterwards, it deletes the chains that are no
//! longer needed. The settings for all this are a [`Plan`].
//!
//! Decision: before a run adds an increment, it verifies the whole chain, because the increment can be restored only if
//! all archives before it are intact. Cost: the full backup is read again each night.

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
use keelfs_client::{Error, Result};
use keelfs_net::lineage;
use record::Records;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// The tree that is to be saved.
pub struct Subject {
    pub cluster: Uuid,
    /// The directory that is saved, in the form of [`Start::path`](keelfs_archive::Start::path).
    pub path: String,
    pub records: Records,
}

impl Plan {
    /// Whether this archive is so new that no backup is due yet. A timer may fire a little earlier than the night
    /// before, so an archive counts as recent only for five sixths of the interval.
    pub fn is_recent(&self, archive: &Archive, now: SystemTime) -> bool {
        let age = now.duration_since(archive.time).unwrap_or_else(|ahead| ahead.duration());
        age < Duration::from_secs(self.every_seconds) / 6 * 5
    }

    /// Find the archive on which the next increment builds.
    ///
    /// `Ok(None)`: a full backup is due. `Err`: the newest chain cannot be continued, so a new chain must begin early.
    pub fn base(&self, series: &Series, subject: &Subject, progress: Progress) -> Result<Option<PathBuf>, String> {
        let Some(chain @ [.., last]) = series.chains().pop() else { return Ok(None) };
        let increments_in_chain = chain.len() - 1; // The first archive is the full backup.
        let has_all_increments = increments_in_chain >= self.increments as usize;
        if has_all_increments {
            return Ok(None);
        }

        let shown = last.path.display();
        let start = start_of(&last.path).map_err(|why| format!("cannot verify {shown}: {why}"))?;
        // The run has already called `check_cluster`, which refuses the archives of an unrelated cluster.
        if start.cluster != subject.cluster {
            return Err(format!("{shown} was made before `keelfs recover`"));
        }
        if start.path != subject.path {
            return Err(format!("{shown} is a backup of {}, not of {}", start.path, subject.path));
        }

        // The record is a later log entry than those from which the archive was made, so it proves that the cluster
        // still has them.
        //
        // Otherwise an increment could miss changes. Suppose that the last archive has index 900, and that the nodes'
        // disks have since returned to index 800. The cluster then has other entries 801 to 900, whose changes no
        // archive would contain.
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

/// Fail if the newest readable archive is of another cluster, unless `cluster` was recovered from that other one.
///
/// After a disaster, the directory may hold the only copies of the files. If an empty new cluster added its backups
/// there, these copies would soon be deleted as old chains.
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
