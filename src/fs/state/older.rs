//! Stores the snapshots that users take of the tree compactly, when the whole state is *exported* to a file as a Raft
//! snapshot.
//!
//! The export has the live tree in full. Each snapshot's tree is stored only as its differences from the next newer
//! tree: that of the following snapshot, or the live tree.
//!
//! For example, one file was deleted since the newest snapshot. The export of that snapshot contains only the inode,
//! the dentry and the extents of the file, and the old inode of its directory. An import clones the live tree and
//! applies these differences, so the two trees share all other items in memory, as they did before the export.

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
    /// An item of `State::corrections`: a number that hides a defragmentation from the hash of a file's extents. Since
    /// format 12.
    Correction(Ino, Option<u128>),
}

impl Older {
    /// The length of the names and values in this item, in bytes.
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
        // Each item of these iterators is a key, its value in this tree, and its value in the newer tree.
        let inodes = self.inodes.verified_diff(&newer.inodes);
        // The dentries are visited twice, so this closure makes an iterator for each visit.
        let dentries = || self.dentries.verified_diff(&newer.dentries);
        let extents = self.extents.verified_diff(&newer.extents);
        let xattrs = self.xattrs.verified_diff(&newer.xattrs);
        let quotas = self.quotas.verified_diff(&newer.quotas);
        let corrections = self.corrections.verified_diff(&newer.corrections);

        // All differing dentries are removed before any is added, because the import also maintains an index of each
        // directory's names by *cookie*, their position in the directory. After two directories have exchanged their
        // entries, cookie 1 of a directory can belong to `a` in this tree, and to `b` in the newer tree. If the
        // differences came in the order of the names, the import would:
        //
        // 1. add `a`, and let cookie 1 point to it;
        // 2. remove `b`, and delete cookie 1 from the index, so that listings would lack `a`.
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

    /// Apply one difference to the tree of a snapshot. Dentries and extents go through functions that also update the
    /// indexes derived from them. A snapshot's tree has no other indexes, so the other maps are set directly.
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
