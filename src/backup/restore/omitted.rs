//! Keeps a rollback from deleting the files that its snapshot omits.
//!
//! A snapshot has no expiring or ephemeral files, and a rollback deletes all that its snapshot lacks. Suppose that
//! `/app` has an upload that expires in a month, and is rolled back because of a bad configuration. The upload would be
//! deleted, although it has not changed since the snapshot. So that rollback is refused.
//!
//! Decision: `--force` does not override this refusal, because scripts give that flag for another reason.

use super::effects::{PathMap, list, parent_of};
use super::steps::expiry;
use crate::client::{Client, Error, Result, TreePath};
use crate::fs::{Attributes, ExpiryChange, FileKind, Refusal, SnapshotEntry};
use crate::proxy::{Failure, ask};
use std::collections::BTreeSet;

/// Fail if the rollback of `target` would delete a file that is older than the snapshot, and is nowhere in it.
/// `restored` has the names that the rollback puts there. `option` is the name of the option that skips this check.
pub(super) async fn check_snapshot(
    live: &Client,
    target: &TreePath,
    snapshot: &SnapshotEntry,
    restored: &PathMap<Attributes>,
    option: &str,
) -> Result {
    let failed = |failure| Error::call("restore", target, &failure);
    let Some(number) = snapshot.directory.ino.snapshot() else { return Ok(()) };
    for (path, file) in leaves_in(live, target).await.map_err(failed)? {
        // The version needs no clock, and the time of birth covers the files that were written since.
        let is_older = file.version < snapshot.index || file.btime < snapshot.time;
        if !is_older || restored.contains_key(&path) {
            continue;
        }
        match live.ask(ask::attributes(file.ino.in_snapshot(number))).await {
            // The file was moved here, and the snapshot has it at another path.
            Ok(_) => {}
            // To a scoped certificate, a file that was outside its directory looks omitted too.
            Err(Failure::Refused(_)) => return Err(refusal(target, &path, option)),
            Err(failure) => return Err(failed(failure)),
        }
    }
    Ok(())
}

/// Fail if `target` has an expiring or ephemeral file. This is for the rollback to an archive that was made from a
/// snapshot. Such an archive does not say when its snapshot was taken, so newer files count too.
pub async fn check_archive_of_snapshot(live: &Client, target: &TreePath, option: &str) -> Result {
    let failed = |failure| Error::call("restore", target, &failure);
    for (path, file) in leaves_in(live, target).await.map_err(failed)? {
        let details = match live.ask(ask::details(file.ino)).await {
            // The file was deleted meanwhile.
            Err(Failure::Refused(Refusal::NoSuchInode)) => continue,
            details => details.map_err(failed)?,
        };
        if let Ok(Some(ExpiryChange::At { .. } | ExpiryChange::InsideAt { .. })) = expiry(&details.xattrs) {
            return Err(refusal(target, &path, option));
        }
    }
    Ok(())
}

/// All names below `target`, except directories with entries. A snapshot omits such a directory only together with its
/// entries.
async fn leaves_in(live: &Client, target: &TreePath) -> Result<PathMap<Attributes>, Failure> {
    let mut tree = list(live, live.find(target).await?).await?;
    let parents: BTreeSet<Vec<u8>> = tree.keys().filter_map(|path| parent_of(path)).map(Vec::from).collect();
    // The target itself stays, if it is a directory.
    tree.retain(|path, file| file.kind != FileKind::Directory || !(path.is_empty() || parents.contains(path)));
    Ok(tree)
}

fn refusal(target: &TreePath, path: &[u8], option: &str) -> Error {
    let why = format!(
        "this would delete {}, which the snapshot lacks; snapshots omit expiring and ephemeral files. Move such files \
         elsewhere, restore only what has changed, or delete them with {option}",
        target.join(path)
    );
    Error::other(why).during("restore", target)
}
