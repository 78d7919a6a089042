//! The extended attributes that the state stores. These commands refuse virtual attributes, and access control lists,
//! which have a command of their own.

use crate::state::{Entry, State};
use crate::{AclKind, Ino, Outcome, Refusal, Reply, XattrMode, syntax};
use bytes::Bytes;
use keelfs_base::limits::{XATTR_LIST_BYTES_MAX, XATTR_NAME_BYTES_MAX, XATTR_VALUE_BYTES_MAX, XATTRS_BYTES_MAX};

pub const CAPABILITIES: &[u8] = b"security.capability";

impl State {
    pub(super) fn set_xattr(
        &mut self,
        entry: &Entry,
        ino: Ino,
        name: &Bytes,
        value: &Bytes,
        mode: XattrMode,
    ) -> Outcome {
        self.inode(ino)?;
        check_name(name)?;
        if value.len() > XATTR_VALUE_BYTES_MAX {
            return Err(Refusal::XattrTooLarge);
        }
        let exists = self.xattrs.contains(&(ino, name.clone()));
        match (mode, exists) {
            (XattrMode::Create, true) => return Err(Refusal::XattrExists),
            (XattrMode::Replace, false) => return Err(Refusal::NoSuchXattr),
            _ => {}
        }
        self.check_xattr_space(ino, name, Some(value))?;
        self.put_xattr(ino, name, Some(value));
        self.update_metadata(entry, ino, |_| {});
        Ok(Reply::Done)
    }

    pub(super) fn remove_xattr(&mut self, entry: &Entry, ino: Ino, name: &Bytes) -> Outcome {
        self.inode(ino)?;
        check_name(name)?;
        if !self.xattrs.contains(&(ino, name.clone())) {
            return Err(Refusal::NoSuchXattr);
        }
        self.put_xattr(ino, name, None);
        self.update_metadata(entry, ino, |_| {});
        Ok(Reply::Done)
    }

    /// A `value` of `None` stands for the removal of the attribute.
    pub(super) fn check_xattr_space(&self, ino: Ino, name: &[u8], value: Option<&[u8]>) -> Result<(), Refusal> {
        let total_after = self.xattr_bytes_after(ino, name, value) as usize;
        if total_after > XATTRS_BYTES_MAX {
            return Err(Refusal::XattrsFull);
        }
        let adds_name = value.is_some() && !self.xattrs.contains(&(ino, Bytes::copy_from_slice(name)));
        let must_check_list = adds_name && self.rules().limits_xattr_list();
        if must_check_list && !self.list_fits(ino, name, total_after) {
            return Err(Refusal::XattrsFull);
        }
        Ok(())
    }

    /// If the list of names were too long for `listxattr(2)`, programs that copy the file would copy none of its
    /// attributes. `total_after` is the length of all names and values, including the new attribute.
    fn list_fits(&self, ino: Ino, new_name: &[u8], total_after: usize) -> bool {
        // Each name is followed by a NUL, and none is empty, so the list is at most twice as long as `total_after`.
        if total_after.saturating_mul(2) <= XATTR_LIST_BYTES_MAX {
            return true;
        }
        let names = self.xattrs_of(ino).map(|(name, _)| &name[..]).chain([new_name]);
        let list_bytes = names.map(|name| name.len().saturating_add(1)).fold(0, usize::saturating_add);
        list_bytes <= XATTR_LIST_BYTES_MAX
    }

    /// Set an attribute, or remove it with `None`, without checking limits. The caller updates the ctime and the index
    /// of the inode's last change.
    pub(super) fn put_xattr(&mut self, ino: Ino, name: &[u8], value: Option<&[u8]>) {
        let total = self.xattr_bytes_after(ino, name, value);
        let key = (ino, Bytes::copy_from_slice(name));
        // Snapshots share the memory of all unchanged items with the state. So an equal value is not stored again.
        if self.xattrs.get(&key).map(|old| &old[..]) != value {
            self.xattrs.set(key, value.map(Bytes::copy_from_slice));
        }
        self.update_inode(ino, |inode| inode.xattr_bytes = total);
    }

    fn xattr_bytes_after(&self, ino: Ino, name: &[u8], value: Option<&[u8]>) -> u32 {
        let now = self.inodes.get(&ino).map_or(0, |inode| inode.xattr_bytes);
        let freed = self.xattrs.get(&(ino, Bytes::copy_from_slice(name))).map_or(0, |old| item_bytes(name, old));
        now.saturating_sub(freed).saturating_add(value.map_or(0, |value| item_bytes(name, value)))
    }

    /// As on Linux, each change of the content or the owner does this, even if root makes it (capabilities(7)).
    pub(super) fn drop_capabilities(&mut self, ino: Ino) {
        if self.xattrs.contains(&(ino, Bytes::from_static(CAPABILITIES))) {
            self.put_xattr(ino, CAPABILITIES, None);
        }
    }

    pub(crate) fn xattrs_of(&self, ino: Ino) -> impl Iterator<Item = (&Bytes, &Bytes)> + '_ {
        let next = Ino(ino.0.saturating_add(1));
        self.xattrs.range((ino, Bytes::new())..(next, Bytes::new())).map(|((_, name), value)| (name, value))
    }

    pub(super) fn remove_xattrs(&mut self, ino: Ino) {
        let names: Vec<_> = self.xattrs_of(ino).map(|(name, _)| name.clone()).collect();
        for name in names {
            self.xattrs.remove(&(ino, name));
        }
    }
}

/// How much one attribute counts towards the limit of its inode.
pub(crate) fn item_bytes(name: &[u8], value: &[u8]) -> u32 {
    u32::try_from(name.len().saturating_add(value.len())).unwrap_or(u32::MAX)
}

fn check_name(name: &Bytes) -> Result<(), Refusal> {
    let is_well_formed = !name.is_empty() && name.len() <= XATTR_NAME_BYTES_MAX && !name.contains(&0);
    let is_reserved = syntax::virtual_name(name).is_some() || AclKind::named(name).is_some();
    if is_well_formed && !is_reserved { Ok(()) } else { Err(Refusal::Invalid) }
}
