//! Keeps a restore from replacing a file by a copy that expires at once.
//!
//! A file that outlives its saved deadline was renewed or spared since. Its restore would only delete it. The same
//! holds for a directory, unless one of its saved entries stays.

use super::effects::{PathMap, list, parents_of};
use super::steps::has_passed;
use crate::{Client, Error, Result, TreePath};
use keelfs_fs::ExpiryChange;

/// The names of the options that a refusal advises.
pub struct ExpiryOptions<'a> {
    pub no_expiry: &'a str,
    pub delete_expiring: &'a str,
}

/// The restored names that the cluster would delete again at once.
#[derive(Default)]
pub struct Expired(PathMap<NameKind>);

#[derive(PartialEq)]
pub(super) enum NameKind {
    Directory,
    Other,
}

impl Expired {
    /// Call this for each restored name, after its directory.
    pub(super) fn note(&mut self, path: Vec<u8>, kind: NameKind, is_due: bool) {
        if is_due {
            self.0.insert(path, kind);
            return;
        }
        // A name that stays keeps all directories above it.
        for parent in parents_of(&path) {
            self.0.remove(parent);
        }
    }

    /// The number of the names that are no directories.
    pub fn files(&self) -> usize {
        self.0.values().filter(|kind| **kind == NameKind::Other).count()
    }

    /// Fail if one of the names still exists in `target`.
    pub async fn check_none_renewed(&self, live: &Client, target: &TreePath, options: &ExpiryOptions<'_>) -> Result {
        if self.0.is_empty() {
            return Ok(());
        }
        let failed = |failure| Error::call("restore", target, &failure);
        let found = live.find(target).await.map_err(failed)?;
        let names = list(live, found).await.map_err(failed)?;
        match self.0.keys().find(|path| names.contains_key(*path)) {
            Some(path) => Err(refusal(target, path, options)),
            None => Ok(()),
        }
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
