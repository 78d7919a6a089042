//! The owners and modes of copies, as with cp(1): a new file gets the mode of its source without the umask, and an
//! existing one keeps what it has.
//!
//! A copy to this machine is first written to a hidden file beside its target, so that a failed copy leaves the target
//! as it was.

use keelfs_base::limits::{XATTR_LIST_BYTES_MAX, XATTR_VALUE_BYTES_MAX};
use keelfs_client::NewMode;
use rustix::fs::{Access, XattrFlags, access, fremovexattr, fsetxattr, getxattr, lgetxattr, listxattr};
use rustix::process::geteuid;
use std::fs::{File, Metadata, Permissions};
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// The mode for the copy of a local file.
pub fn of_source(source: &Path) -> NewMode {
    let file = source.metadata().ok().filter(|file| file.is_file() && source != "-");
    file.map_or(NewMode::DEFAULT, |file| NewMode::of_copy(file.mode()))
}

/// The local file that a copy to this path replaces or creates. Symbolic links are followed.
pub fn target(path: &Path) -> Result<PathBuf> {
    match path.canonicalize() {
        Err(_) if path.is_symlink() => Err(Error::other("it is a symbolic link that leads to no file")),
        real => real.or_else(|_| std::path::absolute(path)),
    }
}

/// Creates the hidden file that receives the new content of `target`. If the target exists, the file is private until
/// [`install`] gives it the target's mode.
pub fn copy_beside(target: &Path, source_mode: u32) -> Result<NamedTempFile> {
    let mode = match target.symlink_metadata() {
        Ok(old) if old.is_file() => {
            // cp(1) refuses a target that the caller may not write, but a rename would replace it. So check here.
            //
            // The caller's own file is an exception, or the copy of a read-only source could not be repeated. But if
            // that file has several names, `install` writes into it, which does need the permission.
            let is_own_with_one_name = old.uid() == geteuid().as_raw() && old.nlink() == 1;
            if !is_own_with_one_name {
                access(target, Access::WRITE_OK)?;
            }
            0o600
        }
        Ok(old) if !old.is_symlink() => return Err(Error::other("it exists and is not a regular file")),
        // The target is missing, or is a symbolic link that the copy will replace.
        _ => source_mode & 0o777,
    };
    let create = |path: &Path| File::options().read(true).write(true).create_new(true).mode(mode).open(path);
    hidden_beside(target, create)
}

/// Lets `create` make a file or a link under a hidden name in the directory of `target`.
pub fn hidden_beside<T>(target: &Path, create: impl FnMut(&Path) -> Result<T>) -> Result<NamedTempFile<T>> {
    let directory = target.with_file_name(".");
    tempfile::Builder::new().prefix(".keelfs-cp-").rand_bytes(32).make_in(directory, create)
}

/// Gives `target` the content of `copy`, if possible by an atomic rename. The content is written into the old inode
/// instead in these cases:
///
/// * The target has other names, which would keep the old content.
/// * The target has an expiry, which would end with the old inode.
/// * Standard output is open on the target, as for `/dev/stdout`, and would stay with the old inode.
/// * The copy cannot get the owner or an attribute of the target.
pub fn install(copy: NamedTempFile, target: &Path) -> Result<()> {
    let Some(old) = target.symlink_metadata().ok().filter(Metadata::is_file) else {
        return Ok(copy.into_temp_path().persist(target)?);
    };
    // Open the copy now: below it may get a mode that forbids reading, and a failed rename deletes it.
    let mut content = File::open(copy.path())?;

    let is_stdout =
        rustix::fs::fstat(std::io::stdout()).is_ok_and(|out| (out.st_dev, out.st_ino) == (old.dev(), old.ino()));
    if !must_keep_inode(target, &old) && !is_stdout {
        let adopted = adopt_attributes(copy.as_file(), target, &old);
        if adopted.is_ok() {
            match copy.persist(target) {
                // The target is a mount point, as in containers, and no rename can replace it. Write in place.
                Err(failed) if failed.error.kind() == ErrorKind::ResourceBusy => {}
                renamed => return Ok(renamed.map(drop)?),
            }
        }
    }

    let mut in_place = File::create(target)?;
    std::io::copy(&mut content, &mut in_place)?;
    in_place.sync_all()
}

pub fn must_keep_inode(target: &Path, old: &Metadata) -> bool {
    old.nlink() != 1 || lgetxattr(target, "keelfs.ttl", &mut [0; 32]).is_ok()
}

fn adopt_attributes(copy: &File, target: &Path, old: &Metadata) -> Result<()> {
    fchown(copy, Some(old.uid()), Some(old.gid()))?;

    // The copy may have inherited an ACL from its directory.
    let _ = fremovexattr(copy, "system.posix_acl_access");
    let mut list = vec![0; XATTR_LIST_BYTES_MAX];
    let mut value = vec![0; XATTR_VALUE_BYTES_MAX];
    let list_bytes = listxattr(target, &mut list[..]).unwrap_or(0);
    let names = list[..list_bytes].split(|byte| *byte == 0);
    // Capabilities are left out, because any write to the target would remove them too.
    for name in names.filter(|name| !matches!(*name, b"" | b"security.capability")) {
        let value_bytes = getxattr(target, name, &mut value[..])?;
        fsetxattr(copy, name, &value[..value_bytes], XattrFlags::empty())?;
    }

    // The kernel takes the set-user-ID bit from a file when a user other than root writes to it.
    let kept_bits = if geteuid().is_root() { 0o7777 } else { 0o777 };
    copy.set_permissions(Permissions::from_mode(old.mode() & kept_bits))
}
