//! `keelfs sync`, which gives scripts a reliable `fsync`. Not every sync(1) calls `fsync`, and sync(2) does not reach a
//! FUSE file system.

use super::{check_on_keelfs, is_outside_mounts, not_on_keelfs, open};
use crate::error::{Context, Exit, ExitError, ExitResult};
use keelfs_base::text::{plain, printable};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Make all earlier changes of the path's mount durable. On keelfs, an `fsync` of any one file or directory does that.
pub fn sync(path: &Path) -> ExitResult {
    let action = format!("cannot sync {}", printable(path.as_os_str().as_bytes()));
    let failed = |why| explain(why, path, &action);

    // The user may be allowed to write the file but not to read it.
    let opened = open(path, File::options().read(true));
    let file = opened.or_else(|why| open(path, File::options().write(true)).or(Err(why))).map_err(failed)?;
    // If keelfs is not mounted, the caller's files have gone to the local disk, and a success would hide that.
    check_on_keelfs(&file, path).context(|| action.clone())?;
    file.sync_all().map_err(failed)
}

fn explain(why: io::Error, path: &Path, action: &str) -> ExitError {
    if why.kind() == io::ErrorKind::NotFound && is_outside_mounts(path) {
        return ExitError::failed(format!("{action}: {}", not_on_keelfs(path)));
    }
    let (exit, advice) = advice(&why);
    ExitError::new(exit, format!("{action}: {}; {advice}", plain(&why)))
}

fn advice(why: &io::Error) -> (Exit, &'static str) {
    let may_be_lost = "changes may be lost, so keep their originals, and see `keelfs status`";
    match why.raw_os_error() {
        Some(libc::EACCES | libc::EINVAL | libc::ENXIO) => {
            (Exit::Failed, "name a regular file or a directory on the same mount that you may read")
        }
        Some(libc::ENOENT) => (Exit::Failed, "if you have created it, changes were lost, so keep their originals"),
        // The cluster does not respond, or the mount's process has ended.
        Some(libc::ETIMEDOUT | libc::ENOTCONN) => (Exit::Unavailable, may_be_lost),
        _ => (Exit::Failed, may_be_lost),
    }
}
