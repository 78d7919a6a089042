//! The checks that an increment will restore, before it is written.

use crate::archive::Start;
use crate::backup::series::start_of;
use crate::cli::args::Since;
use crate::machine::error::{ExitError, ExitResult};
use crate::net::lineage;
use std::path::Path;

/// The entry since which to save. `new`: the start of a complete backup that is made now.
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

/// Fails if an increment would replace a backup without which it is useless.
pub fn check_replaced(file: &Path, since: &Since, new: &Start) -> ExitResult {
    let Some(old) = start_of(file).ok().filter(|old| (old.cluster, &old.path) == (new.cluster, &new.path)) else {
        return Ok(());
    };
    let is_needed = match since {
        // Scripts that know the entry may have copied the file elsewhere, or reuse the names of an older series.
        Since::Entry(entry) => old.since.is_none() && *entry <= old.entry,
        Since::Archive(_) => old.since.is_none() || new.since == Some(old.entry),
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
