//! Checks, before an incremental backup is written, that it can be restored later.
//!
//! An incremental backup is useful only together with the backup that it continues. For example, `--since full.tar` is
//! refused if `full.tar` is a backup of another directory, or if the new archive would replace `full.tar`.
//!
//! Each backup begins with a [`Start`], which names its cluster and its directory. The field `entry` is the log entry
//! as of which the backup shows the files. An incremental backup also has `since`, and contains the changes after that
//! log entry. Below, `new` describes the backup that is being made, and `old` an earlier one.

use crate::archive::Start;
use crate::backup::series::start_of;
use crate::cli::args::Since;
use crate::machine::error::{ExitError, ExitResult};
use crate::net::lineage;
use std::path::Path;

/// Checks the argument of `--since`, and returns the log entry after which the new backup saves the changes.
pub fn entry(since: &Since, new: &Start) -> ExitResult<u64> {
    let path = &new.path;
    let refused = |why: String| Err(ExitError::usage(format!("cannot back up {path} since {since}: {why}")));
    let entry = match since {
        Since::Entry(entry) => *entry,
        Since::Archive(file) => match start_of(file) {
            Ok(old) if old.of_disk => {
                return refused(
                    "that is of a stopped node, whose last changes may differ; make a complete backup first".into(),
                );
            }
            Ok(old) if old.of_snapshot && !new.of_snapshot => {
                return refused("that is of a snapshot, and lacks the expiring files; use --snapshot here too".into());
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
    // If `keelfs recover` has made this cluster, the log up to the recovery is that of the former cluster.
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
    let is_of_same_directory = |old: &Start| old.cluster == new.cluster && old.path == new.path;
    let Some(old) = start_of(file).ok().filter(is_of_same_directory) else { return Ok(()) };
    let is_old_full = old.since.is_none();
    let is_needed = match since {
        // The number of an entry does not say which archive is continued. A script that passes a number may have copied
        // that archive elsewhere, or may reuse the file names of older backups. So protect only a full backup that was
        // made at or after that entry.
        Since::Entry(entry) => is_old_full && *entry <= old.entry,
        // Protect any full backup of this directory, and the incremental backup that the new one continues directly.
        Since::Archive(_) => is_old_full || new.since == Some(old.entry),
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
