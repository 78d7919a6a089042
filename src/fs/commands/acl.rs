//! POSIX access control lists: acl(5); POSIX.1e draft 17, section 23.
//!
//! An inode may have an *access list*, which says who may use the inode. A directory may also have a *default list*,
//! which new inodes in the directory inherit. The kernel of each machine reads the lists and checks access. This file
//! stores the lists, lets new inodes inherit them, and keeps them consistent with the mode.
//!
//! A list is an extended attribute with the name and the format that Linux uses (`linux/posix_acl_xattr.h`). All
//! numbers are little-endian:
//!
//! ```text
//! list  = version u32 = 2, entry*
//! entry = tag u16, permissions u16 (4 read, 2 write, 1 execute), id u32 (2³² − 1 for tags without an id)
//! tags  = 1 owner, 2 named user, 4 owning group, 8 named group, 16 mask, 32 others; in this order
//! ```
//!
//! The mask limits the permissions of named users and of all groups. If there is one, the group bits of the mode show
//! the mask. An access list without mask and named entries is equivalent to a mode (a *minimal* list) and is not
//! stored.

use crate::state::inode::{Inode, InodeKind, SETGID};
use crate::state::{Entry, State};
use crate::{AclKind, Attributes, Ino, Outcome, Refusal, Reply};
use bytes::Bytes;
use keelfs_base::limits::ACL_BYTES_MAX;

const VERSION: u32 = 2;

// The tags of entries.
const OWNER: u16 = 1;
const NAMED_USER: u16 = 2;
const OWNING_GROUP: u16 = 4;
const NAMED_GROUP: u16 = 8;
const MASK: u16 = 16;
const OTHERS: u16 = 32;

const NO_ID: u32 = u32::MAX;
const HEADER_BYTES: usize = 4;
const ENTRY_BYTES: usize = 8;

/// Permission bits of a mode: owner, group and others.
pub(crate) const PERMISSIONS: u32 = 0o777;
/// The bits for read, write and execute of one class of users, or of one entry.
const CLASS: u16 = 0o7;

/// A valid list. Each `u16` is the permission bits of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Acl {
    owner: u16,
    users: Vec<Named>,
    group: u16,
    groups: Vec<Named>,
    /// Always present if there are named users or groups.
    mask: Option<u16>,
    others: u16,
}

/// Permissions of a named user or group. Entries keep the order in which they were set, because the kernel uses the
/// first match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Named {
    id: u32,
    permissions: u16,
}

#[derive(Clone, Copy)]
struct AclEntry {
    tag: u16,
    permissions: u16,
    id: u32,
}

impl Acl {
    /// Decode a list in the format of Linux. Fails with `Invalid` if the list is invalid by acl(5), and with
    /// `XattrTooLarge` if the kernel could not read it back.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Acl, Refusal> {
        if bytes.len() > ACL_BYTES_MAX {
            return Err(Refusal::XattrTooLarge);
        }
        AclParser::new(bytes).and_then(AclParser::list).ok_or(Refusal::Invalid)
    }

    /// The list in the format of Linux.
    pub(crate) fn bytes(&self) -> Bytes {
        let mut bytes = VERSION.to_le_bytes().to_vec();
        let mut put = |tag: u16, permissions: u16, id: u32| {
            bytes.extend(tag.to_le_bytes());
            bytes.extend(permissions.to_le_bytes());
            bytes.extend(id.to_le_bytes());
        };
        put(OWNER, self.owner, NO_ID);
        for user in &self.users {
            put(NAMED_USER, user.permissions, user.id);
        }
        put(OWNING_GROUP, self.group, NO_ID);
        for group in &self.groups {
            put(NAMED_GROUP, group.permissions, group.id);
        }
        if let Some(mask) = self.mask {
            put(MASK, mask, NO_ID);
        }
        put(OTHERS, self.others, NO_ID);
        bytes.into()
    }

    /// The permission bits of the corresponding mode.
    pub(crate) fn mode(&self) -> u32 {
        let group_class = self.mask.unwrap_or(self.group);
        u32::from(self.owner) << 6 | u32::from(group_class) << 3 | u32::from(self.others)
    }

    /// Whether the list is equivalent to a mode. Named entries require a mask, so a list without a mask has none.
    pub(crate) fn is_minimal(&self) -> bool {
        self.mask.is_none()
    }

    /// The list after a `chmod`. The group bits set the mask, if there is one.
    pub(super) fn with_mode(mut self, mode: u32) -> Acl {
        let class = |shift: u32| (mode >> shift) as u16 & CLASS;
        self.owner = class(6);
        match &mut self.mask {
            Some(mask) => *mask = class(3),
            None => self.group = class(3),
        }
        self.others = class(0);
        self
    }
}

impl Attributes {
    /// Whether a user has the permissions `wanted` (4 read, 2 write, 1 execute) on this inode, by the access check
    /// algorithm of acl(5). `list` is the inode's encoded access list, if it has one. `is_in_group` tells whether the
    /// user is in a group.
    pub fn grants(&self, list: Option<&[u8]>, uid: u32, is_in_group: impl Fn(u32) -> bool, wanted: u32) -> bool {
        let has = |bits: u32| bits & wanted == wanted;
        if uid == self.uid {
            return has(self.mode >> 6);
        }
        // With a list, the group bits of the mode are the mask.
        let group_bits_allow = has(self.mode >> 3);
        let others_allow = has(self.mode);

        // Linux ignores a list whose mask is empty.
        let has_group_bits = self.mode & 0o070 != 0;
        let Some(acl) = list.filter(|_| has_group_bits).and_then(|list| Acl::parse(list).ok()) else {
            return if is_in_group(self.gid) { group_bits_allow } else { others_allow };
        };
        if let Some(user) = acl.users.iter().find(|user| user.id == uid) {
            return group_bits_allow && has(user.permissions.into());
        }

        // One of the user's groups must grant all wanted bits. Only a user in none of the groups counts among the
        // others.
        let groups = [Named { id: self.gid, permissions: acl.group }].into_iter().chain(acl.groups);
        let mut is_in_any_group = false;
        let mut any_group_allows = false;
        for group in groups.filter(|group| is_in_group(group.id)) {
            is_in_any_group = true;
            any_group_allows |= has(group.permissions.into());
        }
        if is_in_any_group { group_bits_allow && any_group_allows } else { others_allow }
    }
}

/// Reads the entries of an encoded list, in order.
struct AclParser<'a> {
    unread: &'a [u8],
}

impl<'a> AclParser<'a> {
    /// `None` if the version is wrong, or the last entry is incomplete.
    fn new(bytes: &'a [u8]) -> Option<AclParser<'a>> {
        let (version, entries) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        let complete = entries.len().checked_rem(ENTRY_BYTES) == Some(0);
        (complete && u32::from_le_bytes(*version) == VERSION).then_some(AclParser { unread: entries })
    }

    /// Read all entries. `None` if they are no valid list.
    fn list(mut self) -> Option<Acl> {
        let owner = self.take(OWNER)?.permissions;
        let users = self.take_named(NAMED_USER)?;
        let group = self.take(OWNING_GROUP)?.permissions;
        let groups = self.take_named(NAMED_GROUP)?;
        let mask = self.take(MASK).map(|entry| entry.permissions);
        let others = self.take(OTHERS)?.permissions;
        let acl = Acl { owner, users, group, groups, mask, others };

        let has_mask_if_needed = acl.mask.is_some() || (acl.users.is_empty() && acl.groups.is_empty());
        let unnamed = [acl.owner, acl.group, acl.mask.unwrap_or(0), acl.others];
        let named = acl.users.iter().chain(&acl.groups).map(|named| named.permissions);
        let has_valid_bits = unnamed.into_iter().chain(named).all(|permissions| permissions & !CLASS == 0);
        (has_mask_if_needed && has_valid_bits && self.unread.is_empty()).then_some(acl)
    }

    /// Read the next entry if it has this tag.
    fn take(&mut self, tag: u16) -> Option<AclEntry> {
        let ([t0, t1, p0, p1, i0, i1, i2, i3], rest) = self.unread.split_first_chunk::<ENTRY_BYTES>()?;
        let entry = AclEntry {
            tag: u16::from_le_bytes([*t0, *t1]),
            permissions: u16::from_le_bytes([*p0, *p1]),
            id: u32::from_le_bytes([*i0, *i1, *i2, *i3]),
        };
        if entry.tag != tag {
            return None;
        }
        self.unread = rest;
        Some(entry)
    }

    /// Read all following entries with this tag. `None` if one has no id.
    fn take_named(&mut self, tag: u16) -> Option<Vec<Named>> {
        let mut named = Vec::new();
        while let Some(AclEntry { permissions, id, .. }) = self.take(tag) {
            if id == NO_ID {
                return None;
            }
            named.push(Named { id, permissions });
        }
        Some(named)
    }
}

/// Mode and access control lists of a new inode.
pub(crate) struct Inherited {
    pub(crate) mode: u32,
    access: Option<Acl>,
    default: Option<Acl>,
}

impl State {
    /// The list of an inode, if it has one. Only valid lists are stored, so parsing does not fail.
    pub(crate) fn acl(&self, ino: Ino, kind: AclKind) -> Option<Acl> {
        let stored = self.xattrs.get(&(ino, Bytes::from_static(kind.name())))?;
        Acl::parse(stored).ok()
    }

    /// Permissions of a new inode in `directory`. If the directory has a default list, the inode gets that list,
    /// limited by the requested mode. Otherwise the umask applies. Neither applies to symlinks.
    pub(super) fn inherit(&self, directory: Ino, kind: &InodeKind, mode: u32, umask: u32) -> Inherited {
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

    /// Store the lists of a new inode.
    pub(super) fn put_inherited_acls(&mut self, ino: Ino, inherited: &Inherited) {
        let Inherited { access, default, .. } = inherited;
        for (kind, acl) in [(AclKind::Access, access), (AclKind::Default, default)] {
            if let Some(acl) = acl {
                self.put_xattr(ino, kind.name(), Some(&acl.bytes()));
            }
        }
    }

    /// Update the access list after a change of the mode.
    pub(super) fn apply_mode_to_acl(&mut self, ino: Ino) {
        let Some(mode) = self.inodes.get(&ino).map(|inode| inode.mode) else { return };
        if let Some(acl) = self.acl(ino, AclKind::Access) {
            self.put_xattr(ino, AclKind::Access.name(), Some(&acl.with_mode(mode).bytes()));
        }
    }

    /// Set a list, or remove it if `value` is `None`. Removing a list that does not exist succeeds. Setting an access
    /// list clears the setgid bit unless `keep_setgid` says that the caller may set that bit.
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

/// Update the mode after a change of the access list.
fn apply_acl_to_mode(inode: &mut Inode, acl: &Acl, keep_setgid: bool) {
    inode.mode = (inode.mode & !PERMISSIONS) | acl.mode();
    if !keep_setgid {
        inode.mode &= !SETGID;
    }
}
