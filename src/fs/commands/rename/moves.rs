//! Executing a rename that has passed its checks.
//!
//! The version at a name must never fall, or a reader could take a newer content for an older one. So an inode that
//! replaces another gets the index of the rename as its version.

use super::request::Move;
use crate::commands::names::RequestedMode;
use crate::state::inode::{Inode, InodeKind};
use crate::state::rules::Rules;
use crate::state::{Entry, State};
use crate::{EventKind, Ino};

/// A device with mode 0, which overlayfs reads as a deleted name.
const WHITEOUT: InodeKind = InodeKind::CharDevice { rdev: 0 };

#[derive(Clone, Copy)]
pub(super) enum OldName<'a> {
    IsRemoved,
    /// The whiteout inherits from `directory`.
    BecomesWhiteout {
        directory: &'a Inode,
    },
}

impl State {
    pub(super) fn move_to_new_name(&mut self, entry: &Entry, rename: Move, old_name: OldName) {
        let Move { from, to, moved, replaced } = rename;
        let deleted = replaced.filter(|ino| self.has_one_name(*ino));

        match old_name {
            OldName::BecomesWhiteout { directory } => {
                let ino = self.create_inode(entry, from.parent, directory, WHITEOUT, RequestedMode::NO_PERMISSIONS);
                self.replace_dentry(entry, from.parent, &from.name, ino);
                if self.rules().expires_names() {
                    self.place(entry, ino, from.parent);
                }
            }
            OldName::IsRemoved => self.remove_name(entry, from.parent, &from.name),
        }
        match replaced {
            Some(other) => {
                self.replace_dentry(entry, to.parent, &to.name, moved);
                self.drop_link(entry, to.parent, other);
            }
            None => self.add_name(entry, to.parent, &to.name, moved),
        }
        self.update_metadata(entry, moved, |inode| {
            mark_if_directory(inode, entry);
            clear_precondition(inode, entry);
            if replaced.is_some() {
                inode.version = entry.index;
            }
        });

        if let Some(old_site) = self.event_site(from.parent, &from.name) {
            self.record_event_with_deleted(EventKind::Rename { from: old_site }, to.parent, &to.name, moved, deleted);
        }
        if let OldName::BecomesWhiteout { .. } = old_name
            && let Some(whiteout) = self.dentry(from.parent, &from.name)
        {
            self.record_event_at(EventKind::Create, from.parent, &from.name, whiteout.ino);
        }
    }

    /// Exchange the moved inode with `other`, the inode at the new name.
    ///
    /// No two files may have the same version, so only the inode with the lower version gets a new one. At the name
    /// that it leaves, the version rises by itself.
    pub(super) fn exchange(&mut self, entry: &Entry, Move { from, to, moved, .. }: Move, other: Ino) {
        self.replace_dentry(entry, to.parent, &to.name, moved);
        self.replace_dentry(entry, from.parent, &from.name, other);

        let version = |ino| self.inode(ino).map(|inode| inode.version).unwrap_or_default();
        let moved_is_older = version(moved) <= version(other);
        self.update_metadata(entry, moved, |inode| {
            mark_if_directory(inode, entry);
            clear_precondition(inode, entry);
            if moved_is_older {
                inode.version = entry.index;
            }
        });
        // `other` keeps its precondition, because this rename has checked only that of `moved`.
        self.update_metadata(entry, other, |inode| {
            mark_if_directory(inode, entry);
            if !moved_is_older {
                inode.version = entry.index;
            }
        });

        // A rescan covers what is below a name only if the event's inode is a directory. So if a directory was
        // exchanged with a file, both events get the directory as their inode.
        let directory = [moved, other].into_iter().find(|ino| self.directory(*ino).is_ok());
        self.record_event_at(EventKind::Rescan, from.parent, &from.name, directory.unwrap_or(other));
        self.record_event_at(EventKind::Rescan, to.parent, &to.name, directory.unwrap_or(moved));
    }
}

fn mark_if_directory(inode: &mut Inode, entry: &Entry) {
    if records_moves(inode, entry) {
        inode.mark_moved(entry.index);
    }
}

/// The precondition `replace-if` ends with the rename that has checked it.
fn clear_precondition(inode: &mut Inode, entry: &Entry) {
    // A directory records its last move in the same field, which must not be cleared.
    if !records_moves(inode, entry) {
        inode.rare.update(|rare| rare.replace_if = None);
    }
}

fn records_moves(inode: &Inode, entry: &Entry) -> bool {
    Rules(entry.format).records_moves() && inode.is_directory()
}
