//! What a rename or a hard link means for an expiry, which belongs to the inode and removes all its names.
//!
//! A file that is moved into a [folder for temporary files](super::temporary) expires like a file that is created
//! there. Where a new name cannot have that effect without harm, the command is refused as [`Refusal::MUST_COPY`]. A
//! mount reports `EXDEV`, and programs such as mv(1) then make a copy, which has an expiry of its own. The cases are:
//!
//! * A directory with entries is moved into a folder. It may contain files that the caller is not allowed to remove.
//! * A file would have a new name in a folder, and another name outside, which must stay.
//! * A file with its own expiry is linked into another directory, or a further name of it replaces a file without such
//!   an expiry. For example, hardlink(1) would join a document with an equal download, and both would then expire.
//!
//! Decision: a file with its own expiry may be linked to a free name in its directory. Programs take a lock in that
//! way, and publish a complete file without replacing another one. The link must then keep the expiry.

use crate::state::State;
use crate::state::inode::Inode;
use crate::{Command, Ino, Refusal, SessionId};

/// An inode that a rename moves from one directory to another, or within one.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub ino: Ino,
    pub from: Ino,
    pub to: Ino,
    /// The inode that has the new name so far.
    pub displaced: Option<Ino>,
}

impl State {
    pub(super) fn check_further_name(&self, ino: Ino, parent: Ino) -> Result<(), Refusal> {
        let inode = self.inode(ino)?;
        if !self.rules().checks_new_names() || !inode.is_linked() || self.has_name_in(ino, parent) {
            return Ok(());
        }
        let folder = self.folder_of(parent);
        let enters_folder = folder.is_some() && self.derived.parents(ino).all(|other| self.folder_of(other) != folder);
        if enters_folder || inode.has_own_expiry() { Err(Refusal::MUST_COPY) } else { Ok(()) }
    }

    /// Returns whether the inode must then get the deadline of a folder.
    pub(super) fn check_arrival(&self, arrival: Arrival) -> Result<bool, Refusal> {
        if !self.rules().checks_new_names() {
            return Ok(false);
        }
        let Arrival { ino, from, to, displaced } = arrival;
        let inode = self.inode(ino)?;
        let displaced = displaced.map(|other| self.inode(other)).transpose()?;

        let enters_folder = self.is_folder_boundary(from, to) && self.folder_of(to).is_some();
        if enters_folder && (inode.entries() > 0 || inode.has_several_names()) {
            return Err(Refusal::MUST_COPY);
        }
        let shares_expiry = inode.has_several_names() && inode.has_own_expiry();
        if shares_expiry && displaced.is_some_and(|old| !old.has_own_expiry()) {
            return Err(Refusal::MUST_COPY);
        }
        // An editor may write its new file outside the folder. Saving must not make a permanent file temporary.
        Ok(enters_folder && displaced.is_none_or(|old| old.deadline().is_some()))
    }

    /// A shadow lacks the folders above its directories, and so cannot predict the result of such a command.
    pub(crate) fn may_be_refused_by_folder(&self, command: &Command) -> bool {
        match command {
            Command::Link { ino, parent, .. } | Command::LinkNameless { ino, parent, .. } => {
                self.inodes.get(ino).is_some_and(Inode::is_linked) && !self.has_name_in(*ino, *parent)
            }
            // The rename of a directory is never queued.
            Command::Rename { from, to, .. } if from.parent != to.parent => {
                let moved = self.dentry(from.parent, &from.name).and_then(|dentry| self.inodes.get(&dentry.ino));
                moved.is_some_and(Inode::has_several_names)
            }
            _ => false,
        }
    }

    /// Whether this session has borrowed a folder, or an inode below one, and the folder may refuse names.
    pub(crate) fn borrows_in_folder(&self, session: SessionId) -> bool {
        let has_share = |folder: &Ino| self.delegations.shares.contains(&(*folder, session));
        self.rules().checks_new_names() && self.derived.temporary_folders.iter().any(has_share)
    }

    pub(super) fn has_name_in(&self, ino: Ino, directory: Ino) -> bool {
        self.derived.links_from(ino, directory).next().is_some_and(|(parent, _)| parent == directory)
    }
}
