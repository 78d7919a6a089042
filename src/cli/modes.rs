//! The owners and modes of copies, as with cp(1): a new file gets the mode of its source without the umask, and an
//! existing one keeps what it has.

use crate::limits::{XATTR_LIST_BYTES_MAX, XATTR_VALUE_BYTES_MAX};
use rustix::fs::{Access, XattrFlags, access, fremovexattr, fsetxattr, getxattr, listxattr};
use rustix::process::geteuid;
use std::fs::{File, Metadata, Permissions};
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// The mode of a local file, or of standard input for `-`.
pub fn of_source(source: &Path) -> u32 {
    let file = source.metadata().ok().filter(|file| file.is_file() && source != "-");
    file.map_or(0o666, |file| file.mode() & 0o777)
}

/// The local file that a copy to this path replaces or creates.
pub fn target(path: &Path) -> Result<PathBuf> {
    match path.canonicalize() {
        Err(_) if path.is_symlink() => Err(Error::other("it is a symbolic link that leads to no file")),
        real => real.or_else(|_| std::path::absolute(path)),
    }
}

/// A hidden file for the content of a target. The kernel gives that of a new one its mode, as it would for cp(1).
pub fn copy_beside(target: &Path, source_mode: u32) -> Result<NamedTempFile> {
    let mode = match target.symlink_metadata() {
        // It may be the last copy of a read-only source.
        Ok(old) if old.is_file() && old.uid() == geteuid().as_raw() && old.nlink() == 1 => 0o600,
        Ok(old) if old.is_file() => access(target, Access::WRITE_OK).map(|()| 0o600)?,
        Ok(old) if !old.is_symlink() => return Err(Error::other("it exists and is not a regular file")),
        _ => source_mode & 0o777,
    };
    let create = |path: &Path| File::options().read(true).write(true).create_new(true).mode(mode).open(path);
    hidden_beside(target, create)
}

/// Create something under a hidden name. It is removed unless it is persisted.
pub fn hidden_beside<T>(target: &Path, create: impl FnMut(&Path) -> Result<T>) -> Result<NamedTempFile<T>> {
    tempfile::Builder::new().prefix(".keelfs-cp-").rand_bytes(32).make_in(target.with_file_name("."), create)
}

/// Give a local file the content of a copy beside it. That is one step, unless a rename would lose something: then the
/// content is written in place.
pub fn install(copy: NamedTempFile, target: &Path) -> Result<()> {
    let Some(old) = target.symlink_metadata().ok().filter(Metadata::is_file) else {
        return Ok(copy.into_temp_path().persist(target)?);
    };
    let mut content = File::open(copy.path())?;
    let is_output =
        rustix::fs::fstat(std::io::stdout()).is_ok_and(|out| (out.st_dev, out.st_ino) == (old.dev(), old.ino()));
    if old.nlink() == 1 && !is_output && make_like(copy.as_file(), target, &old).is_ok() {
        match copy.persist(target) {
            // The file is a mount point, as in containers.
            Err(failed) if failed.error.kind() == ErrorKind::ResourceBusy => {}
            renamed => return Ok(renamed.map(drop)?),
        }
    }
    let mut target = File::create(target)?;
    std::io::copy(&mut content, &mut target).and_then(|_| target.sync_all())
}

fn make_like(copy: &File, target: &Path, old: &Metadata) -> Result<()> {
    fchown(copy, Some(old.uid()), Some(old.gid()))?;
    // This fails if it has inherited none.
    let _ = fremovexattr(copy, "system.posix_acl_access");
    let (mut names, mut value) = (vec![0; XATTR_LIST_BYTES_MAX], vec![0; XATTR_VALUE_BYTES_MAX]);
    let length = listxattr(target, &mut names[..]).unwrap_or(0);
    // Any write removes capabilities.
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !matches!(*name, b"" | b"security.capability")) {
        let length = getxattr(target, name, &mut value[..])?;
        fsetxattr(copy, name, &value[..length], XattrFlags::empty())?;
    }
    copy.set_permissions(Permissions::from_mode(old.mode() & if geteuid().is_root() { 0o7777 } else { 0o777 }))
}
