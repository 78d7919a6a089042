//! One POSIX access control list, and its encoding.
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
//! A list without mask and named entries is *minimal*: it says no more than a mode.

use crate::Refusal;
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

pub(crate) const PERMISSIONS: u32 = 0o777;
/// The bits for read, write and execute of one class of users, or of one entry.
const CLASS: u16 = 0o7;

/// A valid list. Each `u16` is the permission bits of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Acl {
    owner: u16,
    pub(super) users: Vec<Named>,
    pub(super) group: u16,
    pub(super) groups: Vec<Named>,
    /// Always present if there are named users or groups.
    mask: Option<u16>,
    others: u16,
}

/// A list may name the same user twice, and the kernel then uses the first entry. So entries keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Named {
    pub(super) id: u32,
    pub(super) permissions: u16,
}

#[derive(Clone, Copy)]
struct AclEntry {
    tag: u16,
    permissions: u16,
    id: u32,
}

impl Acl {
    /// Fails with `Invalid` if the list is invalid by acl(5), and with `XattrTooLarge` if it exceeds the one page that
    /// the kernel requests when it reads a list.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Acl, Refusal> {
        if bytes.len() > ACL_BYTES_MAX {
            return Err(Refusal::XattrTooLarge);
        }
        AclParser::new(bytes).and_then(AclParser::list).ok_or(Refusal::Invalid)
    }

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

    /// Named entries require a mask, so a list without a mask has none.
    pub(crate) fn is_minimal(&self) -> bool {
        self.mask.is_none()
    }

    /// The list after a `chmod`.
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
