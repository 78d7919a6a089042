//! Permission checks that the kernel does not make, or makes with outdated attributes.
//!
//! The kernel checks most permissions itself (mount option `default_permissions`). It uses the attributes that it last
//! accepted, and another mount may have changed them since. For example, another machine runs `chmod 600` on a file.
//! This mount replies with the new mode, but the kernel [discards](super::coherence) that reply, because another thread
//! has updated the inode meanwhile. The mount knows that the mode has changed, and so checks each open of the file
//! again.

use super::call::{Call, typed};
use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate::OPENS_TO_EXECUTE;
use crate::callers::mounts;
use crate::callers::rights::{self, EXECUTE, READ, WRITE};
use fuser::Errno;
use keelfs_fs::{AttributeChanges, Attributes, Command, Credentials, FileKind, Ino, Query, Step, TimeChange};
use keelfs_proxy::ask;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Instant;

/// The id that the kernel assigns to no user.
pub const NOBODY: u32 = u32::MAX;
/// The extended attribute with the access list of an inode.
pub const ACCESS_LIST: &str = "system.posix_acl_access";

impl Call {
    /// The caller is about to get these attributes. If they are those of a directory with new permissions, record that
    /// the mount must check the caller's next lookup in that directory.
    ///
    /// Before a lookup, the kernel checks the permission to *search* the directory (the bit `x`), and asks for the
    /// directory's attributes to do so. If it discards the reply, it permits the lookup by the old permissions.
    ///
    /// The mount must not simply check all lookups. overlayfs repeats lookups in its layers without the kernel's check,
    /// and with the id of a user who may have no access to the layer. A check by the mount would refuse those lookups.
    pub fn note_recheck(&self, inode: &Attributes) {
        if self.credentials.uid == 0 || inode.kind != FileKind::Directory {
            return;
        }
        let needs_recheck = self.inodes().with(inode.ino, |inode| inode.needs_recheck()).unwrap_or(false);
        if needs_recheck {
            // The caller may make no lookup at all, as after a `stat`, so the record must expire.
            let until = Instant::now() + self.mounted.options.timeout;
            self.mounted.kernel.note_recheck(inode.ino, self.tid, self.credentials.uid, until);
        }
    }

    /// Check the permission to search this directory, if the kernel may have checked it with old attributes. That is so
    /// if the caller has got the last known attributes [during an outage](super::waiting), or has a record from
    /// [`Call::note_recheck`].
    ///
    /// The caller stays due for this check until it has passed. If the lookup of a name in the kernel's cache fails,
    /// Linux 6.1 repeats the lookup without a new check (`fuse_dentry_revalidate`), and the repetition must fail too.
    pub async fn check_lookup(&self, directory: Ino) -> Result<(), Errno> {
        let kernel = &self.mounted.kernel;
        let uid = self.credentials.uid;
        let outage = self.mounted.outage.as_ref();
        let needs_check_after_outage = outage.is_some_and(|outage| outage.is_unchecked(directory, self.tid));
        if needs_check_after_outage {
            Box::pin(self.check_current_access(directory, EXECUTE)).await?;
            self.take_unchecked(directory);
        } else if kernel.is_recheck_due(directory, self.tid, uid) {
            self.check_new_permissions(directory, EXECUTE).await?;
            kernel.end_recheck(directory, self.tid, uid);
        }
        Ok(())
    }

    /// Check the permissions again if somebody else has changed them, because the kernel may have discarded the reply
    /// that said so ([`coherence`](super::coherence)).
    pub async fn check_new_permissions(&self, ino: Ino, wanted: u32) -> Result<(), Errno> {
        if self.credentials.uid == 0 {
            return Ok(());
        }
        let if_changed = self.inodes().and_then(ino, |inode| inode.has_new_permissions.then_some(inode.newest));
        let Some(inode) = if_changed else { return Ok(()) };
        self.check_access(&inode, wanted).await
    }

    /// Check that the caller could take the steps of a transaction in this directory with `rename(2)` and `unlink(2)`.
    /// A transaction arrives as an extended attribute, so the kernel has checked only that the caller may write.
    pub async fn check_entries_change(&self, ino: Ino, steps: &[Step]) -> Result<(), Errno> {
        let directory = self.ask_for_change(ask::attributes(ino)).await?;
        if directory.kind != FileKind::Directory {
            return Err(Errno::ENOTDIR);
        }
        // In a sticky directory, only the owner of the directory may run a transaction.
        if directory.mode & libc::S_ISVTX != 0 {
            self.check_owner_strictly(&directory)?;
        }
        self.check_access(&directory, WRITE | EXECUTE).await?;

        let mount_points = mounts::mount_points_in(self.tid, self.mounted.device);
        for at in steps.iter().flat_map(Step::locations) {
            let file = match self.ask_for_change(ask::lookup(ino, at.name.clone())).await {
                Err(Errno::ENOENT) => continue,
                found => found?,
            };
            let is_forbidden = is_restricted(&directory, &file, self.credentials.uid)
                && !rights::may_override_sticky(self.tid, self.credentials, &file)
                && !rights::is_unknown_root(self.tid, self.credentials);
            if is_forbidden {
                return Err(Errno::EPERM);
            }
            // A mount point cannot be removed or renamed. So fail if a mount point has this name, unless that mount
            // point is certainly in another directory.
            let name = OsStr::from_bytes(at.name.as_bytes());
            for point in mount_points.iter().filter(|point| point.ends_with(name)) {
                if !self.is_elsewhere(point, ino).await {
                    return Err(Errno::EBUSY);
                }
            }
        }
        Ok(())
    }

    /// Whether the parent of this mount point is certainly not `directory`. An absolute `path` begins at the root of
    /// this mount. A relative one is only the name of a mount point whose directory is unknown.
    async fn is_elsewhere(&self, path: &Path, directory: Ino) -> bool {
        let Some(parent) = path.parent().filter(|_| path.is_absolute()) else { return false };
        let mut parts: Vec<&[u8]> = self.mounted.root.path.iter().map(|name| name.as_bytes()).collect();
        parts.push(parent.as_os_str().as_bytes());
        let parent_in_tree = parts.join(&b'/');
        self.ask_for_change(ask::resolve(&parent_in_tree)).await.is_ok_and(|found| found.ino != directory)
    }

    /// `EPERM` unless the caller owns the file, or has the capability `CAP_FOWNER`. Root whose capabilities cannot be
    /// read passes too.
    ///
    /// [`Call::check_owner`] lets root pass in any case, because the kernel has already checked root's capability. This
    /// function is for changes that only keelfs reserves for the owner, so that the kernel has not made that check.
    pub(super) fn check_owner_strictly(&self, file: &Attributes) -> Result<(), Errno> {
        let is_owner = self.credentials.uid == file.uid
            || rights::may_act_as_owner(self.tid, self.credentials, file)
            || rights::is_unknown_root(self.tid, self.credentials);
        if is_owner { Ok(()) } else { Err(Errno::EPERM) }
    }

    /// Check the current permissions of a directory that the kernel has checked with the last known ones,
    /// [during an outage](super::waiting).
    pub(super) async fn check_current_access(&self, directory: Ino, wanted: u32) -> Result<(), Errno> {
        if self.credentials.uid == 0 {
            return Ok(());
        }
        self.check_access(&self.attributes(directory).await?, wanted).await
    }

    /// `EACCES` unless the caller has the permission bits `wanted`, by the mode, the access list or a capability.
    pub(super) async fn check_access(&self, inode: &Attributes, wanted: u32) -> Result<(), Errno> {
        let list = match self.xattr(inode.ino, OsStr::new(ACCESS_LIST)).await {
            Err(Errno::NO_XATTR) => None,
            list => Some(list?),
        };
        if rights::may_access(self.tid, self.credentials, inode, list.as_deref(), wanted) {
            Ok(())
        } else {
            Err(Errno::EACCES)
        }
    }

    /// Check a change of mode, owner or times against the current owner.
    ///
    /// For a call such as `fchmod`, the kernel does not ask for the attributes first, and compares the caller with the
    /// owner that it last saw. Without this check, a former owner could still give others access to the file.
    pub async fn check_set_attributes(&self, ino: Ino, changes: &AttributeChanges) -> Result<(), Errno> {
        let AttributeChanges { mode, uid, gid, size: _, atime, mtime } = changes;
        let sets_owner = uid.is_some() || gid.is_some();
        // Only an explicit time is reserved for the owner. Whoever may write to a file may set its times to "now".
        let sets_times = [atime, mtime].into_iter().any(|time| matches!(time, Some(TimeChange::To(_))));
        let is_reserved_for_owner = sets_owner || mode.is_some() || sets_times;
        if self.credentials.uid == 0 || !is_reserved_for_owner {
            return Ok(());
        }
        let file = self.attributes(ino).await?;
        if sets_owner && rights::may_change_owner(self.tid, self.credentials, &file) {
            Ok(())
        } else {
            self.check_owner(&file)
        }
    }

    /// `EPERM` unless the caller owns the file, or has the owner's rights. `file` must be the current attributes.
    pub fn check_owner(&self, file: &Attributes) -> Result<(), Errno> {
        let uid = self.credentials.uid;
        let is_owner = uid == 0 || uid == file.uid || rights::may_act_as_owner(self.tid, self.credentials, file);
        if is_owner { Ok(()) } else { Err(Errno::EPERM) }
    }

    /// Check a change of an extended attribute `user.keelfs.*` that is made under its alias `keelfs.*`.
    ///
    /// Everybody may write to a symbolic link, and to a directory such as `/tmp`. The kernel therefore restricts
    /// `user.*` on links and on sticky directories, but it does not know the alias. So on those inodes, the mount lets
    /// only the owner use the alias. Otherwise every user could let the links of others expire, or set a time to live
    /// for new files in `/tmp`.
    pub async fn check_alias_change(&self, ino: Ino) -> Result<(), Errno> {
        let attributes = self.attributes(ino).await?;
        let is_open_to_all = match attributes.kind {
            FileKind::Symlink => true,
            FileKind::Directory => attributes.mode & libc::S_ISVTX != 0,
            _ => false,
        };
        if is_open_to_all { self.check_owner_strictly(&attributes) } else { Ok(()) }
    }

    /// Check a change of an attribute `security.*`, which needs an administrator.
    ///
    /// Linux 6.1 skips its own check of `security.*` if the security module `bpf` is active, as on Debian
    /// (`security_inode_setxattr`). Any user could then change the access lists that Samba stores there, and enforces
    /// on other machines. Root needs no capability here, because overlayfs copies attributes for root in a container.
    pub fn check_security_change(&self) -> Result<(), Errno> {
        let is_allowed = self.credentials.uid == 0 || rights::is_administrator(self.tid, self.credentials);
        if is_allowed { Ok(()) } else { Err(Errno::EPERM) }
    }

    /// The state machine lets only root change a quota. As on other file systems, root in a container needs
    /// `CAP_SYS_ADMIN` too.
    pub fn check_quota_change(&self, command: &Command) -> Result<(), Errno> {
        match command {
            Command::SetQuota { .. } if !rights::is_administrator(self.tid, self.credentials) => Err(Errno::EPERM),
            _ => Ok(()),
        }
    }

    /// Check that the caller may remove this file, in case the directory is sticky. The kernel has checked the file
    /// that it saw at the name, but another mount may have replaced that file since.
    ///
    /// If the caller may not, the error is `ESTALE`, which makes the kernel look up the name and check again. The
    /// kernel does so only once, so stale attributes must not cause that error.
    pub async fn check_remove(&self, directory: Ino, file: &Attributes) -> Result<(), Errno> {
        let uid = self.credentials.uid;
        if uid == 0 || uid == file.uid {
            return Ok(());
        }

        // First use the state of the connected node as it is, which may be stale.
        let peeked = self.proxy().peek(Query::Attributes { ino: directory }, self.deadline).await;
        let peeked = peeked.map_err(|failure| of_failure(&failure, CallKind::Change)).and_then(typed)?;
        if !is_restricted(&peeked, file, uid) || rights::may_override_sticky(self.tid, self.credentials, file) {
            return Ok(());
        }

        // The removal seems forbidden, and no capability permits it. Confirm that with linearizable queries.
        let directory = self.ask_for_change(ask::attributes(directory)).await?;
        let file = self.ask_for_change(ask::attributes(file.ino)).await?;
        if is_restricted(&directory, &file, uid) { Err(Errno::ESTALE) } else { Ok(()) }
    }
}

/// Whether the sticky bit of the directory prevents an unprivileged user from removing this file.
fn is_restricted(directory: &Attributes, file: &Attributes, uid: u32) -> bool {
    directory.mode & libc::S_ISVTX != 0 && ![directory.uid, file.uid].contains(&uid)
}

/// The permission bits that an open with these flags needs.
pub fn wanted_by_open(flags: i32) -> u32 {
    let wanted = match flags & libc::O_ACCMODE {
        _ if flags & OPENS_TO_EXECUTE != 0 => EXECUTE,
        libc::O_RDONLY => READ,
        libc::O_WRONLY => WRITE,
        _ => READ | WRITE,
    };
    if flags & libc::O_TRUNC != 0 { wanted | WRITE } else { wanted }
}

/// Whether the mode permits the open, whatever supplementary groups the caller has.
pub fn mode_permits_open(file: &Attributes, caller: Credentials, flags: i32) -> bool {
    let wanted = wanted_by_open(flags);
    let grants = |bits: u32| bits & wanted == wanted;
    let owner_may = grants(file.mode >> 6);
    let group_may = grants(file.mode >> 3);
    let others_may = grants(file.mode);
    if caller.uid == file.uid {
        owner_may
    } else if caller.gid == file.gid {
        group_may
    } else {
        // The caller may or may not be in the file's group, so both sets of bits must permit the open.
        group_may && others_may
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::attributes;

    /// A race must not open a file that the kernel would have refused.
    #[test]
    fn an_open_needs_a_mode_that_permits_it_for_all_groups() {
        let file = |mode| Attributes { mode, uid: 10, gid: 20, ..attributes() };
        let (owner, member, other) =
            (Credentials { uid: 10, gid: 99 }, Credentials { uid: 11, gid: 20 }, Credentials { uid: 11, gid: 21 });
        assert!(mode_permits_open(&file(0o600), owner, libc::O_RDWR));
        assert!(!mode_permits_open(&file(0o066), owner, libc::O_RDONLY));
        assert!(mode_permits_open(&file(0o640), member, libc::O_RDONLY));
        assert!(!mode_permits_open(&file(0o640), member, libc::O_WRONLY));
        assert!(!mode_permits_open(&file(0o606), other, libc::O_RDONLY), "may be a member of the refused group");
        assert!(mode_permits_open(&file(0o644), other, libc::O_RDONLY));
        let root = Credentials { uid: 0, gid: 0 };
        assert!(!mode_permits_open(&file(0o600), root, libc::O_RDONLY), "root may lack the capability");
    }
}
