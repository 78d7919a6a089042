//! Finding an inode or a name, with the refusal for one that is missing or of the wrong kind.
//!
//! The tree of a snapshot is a clone of the live state, and so contains inodes that it must not show. In such a tree,
//! these lookups find only the [shown](State::shows) inodes, and their names.

use super::State;
use super::inode::Inode;
use super::records::Dentry;
use crate::{Attributes, FileKind, Ino, Name, Outcome, Refusal, Reply};

impl State {
    pub(crate) fn inode(&self, ino: Ino) -> Result<&Inode, Refusal> {
        self.inodes.get(&ino).filter(|inode| self.shows(inode)).ok_or(Refusal::NoSuchInode)
    }

    /// A snapshot hides orphans, and ephemeral files, whose presence would claim that their programs run.
    pub(crate) fn shows(&self, inode: &Inode) -> bool {
        if !self.is_snapshot {
            return true;
        }
        let is_omitted = inode.ephemeral().is_some() || (self.omits_expiring() && inode.deadline().is_some());
        inode.is_linked() && (inode.entries() > 0 || !is_omitted)
    }

    /// Whether this is a snapshot from before format 19, which also hides the inodes that have a deadline.
    pub(crate) fn omits_expiring(&self) -> bool {
        self.is_snapshot && self.snapshots.expiring_shown_since.is_none_or(|since| self.applied < since)
    }

    pub(crate) fn directory(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.inode(ino)?;
        if inode.is_directory() { Ok(inode) } else { Err(Refusal::NotDirectory) }
    }

    /// A directory that has not been removed.
    pub(crate) fn linked_directory(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.directory(ino)?;
        if inode.is_linked() { Ok(inode) } else { Err(Refusal::NoSuchName) }
    }

    /// An inode that is no orphan.
    pub(crate) fn linked_inode(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.inode(ino)?;
        if inode.is_linked() { Ok(inode) } else { Err(Refusal::NoSuchInode) }
    }

    pub(crate) fn file(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.inode(ino)?;
        match inode.file_kind() {
            FileKind::File => Ok(inode),
            FileKind::Directory => Err(Refusal::IsDirectory),
            _ => Err(Refusal::WrongKind),
        }
    }

    pub(crate) fn dentry(&self, parent: Ino, name: &Name) -> Option<Dentry> {
        let dentry = *self.dentries.get(&(parent, name.clone()))?;
        let is_visible = !self.is_snapshot || self.inode(dentry.ino).is_ok();
        is_visible.then_some(dentry)
    }

    pub(crate) fn attributes(&self, ino: Ino) -> Result<Attributes, Refusal> {
        Ok(self.inode(ino)?.attributes(ino))
    }

    pub(crate) fn attributes_reply(&self, ino: Ino) -> Outcome {
        self.attributes(ino).map(Reply::Attributes)
    }
}
