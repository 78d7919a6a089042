//! Work on files through a mount, as any program could do it: with the caller's permissions, and without keys.
//!
//! Attributes are named by their alias `keelfs.*`. Other file systems refuse it, but would store `user.keelfs.*`.

mod filter;
mod swap;
pub mod sync;
pub mod update;

use rustix::io::Errno;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const NOT_ON_KEELFS: &str = "it is not on a keelfs mount; check the path, and that keelfs is mounted there";

/// Does not wait for the other end of a FIFO.
fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(path)
}

/// `None`: the file is not on keelfs.
fn version(file: &File) -> io::Result<Option<u64>> {
    let mut digits = [0; 20];
    match rustix::fs::fgetxattr(file, "keelfs.version", &mut digits) {
        Ok(length) => Ok(str::from_utf8(&digits[..length]).ok().and_then(|digits| digits.parse().ok())),
        Err(Errno::OPNOTSUPP | Errno::NODATA) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}
