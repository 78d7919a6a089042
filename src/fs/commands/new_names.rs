//! What a rename or a hard link means for an expiry.
//!
//! A [folder for temporary files](super::temporary) refuses no name. But a file's own expiry removes all names of the
//! file, and so must not reach a name that somebody means to keep:
//!
//! * A file with several names gets no expiry of its own, because the others may be a backup from `cp -al`.
//! * A file with its own expiry cannot be linked into another directory. A mount reports `EXDEV`, and programs such as
//!   git and rsync then make a copy.
//! * A further name of such a file cannot replace a file that would last longer. Otherwise hardlink(1) would join a
//!   document with an equal download, and both would expire. The error is not `EXDEV`, after which mv(1) would copy.
//!
//! Decision: a file with its own expiry may be linked to a free name in its directory. Programs take a lock in that
//! way, and publish a complete file without replacing another one. The link must then keep the expiry.

use crate::state::inode::Inode;
use crate::state::{Entry, State};
use crate::{Command, ExpiryChange, Ino, Refusal};

/// An inode that a rename moves from one directory to another, or within one.
pub(super) struct Arrival {
    pub ino: Ino,
    pub from: Ino,
    pub to: Ino,
    /// The inode at the new name, as it was before the rename.
    pub displaced: Option<Inode>,
    pub is_exchange: bool,
}

impl State {
    pub(super) fn check_expiry_change(&self, ino: Ino, expiry: ExpiryChange) -> Result<(), Refusal> {
        if expiry.sets_deadline() { self.check_may_expire(ino) } else { Ok(()) }
    }

    /// A renewal is allowed, because all further names were made for a file that was going to expire.
    pub(super) fn check_may_expire(&self, ino: Ino) -> Result<(), Refusal> {
        let inode = self.inode(ino)?;
        let reaches_other_names = inode.has_several_names() && !inode.has_own_expiry();
        if self.rules().expires_names() && reaches_other_names { Err(Refusal::TooManyLinks) } else { Ok(()) }
    }

    pub(super) fn check_further_name(&self, ino: Ino, parent: Ino) -> Result<(), Refusal> {
        let inode = self.inode(ino)?;
        if !self.rules().checks_new_names() || !inode.is_linked() || self.has_name_in(ino, parent) {
            return Ok(());
        }
        if inode.has_own_expiry() || self.folder_refuses_link(ino, parent) { Err(Refusal::MUST_COPY) } else { Ok(()) }
    }

    pub(super) fn check_arrival(&self, arrival: &Arrival) -> Result<(), Refusal> {
        let inode = self.inode(arrival.ino)?;
        if !self.rules().expires_names() {
            return self.check_arrival_before_format_19(arrival);
        }
        let shortens_life = arrival.displaced.as_ref().is_some_and(|old| may_end_before(inode, old));
        if inode.has_several_names() && shortens_life { Err(Refusal::TooManyLinks) } else { Ok(()) }
    }

    /// A shadow does not know the exact deadlines, and so cannot predict the result of such a command.
    pub(crate) fn compares_deadlines(&self, command: &Command) -> bool {
        let Command::Rename { from, .. } = command else { return false };
        let moved = self.dentry(from.parent, &from.name).and_then(|dentry| self.inodes.get(&dentry.ino));
        moved.is_some_and(|moved| moved.has_several_names() && moved.has_own_expiry())
    }

    /// Update the folder deadlines after a rename.
    pub(super) fn settle_arrival(&mut self, entry: &Entry, arrival: &Arrival) {
        if !self.rules().expires_names() {
            return self.settle_arrival_before_format_19(entry, arrival);
        }
        let Arrival { ino, from, to, .. } = *arrival;
        if self.is_folder_boundary(from, to) {
            self.place(entry, ino, to);
        }
        // An editor saves a file by replacing it with a new one. That must not hand the file over to the folder.
        let replaces_spared = arrival.displaced.as_ref().is_some_and(|old| !old.expires_inside());
        if replaces_spared && self.folder_of(to).is_some() {
            self.end_folder_deadline(ino);
        }
    }

    pub(super) fn has_name_in(&self, ino: Ino, directory: Ino) -> bool {
        self.derived.links_from(ino, directory).next().is_some_and(|(parent, _)| parent == directory)
    }
}

/// Whether the own expiry of a file may remove it while that of `other` would not remove `other` yet.
fn may_end_before(file: &Inode, other: &Inode) -> bool {
    let by_deadline = file.own_deadline().is_some_and(|own| other.own_deadline().is_none_or(|later| later > own));
    let by_session = file.ephemeral().is_some() && file.ephemeral() != other.ephemeral();
    by_deadline || by_session
}
