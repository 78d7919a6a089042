//! A *folder for temporary files*, or *folder*, is a directory whose `user.keelfs.default-ttl` has the form `1h
//! unchanged` or `1h inside`.
//!
//! Everything that is created below a folder gets a *folder deadline*, which [holds only inside](ExpirySetting::Inside)
//! the folder. For example, a program writes `/tmp/upload`, and then renames the file to `/data/report`. If the program
//! crashes first, the file expires after an hour. After the rename, it is permanent. [`new_names`](super::new_names)
//! has the other direction.
//!
//! If folders are nested, an inode belongs to the nearest one. A folder deadline ends when the inode gets a name that
//! does not belong to its folder, or when the directory stops being a folder.
//!
//! In the form `inside`, the hour counts from the creation of an inode, or its move into the folder. In the form
//! `unchanged`, each command of a client that changes the inode renews its deadline. The expiry of a file changes its
//! directory too, but renews nothing: otherwise an abandoned tree would need one more hour for each of its levels to
//! disappear.
//!
//! Decision: when a directory is moved out of a folder, the same log entry ends all folder deadlines below it. Cost:
//! that entry visits all names below the directory. If the place of a file were checked only at its deadline, a
//! snapshot or a backup could not tell from an inode alone whether it expires.

use crate::state::expiry_setting::ExpirySetting;
use crate::state::inode::{Inode, InodeKind};
use crate::state::{Entry, State};
use crate::{ClusterTime, Command, Ino, Outcome, Refusal, Reply};
use itertools::Itertools;
use keelfs_base::bugs::{self, Bug};

impl State {
    /// A duration of zero clears the setting.
    pub(super) fn set_default_ttl(&mut self, entry: &Entry, ino: Ino, ttl_ns: ExpirySetting<u64>) -> Outcome {
        let was_folder = self.directory(ino)?.is_temporary_folder();
        self.update_metadata(entry, ino, |inode| {
            if let InodeKind::Directory { default_ttl_ns, .. } = &mut inode.kind {
                *default_ttl_ns = if ttl_ns.get() == Some(0) { ExpirySetting::Unset } else { ttl_ns };
            }
        });
        if was_folder && !self.is_folder(ino) {
            self.end_folder_deadlines_below(entry, ino);
            self.mark_moved(entry, ino);
        }
        Ok(Reply::Done)
    }

    pub(super) fn is_folder(&self, ino: Ino) -> bool {
        self.derived.temporary_folders.contains(&ino)
    }

    /// The nearest folder at or above this directory.
    pub(crate) fn folder_of(&self, directory: Ino) -> Option<Ino> {
        if self.derived.temporary_folders.is_empty() {
            return None;
        }
        self.derived.upwards(directory).find(|above| self.is_folder(*above))
    }

    /// Whether the entries of these two directories belong to different folders, or only one of them to a folder.
    pub(crate) fn is_folder_boundary(&self, one: Ino, other: Ino) -> bool {
        one != other && self.folder_of(one) != self.folder_of(other)
    }

    /// Whether all names of an inode belong to a folder, and to the same one.
    pub(super) fn is_in_one_folder(&self, ino: Ino) -> bool {
        let mut folders = self.derived.parents(ino).map(|parent| self.folder_of(parent));
        matches!(folders.all_equal_value(), Ok(Some(_)))
    }

    fn folder_ttl_ns(&self, directory: Ino) -> ExpirySetting<u64> {
        let folder = self.folder_of(directory).and_then(|folder| self.inodes.get(&folder));
        folder.map_or(ExpirySetting::Unset, Inode::default_ttl_ns)
    }

    /// A command that sets a deadline, as a restore does, renews nothing, so that the deadline stays exact.
    pub(super) fn renewable_by(&self, command: &Command) -> Vec<Ino> {
        let sets_deadline = matches!(command, Command::SetExpiry { .. } | Command::SetNamelessExpiry { .. });
        if sets_deadline || self.derived.temporary_folders.is_empty() { Vec::new() } else { self.uses(command) }
    }

    /// A renewal never shortens the deadline, even if the folder has a shorter duration by now.
    pub(super) fn renew_if_changed(&mut self, entry: &Entry, ino: Ino) {
        let Some(inode) = self.inodes.get(&ino).filter(|inode| inode.change == entry.index) else { return };
        let ExpirySetting::Inside(deadline) = inode.rare.get().deadline else { return };
        // Of several names, only the first is consulted, because a link into another folder ends the deadline.
        let Some(parent) = self.derived.parent(ino) else { return };
        let ExpirySetting::Unchanged(ttl_ns) = self.folder_ttl_ns(parent) else { return };
        // A deliberate bug, which the simulation must find: a change does not renew the deadline.
        if !bugs::is_enabled(Bug::ChangedFileExpires) {
            self.put_deadline(ino, ExpirySetting::Inside(deadline.max(entry.deadline_after(ttl_ns))));
        }
    }

    /// Give an inode that is new in `parent` the deadline of the folder, unless the inode has a deadline already.
    pub(super) fn inherit_folder_deadline(&mut self, entry: &Entry, parent: Ino, ino: Ino) {
        let Some(ttl_ns) = self.folder_ttl_ns(parent).inside() else { return };
        if self.inodes.get(&ino).is_some_and(|inode| inode.deadline().is_none()) {
            self.put_deadline(ino, ExpirySetting::Inside(entry.deadline_after(ttl_ns)));
        }
    }

    /// For a file that is about to get a name in `parent`. Its first name counts as its creation.
    pub(super) fn inherit_or_end_folder_deadline(&mut self, entry: &Entry, ino: Ino, parent: Ino) {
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

    pub(super) fn end_deadlines_if_moved_out(&mut self, entry: &Entry, ino: Ino, from: Ino, to: Ino) {
        if self.is_folder_boundary(from, to) && self.folder_of(from).is_some() {
            self.end_folder_deadlines_in_tree(entry, ino);
        }
    }

    /// Decision: this does not count as a change of the inode, and leaves its ctime alone. No cache needs to be
    /// invalidated, because no client caches a remaining time. For incremental backups, see `mark_moved`.
    pub(super) fn end_folder_deadline(&mut self, ino: Ino) {
        if self.inodes.get(&ino).is_some_and(Inode::expires_inside) {
            self.put_deadline(ino, ExpirySetting::Unset);
        }
    }

    /// If the inode is itself a folder, the files below it keep their deadlines.
    pub(super) fn end_folder_deadlines_in_tree(&mut self, entry: &Entry, ino: Ino) {
        self.end_folder_deadline(ino);
        // A deliberate bug, which the simulation must find: the files in a directory still expire after it has left.
        if !self.is_folder(ino) && !bugs::is_enabled(Bug::ExpiryFollowsDirectory) {
            self.end_folder_deadlines_below(entry, ino);
        }
    }

    /// The files in nested folders keep their deadlines.
    pub(super) fn end_folder_deadlines_below(&mut self, entry: &Entry, top: Ino) {
        let mut unvisited = vec![top];
        while let Some(directory) = unvisited.pop() {
            for ino in self.entries_of(directory).map(|(_, dentry)| dentry.ino).collect_vec() {
                let Some(inode) = self.inodes.get(&ino) else { continue };
                if inode.is_directory() && !inode.is_temporary_folder() {
                    unvisited.push(ino);
                }
                if inode.has_several_names() && inode.expires_inside() {
                    // Some names may not be below `top`. The next incremental backup must save the file there too.
                    self.mark_parents_moved(entry, ino);
                }
                self.end_folder_deadline(ino);
            }
        }
    }

    /// A temporary file with a lock outlives its deadline until it is unlocked.
    pub(super) fn waits_for_unlock(&self, ino: Ino) -> bool {
        self.inodes.get(&ino).is_some_and(Inode::expires_inside)
            && self.locks.held(ino).next().is_some()
            // A deliberate bug, which the simulation must find: a locked file expires.
            && !bugs::is_enabled(Bug::LockedFileExpires)
    }

    /// Refuse a new lock on a temporary file that has expired: an orphan whose folder deadline [`State::expire`] has
    /// put back.
    ///
    /// A program may have opened a lock file just before its expiry. Other programs then create a new file at that
    /// name, and lock that one. So a lock on the expired file would exclude none of them.
    pub(super) fn check_lockable(&self, ino: Ino) -> Result<(), Refusal> {
        let inode = self.inode(ino)?;
        if inode.expires_inside() && !inode.is_linked() { Err(Refusal::NoSuchInode) } else { Ok(()) }
    }

    pub(super) fn put_deadline(&mut self, ino: Ino, deadline: ExpirySetting<ClusterTime>) {
        self.update_inode(ino, |inode| inode.rare.update(|rare| rare.deadline = deadline));
    }

    fn mark_parents_moved(&mut self, entry: &Entry, ino: Ino) {
        for parent in self.derived.parents(ino).collect_vec() {
            self.mark_moved(entry, parent);
        }
    }

    /// The end of a folder deadline is no change of the inode, so an incremental backup would miss it without this
    /// [mark](Inode::moved).
    fn mark_moved(&mut self, entry: &Entry, directory: Ino) {
        self.update_inode(directory, |inode| inode.mark_moved(entry.index));
    }
}
