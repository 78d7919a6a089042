//! `fsync` for scripts. Not every sync(1) calls it, and sync(2) does not reach a FUSE file system.

use super::{NOT_ON_KEELFS, open, version};
use crate::machine::error::{Context, ExitError, ExitResult};
use crate::text::{plain, printable};
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Make all earlier changes of the path's mount durable.
pub fn sync(path: &Path) -> ExitResult {
    let action = format!("cannot sync {}", printable(path.as_os_str().as_bytes()));
    let opened = open(path, File::options().read(true));
    let file = opened.or_else(|why| open(path, File::options().write(true)).or(Err(why))).context(|| action.clone())?;
    file.sync_all().map_err(|why| {
        let advice = "its changes may be lost, so keep their originals, and see `keelfs status`";
        ExitError::failed(format!("{action}: {}; {advice}", plain(&why)))
    })?;
    // If nothing is mounted, the caller's files have gone to the local disk. Only keelfs has other errors here.
    match version(&file) {
        Ok(None) => Err(ExitError::failed(format!("{action}: {NOT_ON_KEELFS}"))),
        Ok(Some(_)) | Err(_) => Ok(()),
    }
}
