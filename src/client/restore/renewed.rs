//! Keeps a restore from replacing a file by a copy that expires at once.
//!
//! A file that outlives its saved deadline was renewed or spared since. Its restore would only delete it. The same holds
//! for a directory, unless one of its saved entries stays.

use super::effects::{PathMap, list, parents_of};
use super::steps::has_passed;
use crate::{Client, Error, Result, TreePath};
use keelfs_fs::ExpiryChange;

/// The names of the options that a refusal advises.
pub struct ExpiryOptions<'a> {
    pub no_expiry: &'a str,
    pub delete_expiring: &'a str,
}

/// Fail if `target` has one of the paths at which the restored copy would expire at once.
pub async fn check_renewed(
    live: &Client,
    target: &TreePath,
    expired: &[Vec<u8>],
    options: &ExpiryOptions<'_>,
) -> Result {
    if expired.is_empty() {
        return Ok(());
    }
    let failed = |failure| Error::call("restore", target, &failure);
    let found = live.find(target).await.map_err(failed)?;
    let names = list(live, found).await.map_err(failed)?;
    match expired.iter().filter(|path| names.contains_key(*path)).min() {
        Some(path) => Err(refusal(target, path, options)),
        None => Ok(()),
    }
}

pub(super) fn refusal(target: &TreePath, path: &[u8], options: &ExpiryOptions) -> Error {
    let ExpiryOptions { no_expiry, delete_expiring } = options;
    let why = format!(
        "this would delete {}, whose saved expiry has passed. Restore only what has changed, restore all files without \
         an expiry with {no_expiry}, or delete such files with {delete_expiring}",
        target.join(path)
    );
    Error::other(why).during("restore", target)
}

/// Whether the restored name goes at once, or for a directory, as soon as it is empty. `is_in_folder`: a saved folder
/// deadline applies to this name.
pub(super) fn is_due(expiry: Option<ExpiryChange>, is_in_folder: bool) -> bool {
    has_passed(expiry) && (is_in_folder || !is_of_folder(expiry))
}

pub(super) fn is_of_folder(expiry: Option<ExpiryChange>) -> bool {
    matches!(expiry, Some(ExpiryChange::InsideAt { .. }))
}

/// Collects the names that go at once. Call this for each name after its directory, with `None` unless it [is due](is_due).
pub(super) fn note_name<T>(expired: &mut PathMap<T>, path: Vec<u8>, due: Option<T>) {
    match due {
        Some(value) => _ = expired.insert(path, value),
        // A name that stays keeps all directories above it.
        None => parents_of(&path).for_each(|parent| _ = expired.remove(parent)),
    }
}
