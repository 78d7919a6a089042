//! Keeps a restore from replacing a file by a copy that expires at once.
//!
//! A file that outlives its saved deadline was renewed or spared since. Its restore would only delete it.

use super::effects::list;
use crate::{Client, Error, Result, TreePath};
use keelfs_fs::FileKind;

/// The names of the options that a refusal advises.
pub struct ExpiryOptions<'a> {
    pub no_expiry: &'a str,
    pub delete_expiring: &'a str,
}

/// Fail if `target` has a file at a path at which the archives have one whose deadline has passed.
pub async fn check_renewed(
    live: &Client,
    target: &TreePath,
    has_expired: impl Fn(&[u8]) -> bool,
    options: &ExpiryOptions<'_>,
) -> Result {
    let failed = |failure| Error::call("restore", target, &failure);
    let found = live.find(target).await.map_err(failed)?;
    let names = list(live, found).await.map_err(failed)?;
    match names.iter().find(|(path, file)| file.kind != FileKind::Directory && has_expired(path)) {
        Some((path, _)) => Err(refusal(target, path, options)),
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
