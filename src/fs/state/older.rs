//! Exports the tree of a snapshot as its differences from the next newer tree: that of the following snapshot, or the
//! live tree.
//!
//! An import clones the newer tree and applies the differences, so the two trees share all other items in memory, as
//! they did before the export.

use super::State;
use super::inode::Inode;
use super::records::{Dentry, Extent};
use crate::{Ino, Name, Quota};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One difference: a key in one of the state's maps, and its value in the older tree. `None` means that the older tree
/// lacks the key.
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
    /// The length of the names and values in this item.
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
    /// The differences that turn the tree `newer` into this tree.
    pub(super) fn older_than<'a>(&'a self, newer: &'a State) -> impl Iterator<Item = Older> {
        let inodes = self.inodes.verified_diff(&newer.inodes);
        let dentries = || self.dentries.verified_diff(&newer.dentries);
        let extents = self.extents.verified_diff(&newer.extents);
        let xattrs = self.xattrs.verified_diff(&newer.xattrs);
        let quotas = self.quotas.verified_diff(&newer.quotas);
        let corrections = self.corrections.verified_diff(&newer.corrections);

        // All differing dentries are removed before any is added, because the import also maintains the index of
        // cookies. After two directories have exchanged their entries, cookie 1 can belong to `a` in this tree, and to
        // `b` in the newer tree. In the order of the names, the removal of `b` would delete the cookie that `a` has
        // just got.
        let removed_dentries = dentries().filter_map(|(key, _, new)| new.map(|_| Older::Dentry(key.clone(), None)));
        let added_dentries =
            dentries().filter_map(|(key, old, _)| old.map(|old| Older::Dentry(key.clone(), Some(*old))));

        inodes
            .map(|(ino, old, _)| Older::Inode(*ino, old.cloned()))
            .chain(removed_dentries)
            .chain(added_dentries)
            .chain(extents.map(|(key, old, _)| Older::Extent(*key, old.copied())))
            .chain(xattrs.map(|(key, old, _)| Older::Xattr(key.clone(), old.cloned())))
            .chain(quotas.map(|(ino, old, _)| Older::Quota(*ino, old.copied())))
            .chain(corrections.map(|(ino, old, _)| Older::Correction(*ino, old.copied())))
    }

    /// A snapshot's tree has only the indexes that are derived from dentries and extents, so the other maps are set
    /// directly.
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
