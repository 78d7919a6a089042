//! Finding an inode or a name, with the refusal that a command or query returns if it is missing or of the wrong kind.
//!
//! For example, a write calls [`State::file`], which fails with `IsDirectory` for a directory.
//!
//! The tree of a snapshot is a [`State`] too, with `is_snapshot` set. It is a clone of the live state, and so contains
//! inodes that a snapshot must not show: deleted files that may still be open (*orphans*), and files that expire or end
//! with their session. In such a tree, the lookups here hide these inodes, and find only the others, which are called
//! [*lasting*](Inode::is_lasting).

use super::State;
use super::inode::Inode;
use super::records::Dentry;
use crate::{Attributes, FileKind, Ino, Name, Outcome, Refusal, Reply};

impl State {
    /// An existing inode. The tree of a snapshot hides the inodes that are not lasting.
    pub(crate) fn inode(&self, ino: Ino) -> Result<&Inode, Refusal> {
        self.inodes.get(&ino).filter(|inode| !self.is_snapshot || inode.is_lasting()).ok_or(Refusal::NoSuchInode)
    }

    pub(crate) fn directory(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.inode(ino)?;
        if inode.is_directory() { Ok(inode) } else { Err(Refusal::NotDirectory) }
    }

    /// A directory in which entries can be created: it must not have been removed.
    pub(crate) fn linked_directory(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.directory(ino)?;
        if inode.is_linked() { Ok(inode) } else { Err(Refusal::NoSuchName) }
    }

    /// An inode that still has a name. For the commands that use this lookup, an orphan counts as deleted.
    pub(crate) fn linked_inode(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.inode(ino)?;
        if inode.is_linked() { Ok(inode) } else { Err(Refusal::NoSuchInode) }
    }

    /// A regular file.
    pub(crate) fn file(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.inode(ino)?;
        match inode.file_kind() {
            FileKind::File => Ok(inode),
            FileKind::Directory => Err(Refusal::IsDirectory),
            _ => Err(Refusal::WrongKind),
        }
    }

    /// The directory entry with this name. The tree of a snapshot hides the names of the inodes that it hides.
    pub(crate) fn dentry(&self, parent: Ino, name: &Name) -> Option<Dentry> {
        let dentry = *self.dentries.get(&(parent, name.clone()))?;
        let is_visible = !self.is_snapshot || self.inode(dentry.ino).is_ok();
        is_visible.then_some(dentry)
    }

    pub(crate) fn attributes(&self, ino: Ino) -> Result<Attributes, Refusal> {
        Ok(self.inode(ino)?.attributes(ino))
    }

    /// The reply of a command that changed this inode.
    pub(crate) fn attributes_reply(&self, ino: Ino) -> Outcome {
        self.attributes(ino).map(Reply::Attributes)
    }
}
