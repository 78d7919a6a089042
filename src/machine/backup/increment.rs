//! Checks, before an incremental backup is written, that it can be restored later: it is useful only together with the
//! backup that it continues.
//!
//! Below, `new` describes the backup that is being made.

use crate::error::{ExitError, ExitResult};
use keelfs_archive::Start;
use keelfs_backup::series::start_of;
use keelfs_net::lineage;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// What an incremental backup continues: the log entry that an earlier backup has printed, or that backup's file.
#[derive(Clone, Debug)]
pub enum Since {
    Entry(u64),
    Archive(PathBuf),
}

impl FromStr for Since {
    type Err = !;
    fn from_str(text: &str) -> Result<Since, !> {
        Ok(text.trim().parse().map_or_else(|_| Since::Archive(text.into()), Since::Entry))
    }
}

impl fmt::Display for Since {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Since::Entry(entry) => write!(f, "entry {entry}"),
            Since::Archive(path) => write!(f, "{path:?}"),
        }
    }
}

/// Returns the log entry after which the new backup saves the changes.
pub fn entry(since: &Since, new: &Start) -> ExitResult<u64> {
    let path = &new.path;
    let refused = |why: String| Err(ExitError::usage(format!("cannot back up {path} since {since}: {why}")));
    let entry = match since {
        Since::Entry(entry) => *entry,
        Since::Archive(file) => match start_of(file) {
            // `backup --data` has read a stopped node's disk, whose last entries the cluster may never have committed.
            Ok(old) if old.of_disk => {
                return refused(
                    "that is of a stopped node, whose last changes may differ; make a complete backup first".into(),
                );
            }
            // Unless the files that expire have changed, they would be in neither archive.
            Ok(old) if old.lacks_expiring() && !new.lacks_expiring() => {
                return refused(
                    "that is of a snapshot from before 0.13.0, and lacks the expiring files; make a complete backup first".into(),
                );
            }
            Ok(old) if (old.cluster, &old.path) == (new.cluster, path) => old.entry,
            Ok(old) => {
                let of = if old.path == *path { format!("another cluster, {}", old.cluster) } else { old.path };
                return refused(format!("that is a backup of {of}; make a complete backup first"));
            }
            Err(why) => return refused(format!("{why}; name an earlier backup, or the entry that it has printed")),
        },
    };
    if entry > new.entry {
        return refused(format!(
            "the last log entry is {}; was that a backup of another cluster, or after this snapshot?",
            new.entry
        ));
    }
    // If `keelfs recover` has made this cluster, a backup up to the entry `recovered` is of the former cluster.
    // The node that was recovered may have had other entries at those indexes than the former cluster has committed.
    match lineage::recovered_at(new.cluster) {
        Some(recovered) if entry <= recovered => refused(format!(
            "`keelfs recover` made this cluster after entry {recovered}, and backups of the former one cannot be continued; make a \
             complete backup first"
        )),
        _ => Ok(entry),
    }
}

/// Fails if the incremental backup `new`, written to `file`, would replace a backup without which it is useless.
pub fn check_replaced(file: &Path, since: &Since, new: &Start) -> ExitResult {
    let is_of_same_directory = |other: &Start| other.cluster == new.cluster && other.path == new.path;
    let Some(replaced) = start_of(file).ok().filter(is_of_same_directory) else { return Ok(()) };
    let replaces_full_backup = replaced.since.is_none();
    let is_needed = match since {
        // A number does not say which archive is continued. A script that passes a number may reuse file names on
        // purpose, after it has copied the archives elsewhere. So only a full backup as of `entry` or later is
        // protected.
        Since::Entry(entry) => replaces_full_backup && *entry <= replaced.entry,
        Since::Archive(_) => replaces_full_backup || new.since == Some(replaced.entry),
    };
    if is_needed {
        Err(ExitError::usage(format!(
            "cannot write the incremental backup to {}: that is a backup which it continues; name another file",
            file.display()
        )))
    } else {
        Ok(())
    }
}
