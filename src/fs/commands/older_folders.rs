//! How links and renames met [folders for temporary files](super::temporary) before format 19. Only old entries, and a
//! cluster whose format has not risen yet, use these rules.
//!
//! A folder deadline then removed all names of an inode, and ended when one of them left the folder. Format 18 also
//! gave the deadline to what was moved in, and refused directories with entries and hard links as
//! [`Refusal::MUST_COPY`].

use super::new_names::Arrival;
use crate::state::inode::Inode;
use crate::state::{Entry, State};
use crate::{Command, Ino, Refusal, SessionId};
use itertools::Itertools;

impl State {
    /// Whether all names of an inode belong to a folder, and to the same one.
    pub(super) fn is_in_one_folder(&self, ino: Ino) -> bool {
        let mut folders = self.derived.parents(ino).map(|parent| self.folder_of(parent));
        matches!(folders.all_equal_value(), Ok(Some(_)))
    }

    pub(super) fn folder_refuses_link(&self, ino: Ino, parent: Ino) -> bool {
        if !self.rules().folders_refuse_names() {
            return false;
        }
        let folder = self.folder_of(parent);
        folder.is_some() && self.derived.parents(ino).all(|other| self.folder_of(other) != folder)
    }

    /// For a file that is about to get a name in `parent`. Its first name counts as its creation.
    pub(super) fn settle_link_before_format_19(&mut self, entry: &Entry, ino: Ino, parent: Ino) {
        let Some(inode) = self.inodes.get(&ino) else { return };
        let is_elsewhere = |other| self.is_folder_boundary(other, parent);
        if !inode.is_linked() {
            // A file that has expired still has its old folder deadline (see `check_lockable`).
            self.end_folder_deadline(ino);
            self.inherit_folder_deadline(entry, parent, ino);
        } else if inode.expires_inside() && self.derived.parents(ino).any(is_elsewhere) {
            self.end_folder_deadline(ino);
        }
    }

    pub(super) fn check_arrival_before_format_19(&self, arrival: &Arrival) -> Result<(), Refusal> {
        let inode = self.inode(arrival.ino)?;
        let shares_expiry = inode.has_several_names() && inode.has_own_expiry();
        let spreads_expiry = shares_expiry && arrival.displaced.as_ref().is_some_and(|old| !old.has_own_expiry());
        let cannot_enter = self.enters_folder(arrival) && (inode.entries() > 0 || inode.has_several_names());
        let is_refused = self.rules().checks_new_names() && (cannot_enter || spreads_expiry);
        if is_refused { Err(Refusal::MUST_COPY) } else { Ok(()) }
    }

    pub(super) fn settle_arrival_before_format_19(&mut self, entry: &Entry, arrival: &Arrival) {
        let Arrival { ino, from, to, is_exchange, .. } = *arrival;
        let displaced = arrival.displaced.as_ref();
        if !is_exchange && displaced.is_some_and(|old| !old.expires_inside()) {
            self.end_folder_deadline(ino);
        }
        if self.is_folder_boundary(from, to) && self.folder_of(from).is_some() {
            self.end_folder_deadlines_in_tree(entry, ino);
        }
        let replaces_permanent = displaced.is_some_and(|old| old.deadline().is_none());
        if self.rules().checks_new_names() && self.enters_folder(arrival) && !replaces_permanent {
            self.inherit_folder_deadline(entry, to, ino);
        }
    }

    fn enters_folder(&self, arrival: &Arrival) -> bool {
        self.is_folder_boundary(arrival.from, arrival.to) && self.folder_of(arrival.to).is_some()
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
        self.rules().folders_refuse_names() && self.derived.temporary_folders.iter().any(has_share)
    }
}
