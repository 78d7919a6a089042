//! How a snapshot is exported: as what turns the next newer tree into its own. So an import shares the rest again.

use super::State;
use super::inode::Inode;
use super::records::{Dentry, Extent};
use crate::{Ino, Name, Quota};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An item as the older tree has it. `None`: it has none.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Older {
    Inode(Ino, Option<Inode>),
    Dentry((Ino, Name), Option<Dentry>),
    Extent((Ino, u64), Option<Extent>),
    Xattr((Ino, Bytes), Option<Bytes>),
    Quota(Ino, Option<Quota>),
    /// Since format 12.
    Correction(Ino, Option<u128>),
}

impl Older {
    /// The length of its names and values.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Older::Inode(_, inode) => inode.as_ref().map_or(0, Inode::target_bytes),
            Older::Dentry((_, name), _) => name.as_bytes().len(),
            Older::Xattr((_, name), value) => name.len().saturating_add(value.as_ref().map_or(0, Bytes::len)),
            Older::Extent(..) | Older::Quota(..) | Older::Correction(..) => 0,
        }
    }
}

impl State {
    pub(super) fn older_than<'a>(&'a self, newer: &'a State) -> impl Iterator<Item = Older> {
        let inodes = self.inodes.verified_diff(&newer.inodes).map(|(ino, old, _)| Older::Inode(*ino, old.cloned()));
        // All removals come first: after an exchange of entries, a cookie belongs to another name.
        let dentries = || self.dentries.verified_diff(&newer.dentries);
        let corrections = self.corrections.verified_diff(&newer.corrections);
        inodes
            .chain(dentries().filter_map(|(key, _, new)| new.map(|_| Older::Dentry(key.clone(), None))))
            .chain(dentries().filter_map(|(key, old, _)| old.map(|old| Older::Dentry(key.clone(), Some(*old)))))
            .chain(self.extents.verified_diff(&newer.extents).map(|(key, old, _)| Older::Extent(*key, old.copied())))
            .chain(
                self.xattrs.verified_diff(&newer.xattrs).map(|(key, old, _)| Older::Xattr(key.clone(), old.cloned())),
            )
            .chain(self.quotas.verified_diff(&newer.quotas).map(|(ino, old, _)| Older::Quota(*ino, old.copied())))
            .chain(corrections.map(|(ino, old, _)| Older::Correction(*ino, old.copied())))
    }

    /// A snapshot has no indexes of deadlines and no totals.
    pub(super) fn put_older(&mut self, item: Older) {
        match item {
            Older::Inode(ino, inode) => self.inodes.set(ino, inode),
            Older::Dentry((parent, name), Some(dentry)) => self.put_dentry(parent, &name, dentry),
            Older::Dentry((parent, name), None) => self.remove_dentry(parent, &name),
            Older::Extent((ino, offset), Some(extent)) => self.put_extent(ino, offset, extent),
            Older::Extent((ino, offset), None) => self.remove_extent(ino, offset),
            Older::Xattr(key, value) => self.xattrs.set(key, value),
            Older::Quota(ino, quota) => self.quotas.set(ino, quota),
            Older::Correction(ino, correction) => self.corrections.set(ino, correction),
        }
    }
}
