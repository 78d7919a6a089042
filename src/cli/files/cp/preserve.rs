//! `keelfs cp --preserve`: gives a copy the owner, the access lists, the mode and the times of its source.
//!
//! In a file with an access list, the group bits of the mode are the limit for all entries of that list. With another
//! list or another group, the same bits would open the file to other users. So a new copy is private at first, and gets
//! its mode last.

use super::copier::Copier;
use super::item::FileInfo;
use crate::cli::args::copy_path::Endpoint;
use bytes::Bytes;
use keelfs_base::limits::XATTR_VALUE_BYTES_MAX;
use keelfs_fs::{AclKind, AttributeChanges, Command, FileKind, Ino, TimeChange, Timestamp};
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_proxy::Failure;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags, getxattr, removexattr, setxattr, utimensat};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid, getgroups};
use std::fmt::Display;
use std::fs::Permissions;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt, chown, lchown};
use std::path::Path;

/// `None`: the file lacks that list.
type Acls = Vec<(AclKind, Option<Bytes>)>;

/// What a copy gets from its source.
pub struct Preserved {
    /// `None`: the caller may not give a file this owner, or this group.
    uid: Option<u32>,
    gid: Option<u32>,
    acls: Acls,
    mode: u32,
    atime: Timestamp,
    mtime: Timestamp,
}

impl Preserved {
    fn new(source: &FileInfo, acls: Acls) -> Preserved {
        let is_root = geteuid().is_root();
        let mut own_groups = getgroups().unwrap_or_default().into_iter().chain([getegid()]);
        let is_member = own_groups.any(|group| group.as_raw() == source.gid);
        Preserved {
            uid: is_root.then_some(source.uid),
            gid: (is_root || is_member).then_some(source.gid),
            acls,
            // A copy with another owner must not run with the rights of that owner.
            mode: if is_root { source.mode } else { source.mode & 0o1777 },
            atime: source.atime,
            mtime: source.mtime,
        }
    }

    fn owner_and_times(&self) -> AttributeChanges {
        let atime = Some(TimeChange::To(self.atime));
        let mtime = Some(TimeChange::To(self.mtime));
        AttributeChanges { uid: self.uid, gid: self.gid, atime, mtime, ..AttributeChanges::default() }
    }
}

impl Copier<'_> {
    pub fn first_mode(&self, source: &FileInfo) -> u32 {
        source.mode & if self.preserve { 0o700 } else { 0o777 }
    }

    /// `None` without `--preserve`.
    pub async fn preserved(&self, from: &Endpoint, source: &FileInfo) -> ExitResult<Option<Preserved>> {
        if !self.preserve {
            return Ok(None);
        }
        let is_directory = source.kind == FileKind::Directory;
        let kinds: &[AclKind] = if is_directory { &[AclKind::Access, AclKind::Default] } else { &[AclKind::Access] };
        let mut acls = Vec::new();
        for kind in kinds {
            acls.push((*kind, self.acl(from, *kind).await?));
        }

        Ok(Some(Preserved::new(source, acls)))
    }

    /// A symbolic link has no mode and no access list of its own. The file to which it leads stays as it is.
    pub async fn preserve_link(&self, link: &Endpoint, source: &FileInfo) -> ExitResult {
        if !self.preserve {
            return Ok(());
        }
        let source = Preserved::new(source, Acls::new());
        match link {
            Endpoint::Local(path) => {
                set_local_link(path, &source).context(|| format!("cannot set the attributes of {link}"))
            }
            Endpoint::Tree(path) => {
                let failed = |failure| ExitError::call("set the attributes of", link, &failure);
                let ino = self.tree.resolve(path).await.map_err(failed)?.ino;
                self.tree.run(Command::SetAttributes { ino, changes: source.owner_and_times() }).await.map_err(failed)
            }
        }
    }

    async fn acl(&self, endpoint: &Endpoint, kind: AclKind) -> ExitResult<Option<Bytes>> {
        match endpoint {
            Endpoint::Local(path) => local_acl(path, kind).context(|| format!("cannot read {endpoint}")),
            Endpoint::Tree(path) => {
                let acl = self.tree.on_file(path, |file| self.tree.xattr(file.ino, kind.name().into())).await;
                acl.map_err(|failure| ExitError::call("read", endpoint, &failure))
            }
        }
    }

    pub async fn set_attributes(&self, endpoint: &Endpoint, source: &Preserved) -> ExitResult {
        match endpoint {
            Endpoint::Local(path) => {
                set_local(path, source).context(|| format!("cannot set the attributes of {endpoint}"))
            }
            Endpoint::Tree(path) => {
                let found = self.tree.resolve(path).await;
                let ino = found.map_err(|failure| ExitError::call("set the attributes of", endpoint, &failure))?.ino;
                self.set_in_tree(endpoint, ino, source).await
            }
        }
    }

    pub async fn set_in_tree(&self, endpoint: impl Display, ino: Ino, source: &Preserved) -> ExitResult {
        let set = self.set_inode(ino, source).await;
        set.map_err(|failure| ExitError::call("set the attributes of", endpoint, &failure))
    }

    async fn set_inode(&self, ino: Ino, source: &Preserved) -> Result<(), Failure> {
        let set = |changes| self.tree.run(Command::SetAttributes { ino, changes });
        let owner = AttributeChanges { uid: source.uid, gid: source.gid, ..AttributeChanges::default() };
        for (kind, acl) in source.acls.iter().cloned() {
            // Most files have no list, and a query is cheaper than two commands.
            if self.tree.xattr(ino, kind.name().into()).await? != acl {
                set(AttributeChanges { mode: Some(source.mode & 0o700), ..owner }).await?;
                self.tree.run(Command::SetAcl { ino, kind, acl, keep_setgid: true }).await?;
            }
        }
        set(AttributeChanges { mode: Some(source.mode), ..source.owner_and_times() }).await
    }
}

fn local_acl(path: &Path, kind: AclKind) -> io::Result<Option<Bytes>> {
    let mut value = vec![0; XATTR_VALUE_BYTES_MAX];
    match getxattr(path, kind.name(), &mut value[..]) {
        Ok(length) => Ok(Some(Bytes::copy_from_slice(&value[..length]))),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(None),
        Err(why) => Err(why.into()),
    }
}

pub fn set_local(path: &Path, source: &Preserved) -> io::Result<()> {
    allow_other_group(chown(path, source.uid, source.gid), source)?;
    for (kind, acl) in &source.acls {
        match acl {
            Some(acl) => setxattr(path, kind.name(), acl, XattrFlags::empty())?,
            // The copy may have inherited a list from its directory.
            None if local_acl(path, *kind)?.is_some() => removexattr(path, kind.name())?,
            None => {}
        }
    }
    std::fs::set_permissions(path, Permissions::from_mode(source.mode))?;
    set_local_times(path, source, AtFlags::empty())
}

fn set_local_link(path: &Path, source: &Preserved) -> io::Result<()> {
    allow_other_group(lchown(path, source.uid, source.gid), source)?;
    set_local_times(path, source, AtFlags::SYMLINK_NOFOLLOW)
}

/// As for cp(1), it is no error if a user cannot keep the group, as on a file system without owners.
fn allow_other_group(changed: io::Result<()>, source: &Preserved) -> io::Result<()> {
    match changed {
        Err(why) if source.uid.is_none() && why.kind() == ErrorKind::PermissionDenied => Ok(()),
        changed => changed,
    }
}

fn set_local_times(path: &Path, source: &Preserved, flags: AtFlags) -> io::Result<()> {
    let time = |at: Timestamp| Timespec { tv_sec: at.seconds, tv_nsec: at.nanos.into() };
    let times = Timestamps { last_access: time(source.atime), last_modification: time(source.mtime) };
    Ok(utimensat(CWD, path, &times, flags)?)
}
