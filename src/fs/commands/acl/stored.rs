//! Storing access control lists as extended attributes, and keeping them consistent with the mode.

use super::list::{Acl, PERMISSIONS};
use crate::state::inode::{Inode, InodeKind, SETGID};
use crate::state::{Entry, State};
use crate::{AclKind, Ino, Outcome, Refusal, Reply};
use bytes::Bytes;

/// Mode and access control lists of a new inode.
pub(crate) struct Inherited {
    pub(crate) mode: u32,
    access: Option<Acl>,
    default: Option<Acl>,
}

impl State {
    /// Only valid lists are stored, so parsing does not fail.
    pub(crate) fn acl(&self, ino: Ino, kind: AclKind) -> Option<Acl> {
        let stored = self.xattrs.get(&(ino, Bytes::from_static(kind.name())))?;
        Acl::parse(stored).ok()
    }

    /// Permissions of a new inode in `directory`. If the directory has a default list, the inode gets that list,
    /// limited by the requested mode. Otherwise the umask applies. Neither applies to symlinks.
    pub(crate) fn inherit(&self, directory: Ino, kind: &InodeKind, mode: u32, umask: u32) -> Inherited {
        let without_lists = |mode| Inherited { mode, access: None, default: None };
        if matches!(kind, InodeKind::Symlink { .. }) {
            return without_lists(mode);
        }
        let Some(default) = self.acl(directory, AclKind::Default) else {
            return without_lists(mode & !(umask & PERMISSIONS));
        };
        // Keep only the permissions that the default list grants too. The bits for setuid, setgid and sticky all stay.
        let limited_mode = mode & (default.mode() | !PERMISSIONS);
        let access = Some(default.clone().with_mode(limited_mode)).filter(|access| !access.is_minimal());
        let is_directory = matches!(kind, InodeKind::Directory { .. });
        Inherited { mode: limited_mode, access, default: is_directory.then_some(default) }
    }

    pub(crate) fn put_inherited_acls(&mut self, ino: Ino, inherited: &Inherited) {
        let Inherited { access, default, .. } = inherited;
        for (kind, acl) in [(AclKind::Access, access), (AclKind::Default, default)] {
            if let Some(acl) = acl {
                self.put_xattr(ino, kind.name(), Some(&acl.bytes()));
            }
        }
    }

    pub(crate) fn apply_mode_to_acl(&mut self, ino: Ino) {
        let Some(mode) = self.inodes.get(&ino).map(|inode| inode.mode) else { return };
        if let Some(acl) = self.acl(ino, AclKind::Access) {
            self.put_xattr(ino, AclKind::Access.name(), Some(&acl.with_mode(mode).bytes()));
        }
    }

    /// Set a list, or remove it if `value` is `None`.
    ///
    /// As in Linux, setting an access list clears the setgid bit, unless the calling program is in the inode's group or
    /// is privileged. Only the client knows the groups of the program, so the client sends `keep_setgid`.
    pub(crate) fn set_acl(
        &mut self,
        entry: &Entry,
        ino: Ino,
        kind: AclKind,
        value: Option<&Bytes>,
        keep_setgid: bool,
    ) -> Outcome {
        let inode = self.inode(ino)?;
        if matches!(inode.kind, InodeKind::Symlink { .. }) {
            return Err(Refusal::Unsupported);
        }
        let acl = value.map(|value| Acl::parse(value)).transpose()?;
        if acl.is_some() && kind == AclKind::Default && !inode.is_directory() {
            return Err(Refusal::NotDirectory);
        }
        // A minimal access list is not stored: it only sets the mode, and removes the former list.
        let stored = acl.as_ref().filter(|acl| kind == AclKind::Default || !acl.is_minimal()).map(Acl::bytes);
        self.check_xattr_space(ino, kind.name(), stored.as_deref())?;
        let removes_missing_list = acl.is_none() && self.acl(ino, kind).is_none();
        if removes_missing_list {
            return Ok(Reply::Done);
        }

        self.put_xattr(ino, kind.name(), stored.as_deref());
        self.update_metadata(entry, ino, |inode| {
            if let (AclKind::Access, Some(acl)) = (kind, &acl) {
                apply_acl_to_mode(inode, acl, keep_setgid);
            }
        });
        Ok(Reply::Done)
    }
}

fn apply_acl_to_mode(inode: &mut Inode, acl: &Acl, keep_setgid: bool) {
    inode.mode = (inode.mode & !PERMISSIONS) | acl.mode();
    if !keep_setgid {
        inode.mode &= !SETGID;
    }
}
