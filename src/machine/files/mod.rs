//! `keelfs sync` and `keelfs update`, which work on files through a mount, as any program could: with the caller's
//! permissions, and without a certificate.
//!
//! They read and set extended attributes such as `user.keelfs.cas`. If keelfs is not mounted, a local file system would
//! simply store such an attribute, and the step would seem to succeed. So the code uses the short name `keelfs.cas`,
//! which other file systems refuse.

mod draft;
mod filter;
mod swap;
pub mod sync;
pub mod update;

use crate::console::shell_word;
use crate::mounted_path::{HINT_TIME, MountedPath, is_on_keelfs, local_path};
use keelfs_base::limits::XATTR_VALUE_BYTES_MAX;
use keelfs_client::TreePath;
use rustix::path::Arg;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Opens a file, without waiting for the other end if it is a FIFO.
fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(path)
}

fn check_on_keelfs(file: &File, path: &Path) -> io::Result<()> {
    if is_on_keelfs(file)? { Ok(()) } else { Err(not_on_keelfs(path)) }
}

/// The path need not exist. `false` if the lookup fails or is slow.
fn is_outside_mounts(path: &Path) -> bool {
    matches!(MountedPath::find(path, HINT_TIME), Ok(None))
}

/// The user may have given a path of the tree, so the error suggests the local path for that.
fn not_on_keelfs(path: &Path) -> io::Error {
    let text = path.as_os_str().as_bytes();
    // In other subcommands, a leading colon marks a path of the tree, as in `:/app`.
    let in_tree = TreePath::new(text.strip_prefix(b":").unwrap_or(text)).ok();
    let local = in_tree.and_then(|in_tree| local_path(&in_tree));
    io::Error::other(match local {
        Some(local) => format!("it is not on a keelfs mount; did you mean {}?", shell_word(&local)),
        None => {
            "it is not on a keelfs mount; check that keelfs is mounted there, without a layer such as mergerfs".into()
        }
    })
}

fn attribute(file: &File, name: impl Arg) -> io::Result<Vec<u8>> {
    let mut value = vec![0; XATTR_VALUE_BYTES_MAX];
    let length = rustix::fs::fgetxattr(file, name, &mut value[..])?;
    value.truncate(length);
    Ok(value)
}

fn version(file: &File) -> io::Result<u64> {
    String::from_utf8_lossy(&attribute(file, "keelfs.version")?).parse().map_err(io::Error::other)
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
