//! The draft with which `keelfs update --rename` replaces a file.
//!
//! 1. [`Draft::new`] writes a file without a name, and gives it the owner, mode and attributes of the old file. It also
//!    sets the attribute `replace-if` to the version of the old file.
//! 2. [`Draft::link`] gives the draft a temporary name beside the old file.
//! 3. [`Draft::rename`] renames the draft over the old file.
//!
//! A change of the old file is reported as `EBUSY`. If this process dies between the steps, the mount or the cluster
//! removes the draft: see `fs::commands::drafts`.

use super::{attribute, directory_of};
use crate::mounted_path::{link_to, mount_id};
use keelfs_base::limits::XATTR_LIST_BYTES_MAX;
use keelfs_base::text::{plain, printable};
use keelfs_fs::Name;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, XattrFlags, flistxattr, fremovexattr, fsetxattr, linkat};
use rustix::io::Errno;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

/// The old and the new content are in this process's memory.
pub const CONTENT_BYTES_MAX: usize = 1 << 30;
/// The old file is checked for changes after each part of this size.
const PART_BYTES: usize = 4 << 20;
/// As in Linux.
const LINKS_MAX: usize = 40;

/// A draft that is dropped before the rename is removed.
pub struct Draft {
    file: File,
    /// The path of the old file, after symbolic links.
    target: PathBuf,
    /// The attribute that gives the draft its expiry, and the value. `None`: the draft must not expire.
    expiry: Option<(&'static str, String)>,
    /// The temporary name, from the link until the rename.
    name: Option<PathBuf>,
}

/// The fields of the attribute `keelfs.info` that a draft needs.
#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Info {
    version: u64,
    /// In seconds since 1970.
    expires: Option<i64>,
    /// The expiry comes from a folder for temporary files.
    #[serde(default)]
    expires_inside: bool,
    ephemeral: Option<IgnoredAny>,
    locks: Vec<IgnoredAny>,
}

impl Draft {
    /// `old` is the file at `path`, and had this version when it was read. A `ttl_ns` of 0 removes the expiry, and
    /// `None` keeps that of the old file.
    pub fn new(path: &Path, old: &File, version: u64, ttl_ns: Option<u64>, content: &[u8]) -> io::Result<Draft> {
        let target = follow_links(path);
        let file = write_beside(&target, old, version, content)?;
        // The draft must not miss a change of the old file's metadata, such as a `chmod` by another program. The
        // cluster refuses the rename if the old file has changed after the draft's last write. An earlier change is in
        // the metadata that is read below, provided that the cluster has that write by then. So `replace-if` is set
        // first, which makes a mount with write-behind send its queued writes.
        set(&file, "keelfs.replace-if", &version.to_string())?;

        let info = info_of(old)?;
        let metadata = old.metadata()?;
        // A file without links was removed or replaced meanwhile.
        if info.version != version || metadata.nlink() == 0 {
            return Err(Errno::BUSY.into());
        }
        if metadata.nlink() > 1 {
            return Err(cannot_rename("its other hard links would keep the old content"));
        }
        // In a folder for temporary files, a lock keeps the old file from expiring. The draft would not have that lock.
        let is_kept_by_lock = info.expires_inside && !info.locks.is_empty();
        if info.ephemeral.is_some() || is_kept_by_lock {
            return Err(cannot_rename("its lifetime depends on a session or a lock, which a new file would not have"));
        }

        copy_attributes(old, &metadata, &file)?;
        let suffix = if info.expires_inside { " inside" } else { "" };
        let expiry = match ttl_ns {
            Some(0) => None,
            Some(ns) => Some(("keelfs.ttl", format!("{ns}ns"))),
            None => info.expires.map(|seconds| ("keelfs.expires", format!("{seconds}{suffix}"))),
        };
        Ok(Draft { file, target, expiry, name: None })
    }

    /// With its name, the draft may inherit an expiry from its directory, which must be replaced or removed.
    pub fn link(&mut self) -> io::Result<()> {
        let name = self.target.with_file_name(format!("{}{}", Name::DRAFT, uuid::Uuid::new_v4().simple()));
        let name = self.name.insert(name);
        linkat(CWD, link_to(&self.file), CWD, &*name, AtFlags::SYMLINK_FOLLOW)?;
        match &self.expiry {
            Some((attribute, value)) => set(&self.file, attribute, value),
            None if attribute(&self.file, "keelfs.ttl").is_err_and(|why| is_no_attribute(&why)) => Ok(()),
            None => set(&self.file, "keelfs.ttl", "0"),
        }
    }

    pub fn rename(&mut self) -> io::Result<()> {
        std::fs::rename(self.name.as_ref().ok_or(ErrorKind::NotFound)?, &self.target)?;
        self.name = None;
        Ok(())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if let Some(name) = &self.name {
            _ = std::fs::remove_file(name);
        }
    }
}

fn follow_links(path: &Path) -> PathBuf {
    let mut target = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(next) = target.read_link() else { break };
        target = target.with_file_name(next);
    }
    target
}

/// A mount with a scoped certificate may not read `keelfs.info`. Unless the file expires or is ephemeral, only the
/// field `version` matters, which has an attribute of its own.
fn info_of(file: &File) -> io::Result<Info> {
    let text = attribute(file, "keelfs.info");
    let is_forbidden = text.as_ref().is_err_and(|why| why.kind() == ErrorKind::PermissionDenied);
    if !is_forbidden {
        return Ok(serde_json::from_slice(&text?)?);
    }
    for name in ["keelfs.expires", "keelfs.ephemeral"] {
        match attribute(file, name) {
            Err(why) if is_no_attribute(&why) => {}
            Err(why) => return Err(why),
            Ok(_) => return Err(cannot_rename("a scoped certificate cannot give its lifetime to a new file")),
        }
    }
    Ok(Info { version: super::version(file)?, ..Info::default() })
}

/// The result is open only for reading: it stays open beyond the rename, and Linux refuses to execute a file that is
/// open for writing.
fn write_beside(target: &Path, old: &File, version: u64, content: &[u8]) -> io::Result<File> {
    let directory = rustix::fs::open(directory_of(target), OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into();
    if mount_id(&directory) != mount_id(old) {
        return Err(cannot_rename("it is a mount point"));
    }
    check_unchanged(old, version)?;

    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    // For now, the draft has no special bits such as set-user-ID, and its owner must be able to read and write it.
    // `copy_attributes` sets the final mode.
    let mode = Mode::from((old.metadata()?.mode() & 0o777) | 0o600);
    let mut file = match rustix::fs::openat(&directory, ".", flags, mode) {
        Err(Errno::ACCESS) => return Err(cannot_rename("you may not create a file in its directory")),
        opened => File::from(opened?),
    };
    for part in content.chunks(PART_BYTES) {
        check_unchanged(old, version)?;
        file.write_all(part)?;
    }

    File::open(link_to(&file)).map_err(|why| match why.kind() {
        ErrorKind::NotFound => cannot_rename("a rename needs /proc"),
        _ => why,
    })
}

/// All nodes store each part of a draft, so an attempt that cannot succeed should end early. If another file has
/// replaced the old one, `old` keeps its version, but has no links.
fn check_unchanged(old: &File, version: u64) -> io::Result<()> {
    let is_unchanged = super::version(old)? == version && old.metadata()?.nlink() > 0;
    if is_unchanged { Ok(()) } else { Err(Errno::BUSY.into()) }
}

fn copy_attributes(old: &File, wanted: &Metadata, new: &File) -> io::Result<()> {
    // The owner comes first, because its change removes capabilities and the set-user-ID bit.
    let created = new.metadata()?;
    if (created.uid(), created.gid()) != (wanted.uid(), wanted.gid()) {
        explain_refusal("owner and group", fchown(new, Some(wanted.uid()), Some(wanted.gid())))?;
    }

    // The new file may have inherited an ACL from its directory.
    let saved = attributes(old)?;
    let inherited = attributes(new)?;
    for name in inherited.keys().filter(|name| !saved.contains_key(*name)) {
        explain_refusal("ACL", fremovexattr(new, &name[..]).map_err(io::Error::from))?;
    }
    for (name, value) in saved.iter().filter(|(name, value)| inherited.get(*name) != Some(value)) {
        let copied = fsetxattr(new, &name[..], value, XattrFlags::empty());
        explain_refusal(&format!("attribute {}", printable(name)), copied.map_err(io::Error::from))?;
    }

    if new.metadata()?.mode() != wanted.mode() {
        explain_refusal("mode", new.set_permissions(wanted.permissions()))?;
    }
    // If the caller is not in the file's group, the kernel silently drops the set-group-ID bit.
    if new.metadata()?.mode() != wanted.mode() {
        return explain_refusal("mode", Err(Errno::PERM.into()));
    }
    Ok(())
}

fn explain_refusal(what: &str, result: io::Result<()>) -> io::Result<()> {
    match result {
        // The kernel returns `EINVAL` for a user or group that has no id in the caller's user namespace.
        Err(why) if matches!(why.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => {
            Err(cannot_rename(&format!("cannot give its {what} to a new file: {}", plain(&why))))
        }
        result => result,
    }
}

/// The stored extended attributes, with the ACL.
fn attributes(file: &File) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut list = vec![0; XATTR_LIST_BYTES_MAX];
    let length = flistxattr(file, &mut list[..])?;
    let names = list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let mut all = BTreeMap::new();
    for name in names {
        let value = match attribute(file, name) {
            // Another program has just removed the attribute, which counts as a change of the file.
            Err(why) if is_no_attribute(&why) => return Err(Errno::BUSY.into()),
            value => value?,
        };
        all.insert(name.to_vec(), value);
    }
    Ok(all)
}

fn is_no_attribute(why: &io::Error) -> bool {
    Errno::from_io_error(why) == Some(Errno::NODATA)
}

fn set(file: &File, name: &str, value: &str) -> io::Result<()> {
    Ok(fsetxattr(file, name, value.as_bytes(), XattrFlags::empty())?)
}

fn cannot_rename(why: &str) -> io::Error {
    io::Error::other(format!("{why}; update it without --rename"))
}
