//! Executing a rename that has passed its checks: the changes of names and versions, and the events for watchers.
//!
//! An inode's *version* is the index of the log entry that last changed its content. The version at a name must never
//! fall. Otherwise a reader that saw version 40 of `/f` could later see version 30, and take the newer content for the
//! older one. So an inode that replaces another gets the index of the rename as its version.

use super::request::Move;
use crate::commands::names::RequestedMode;
use crate::state::inode::{Inode, InodeKind};
use crate::state::rules::Rules;
use crate::state::{Entry, State};
use crate::{EventKind, Ino};

/// A *whiteout*, which a rename can leave at the old name: a device with mode 0 that overlayfs reads as a deleted name.
const WHITEOUT: InodeKind = InodeKind::CharDevice { rdev: 0 };

/// What happens to the old name of a moved inode.
#[derive(Clone, Copy)]
pub(super) enum OldName<'a> {
    IsRemoved,
    /// A new whiteout takes the name, and inherits from `directory`, which contains the name.
    BecomesWhiteout {
        directory: &'a Inode,
    },
}

impl State {
    /// Give the moved inode its new name, in place of the replaced inode if there is one.
    pub(super) fn move_to_new_name(&mut self, entry: &Entry, rename: Move, old_name: OldName) {
        let Move { from, to, moved, replaced } = rename;
        // For the event that watchers get: the replaced inode, if it loses its last name.
        let deleted = replaced.filter(|ino| self.has_one_name(*ino));
        // An editor saves a file by replacing it with a new one. That must not make a permanent file temporary. But in
        // a folder for temporary files, each new file gets a deadline. `expires_inside` tests for such a deadline.
        let replaces_permanent = replaced.is_some_and(|ino| self.inode(ino).is_ok_and(|old| !old.expires_inside()));
        if replaces_permanent {
            self.end_folder_deadline(moved);
        }

        match old_name {
            OldName::BecomesWhiteout { directory } => {
                let ino = self.create_inode(entry, from.parent, directory, WHITEOUT, RequestedMode::NO_PERMISSIONS);
                self.replace_dentry(entry, from.parent, &from.name, ino);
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
        self.end_deadlines_if_moved_out(entry, moved, from.parent, to.parent);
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
    /// Only the inode with the lower version gets a new one. For example, `/a` has version 30, `/b` has version 40, and
    /// entry 50 exchanges them. The version at `/a` rises to 40 by itself. The version at `/b` would fall to 30, and
    /// becomes 50 instead.
    ///
    /// The inodes cannot both get 50. No two files may have the same version, so that the expected version of a
    /// compare-and-swap identifies one content, wherever the file was moved.
    pub(super) fn exchange(&mut self, entry: &Entry, Move { from, to, moved, .. }: Move, other: Ino) {
        self.replace_dentry(entry, to.parent, &to.name, moved);
        self.replace_dentry(entry, from.parent, &from.name, other);
        self.end_deadlines_if_moved_out(entry, moved, from.parent, to.parent);
        self.end_deadlines_if_moved_out(entry, other, to.parent, from.parent);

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

        // Watchers are told to rescan both names. A rescan covers what is below a name only if the event's inode is a
        // directory. If a directory was exchanged with a file, its subtree has appeared at one name and has vanished
        // from the other. So both events get the directory as their inode.
        let directory = [moved, other].into_iter().find(|ino| self.directory(*ino).is_ok());
        self.record_event_at(EventKind::Rescan, from.parent, &from.name, directory.unwrap_or(other));
        self.record_event_at(EventKind::Rescan, to.parent, &to.name, directory.unwrap_or(moved));
    }
}

/// Record the move in the inode, if it is a directory and the format records moves.
fn mark_if_directory(inode: &mut Inode, entry: &Entry) {
    if records_moves(inode, entry) {
        inode.mark_moved(entry.index);
    }
}

/// A program can give a file a *precondition*, `replace-if`: the version that the file's next rename must find at the
/// new name. This rename has checked the precondition, which therefore ends.
fn clear_precondition(inode: &mut Inode, entry: &Entry) {
    // A directory has no precondition. It records its last move in the same field, which must not be cleared.
    if !records_moves(inode, entry) {
        inode.rare.update(|rare| rare.replace_if = None);
    }
}

fn records_moves(inode: &Inode, entry: &Entry) -> bool {
    Rules(entry.format).records_moves() && inode.is_directory()
}
