//! Checks, before an incremental backup is written, that it can be restored later.
//!
//! An incremental backup is useful only together with the backup that it continues. For example, `--since full.tar` is
//! refused if `full.tar` is a backup of another directory, or if the new archive would replace `full.tar`.

use crate::archive::Start;
use crate::backup::series::start_of;
use crate::cli::args::Since;
use crate::machine::error::{ExitError, ExitResult};
use crate::net::lineage;
use std::path::Path;

/// The log entry after which changes are saved. `new` describes the backup that is made now, as if it were a full one.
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
    match lineage::recovered_at(new.cluster) {
        _ if entry > new.entry => refused(format!(
            "the last log entry is {}; was that a backup of another cluster, or after this snapshot?",
            new.entry
        )),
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
        // Scripts that know the entry may have copied the file elsewhere, or reuse the names of an older series.
        Since::Entry(entry) => is_old_full && *entry <= old.entry,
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
