//! Finding an inode or a name, with the refusal for one that is missing or of the wrong kind.
//!
//! The tree of a snapshot is a clone of the live state, and so contains inodes that it must not show. In such a tree,
//! these lookups find only the [lasting](Inode::is_lasting) inodes, and their names.

use super::State;
use super::inode::Inode;
use super::records::Dentry;
use crate::{Attributes, FileKind, Ino, Name, Outcome, Refusal, Reply};

impl State {
    pub(crate) fn inode(&self, ino: Ino) -> Result<&Inode, Refusal> {
        self.inodes.get(&ino).filter(|inode| !self.is_snapshot || inode.is_lasting()).ok_or(Refusal::NoSuchInode)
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
