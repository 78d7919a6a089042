//! Keeps a rollback from deleting the files that its snapshot omits.
//!
//! A snapshot has no ephemeral files, and one from before format 19 has no expiring files either. A rollback deletes
//! all that its snapshot lacks. An upload that expires in a month would be deleted, although it has not changed since
//! the snapshot. So such a rollback is refused.
//!
//! Decision: `--force` does not override this refusal, because scripts give that flag for another reason.

use super::effects::{PathMap, list};
use super::steps::{EPHEMERAL, expiry};
use crate::{Client, Error, Result, TreePath};
use keelfs_archive::Start;
use keelfs_fs::{Attributes, ExpiryChange, FileKind, Refusal, SnapshotEntry};
use keelfs_proxy::{Failure, ask};

/// Fail if the rollback would delete a file that is older than the snapshot, and is nowhere in it. `option` is the name
/// of the option that skips this check.
pub(super) async fn check_snapshot(
    live: &Client,
    target: &TreePath,
    snapshot: &SnapshotEntry,
    replaced: &PathMap<Attributes>,
    restored: &PathMap<Attributes>,
    option: &str,
) -> Result {
    let failed = |failure| Error::call("restore", target, &failure);
    let Some(number) = snapshot.directory.ino.snapshot() else { return Ok(()) };
    for (path, file) in deletable(replaced) {
        // The version needs no clock, and the time of birth covers the files that were written since.
        let is_older = file.version < snapshot.index || file.btime < snapshot.time;
        let saved = file.ino.in_snapshot(number);
        let is_restored = restored.get(path).is_some_and(|restored| restored.ino == saved);
        if !is_older || is_restored {
            continue;
        }
        match live.ask(ask::attributes(saved)).await {
            // The file was moved here, and the snapshot has it at another path.
            Ok(_) => {}
            // To a scoped certificate, a file that was outside its directory looks omitted too.
            Err(Failure::Refused(_)) => return Err(refusal(target, path, option)),
            Err(failure) => return Err(failed(failure)),
        }
    }
    Ok(())
}

/// Fail if `target` has a file of a kind that the archive omits. An archive does not say when its snapshot was taken,
/// so newer files count too.
pub async fn check_archive_of_snapshot(live: &Client, target: &TreePath, archive: &Start, option: &str) -> Result {
    let failed = |failure| Error::call("restore", target, &failure);
    let found = live.find(target).await.map_err(failed)?;
    for (path, file) in deletable(&list(live, found).await.map_err(failed)?) {
        let details = match live.ask(ask::details(file.ino)).await {
            // The file was deleted meanwhile.
            Err(Failure::Refused(Refusal::NoSuchInode)) => continue,
            details => details.map_err(failed)?,
        };
        let expiry = expiry(&details.xattrs).unwrap_or_default();
        if expiry == EPHEMERAL || (archive.lacks_expiring() && expiry.is_some_and(ExpiryChange::sets_deadline)) {
            return Err(refusal(target, path, option));
        }
    }
    Ok(())
}

/// A directory that is the target stays.
fn deletable(tree: &PathMap<Attributes>) -> impl Iterator<Item = (&Vec<u8>, &Attributes)> {
    tree.iter().filter(|(path, file)| !path.is_empty() || file.kind != FileKind::Directory)
}

fn refusal(target: &TreePath, path: &[u8], option: &str) -> Error {
    let why = format!(
        "this would delete {}, which the snapshot lacks; snapshots omit ephemeral files, and those from before \
         0.13.0 omit expiring files too. Move such files elsewhere, restore only what has changed, or delete them with {option}",
        target.join(path)
    );
    Error::other(why).during("restore", target)
}
