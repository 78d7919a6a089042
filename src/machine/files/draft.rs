//! The new file of an update by rename. It gets its content and the attributes of the old file while it has no name.
//! Then it is linked beside the old file, and renamed on the condition `replace-if`.
//!
//! If this process dies in between, the mount or the cluster removes the draft: see `fs::commands::drafts`.

use super::{attribute, directory_of};
use crate::fs::Name;
use crate::limits::XATTR_LIST_BYTES_MAX;
use crate::machine::mounted_path::{link_to, mount_id};
use crate::text::{plain, printable};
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
/// The old file is compared again after so much content.
const PART_BYTES: usize = 4 << 20;
/// As in Linux.
const LINKS_MAX: usize = 40;

pub struct Draft {
    file: File,
    target: PathBuf,
    /// The attribute that gives the draft its expiry, and the value. `None`: it must not expire.
    expiry: Option<(&'static str, String)>,
    /// From the link until the rename.
    name: Option<PathBuf>,
}

/// Of the attribute `info`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Info {
    version: u64,
    expires: Option<i64>,
    #[serde(default)]
    expires_inside: bool,
    ephemeral: Option<IgnoredAny>,
    locks: Vec<IgnoredAny>,
}

impl Draft {
    /// `old` is the file at `path`, and had this version. `ttl_ns`: `None` keeps the expiry.
    pub fn new(path: &Path, old: &File, version: u64, ttl_ns: Option<u64>, content: &[u8]) -> io::Result<Draft> {
        let links =
            std::iter::successors(Some(path.to_owned()), |link| Some(link.with_file_name(link.read_link().ok()?)));
        let target = links.take(LINKS_MAX + 1).last().unwrap_or_default();
        let file = write_beside(&target, old, version, content)?;
        // This also sends the queue of write-behind. The rename fails if the old file changes in any way after that.
        set(&file, "keelfs.replace-if", &version.to_string())?;
        let info = info_of(old)?;
        let metadata = old.metadata()?;
        if info.version != version || metadata.nlink() == 0 {
            return Err(Errno::BUSY.into());
        }
        if metadata.nlink() > 1 {
            return Err(must_stay("its other hard links would keep the old content"));
        }
        if info.ephemeral.is_some() || (info.expires_inside && !info.locks.is_empty()) {
            return Err(must_stay("its lifetime depends on a session or a lock, which a new file would not have"));
        }
        copy_attributes(old, &metadata, &file)?;
        let scope = if info.expires_inside { " inside" } else { "" };
        let expiry = match ttl_ns {
            Some(ns) => (ns > 0).then(|| ("keelfs.ttl", format!("{ns}ns"))),
            None => info.expires.map(|seconds| ("keelfs.expires", format!("{seconds}{scope}"))),
        };
        Ok(Draft { file, target, expiry, name: None })
    }

    /// The expiry comes after the name, with which the draft may get that of its directory.
    pub fn link(&mut self) -> io::Result<()> {
        let name = self.target.with_file_name(format!("{}{}", Name::DRAFT, uuid::Uuid::new_v4().simple()));
        linkat(CWD, link_to(&self.file), CWD, &*self.name.insert(name), AtFlags::SYMLINK_FOLLOW)?;
        match &self.expiry {
            Some((name, value)) => set(&self.file, name, value),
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

/// A scoped certificate may not read `info`. The other attributes suffice for a permanent file.
fn info_of(file: &File) -> io::Result<Info> {
    match attribute(file, "keelfs.info") {
        Err(why) if why.kind() == ErrorKind::PermissionDenied => {}
        text => return Ok(serde_json::from_slice(&text?)?),
    }
    for name in ["keelfs.expires", "keelfs.ephemeral"] {
        match attribute(file, name) {
            Err(why) if is_no_attribute(&why) => {}
            Err(why) => return Err(why),
            Ok(_) => return Err(must_stay("a scoped certificate cannot give its lifetime to a new file")),
        }
    }
    Ok(Info { version: super::version(file)?, ..Info::default() })
}

/// The result is open only for reading, because nobody could run the new file while it is open for writing.
fn write_beside(target: &Path, old: &File, version: u64, content: &[u8]) -> io::Result<File> {
    let directory = rustix::fs::open(directory_of(target), OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into();
    if mount_id(&directory) != mount_id(old) {
        return Err(must_stay("it is a mount point"));
    }
    check_unchanged(old, version)?;
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let mode = Mode::from(old.metadata()?.mode() & 0o777 | 0o600);
    let mut file = match rustix::fs::openat(&directory, ".", flags, mode) {
        Err(Errno::ACCESS) => return Err(must_stay("you may not create a file in its directory")),
        opened => File::from(opened?),
    };
    for part in content.chunks(PART_BYTES) {
        check_unchanged(old, version)?;
        file.write_all(part)?;
    }
    File::open(link_to(&file)).map_err(|why| match why.kind() {
        ErrorKind::NotFound => must_stay("a rename needs /proc"),
        _ => why,
    })
}

/// Each step of a draft is stored on all nodes, so a try that is lost ends early. A replaced file keeps its version.
fn check_unchanged(old: &File, version: u64) -> io::Result<()> {
    if super::version(old)? == version && old.metadata()?.nlink() > 0 { Ok(()) } else { Err(Errno::BUSY.into()) }
}

/// The owner comes first, because its change removes capabilities and the set-user-ID bit.
fn copy_attributes(old: &File, wanted: &Metadata, new: &File) -> io::Result<()> {
    let kept = |what: &str, result: io::Result<()>| match result {
        Err(why) if matches!(why.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => {
            Err(must_stay(&format!("cannot give its {what} to a new file: {}", plain(&why))))
        }
        result => result,
    };
    let created = new.metadata()?;
    if (created.uid(), created.gid()) != (wanted.uid(), wanted.gid()) {
        kept("owner and group", fchown(new, Some(wanted.uid()), Some(wanted.gid())))?;
    }
    let (saved, inherited) = (attributes(old)?, attributes(new)?);
    for name in inherited.keys().filter(|name| !saved.contains_key(*name)) {
        kept("ACL", fremovexattr(new, &name[..]).map_err(io::Error::from))?;
    }
    for (name, value) in saved.iter().filter(|(name, value)| inherited.get(*name) != Some(value)) {
        let copied = fsetxattr(new, &name[..], value, XattrFlags::empty());
        kept(&format!("attribute {}", printable(name)), copied.map_err(io::Error::from))?;
    }
    if new.metadata()?.mode() != wanted.mode() {
        kept("mode", new.set_permissions(wanted.permissions()))?;
    }
    // The kernel silently drops the set-group-ID bit of a foreign group.
    kept("mode", if new.metadata()?.mode() == wanted.mode() { Ok(()) } else { Err(Errno::PERM.into()) })
}

/// The stored extended attributes, with the ACL.
fn attributes(file: &File) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut list = vec![0; XATTR_LIST_BYTES_MAX];
    let length = flistxattr(file, &mut list[..])?;
    let names = list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let read = |name: &[u8]| match attribute(file, name) {
        // Another program has just removed it.
        Err(why) if is_no_attribute(&why) => Err(Errno::BUSY.into()),
        value => Ok((name.to_vec(), value?)),
    };
    names.map(read).collect()
}

fn is_no_attribute(why: &io::Error) -> bool {
    Errno::from_io_error(why) == Some(Errno::NODATA)
}

fn set(file: &File, name: &str, value: &str) -> io::Result<()> {
    Ok(fsetxattr(file, name, value.as_bytes(), XattrFlags::empty())?)
}

fn must_stay(why: &str) -> io::Error {
    io::Error::other(format!("{why}; update it without --rename"))
}
