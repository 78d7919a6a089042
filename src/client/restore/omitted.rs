//! Keeps a rollback from deleting the files that its snapshot omits.
//!
//! A snapshot has no expiring or ephemeral files, and a rollback deletes all that its snapshot lacks. An upload that
//! expires in a month would be deleted, although it has not changed since the snapshot. So such a rollback is refused.
//!
//! Decision: `--force` does not override this refusal, because scripts give that flag for another reason.

use super::effects::{PathMap, list};
use super::steps::expiry;
use crate::{Client, Error, Result, TreePath};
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

/// Fail if `target` has an expiring or ephemeral file. An archive does not say when its snapshot was taken, so newer
/// files count too.
pub async fn check_archive_of_snapshot(live: &Client, target: &TreePath, option: &str) -> Result {
    let failed = |failure| Error::call("restore", target, &failure);
    let found = live.find(target).await.map_err(failed)?;
    for (path, file) in deletable(&list(live, found).await.map_err(failed)?) {
        let details = match live.ask(ask::details(file.ino)).await {
            // The file was deleted meanwhile.
            Err(Failure::Refused(Refusal::NoSuchInode)) => continue,
            details => details.map_err(failed)?,
        };
        if let Ok(Some(ExpiryChange::At { .. } | ExpiryChange::InsideAt { .. })) = expiry(&details.xattrs) {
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
        "this would delete {}, which the snapshot lacks; snapshots omit expiring and ephemeral files. Move such files \
         elsewhere, restore only what has changed, or delete them with {option}",
        target.join(path)
    );
    Error::other(why).during("restore", target)
}
