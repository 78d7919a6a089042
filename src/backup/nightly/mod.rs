//! The rules of the nightly backup: when a backup is due, which archive it continues, and which archives are deleted.

#[cfg(test)]
mod tests;

use super::series::{Archive, Series, misplaced, start_of};
use super::verify::{self, Progress, Verdict};
use crate::archive::Start;
use crate::client::{Error, ErrorKind, Result};
use crate::net::lineage;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// The flags of `keelfs nightly on`.
#[derive(Serialize, Deserialize)]
pub struct Plan {
    pub directory: PathBuf,
    pub keep: u32,
    pub increments: u32,
    pub every_seconds: u64,
}

/// The tree that is to be saved.
pub struct Subject {
    pub cluster: Uuid,
    /// As in [`Start::path`].
    pub path: String,
}

impl Plan {
    pub fn every(&self) -> Duration {
        Duration::from_secs(self.every_seconds)
    }

    /// The margin is for timers that fire a little earlier than the night before.
    pub fn is_recent(&self, archive: &Archive, now: SystemTime) -> bool {
        let age = now.duration_since(archive.time).unwrap_or_else(|ahead| ahead.duration());
        age < self.every() / 6 * 5
    }

    /// The archive that the next one continues. `None`: a full backup is due.
    pub fn base(&self, series: &Series, subject: &Subject) -> Option<PathBuf> {
        let chain = series.chains().pop().filter(|chain| chain.len() <= self.increments as usize)?;
        let mut last: Option<Start> = None;
        for archive in chain {
            let start = start_of(&archive.path).ok()?;
            if misplaced(last.as_ref().map(Some), Some(&start)).is_some() {
                return None;
            }
            last = Some(start);
        }
        last.filter(|last| last.cluster == subject.cluster && last.path == subject.path)?;
        chain.last().map(|archive| archive.path.clone())
    }

    /// The archives of the chains that are too many, oldest first. Fails if the newest chain cannot replace them.
    pub fn surplus(&self, series: &Series, progress: Progress) -> Result<Vec<Archive>> {
        let chains = series.chains();
        let old = chains[..chains.len().saturating_sub(self.keep as usize)].concat();
        // A single archive was verified when it was written.
        if let Some(newest) = chains.last().filter(|newest| newest.len() > 1 && !old.is_empty()) {
            verify::of_chain(newest, progress)?.iter().try_for_each(check_intact)?;
        }
        Ok(old)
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

pub fn check_intact(Verdict { path, error, .. }: &Verdict) -> Result {
    let Some(why) = error else { return Ok(()) };
    Err(Error::new(ErrorKind::Damaged, format!("cannot verify {}: {why}", path.display())))
}
