//! Folders for temporary files: directories whose `default-ttl` has the form `1h unchanged` or `1h inside`.
//!
//! All that is created below such a folder gets a deadline that [holds only inside](ExpirySetting::Inside). If folders are
//! nested, an inode belongs to the nearest one. The deadline ends for good when the inode gets a name that does not
//! belong to its folder, or when the directory stops being such a folder (I23).
//!
//! In the form `unchanged`, each command of a client that changes an inode also renews its deadline. An expiry does not
//! renew its directory: otherwise an abandoned tree would stay for one duration per level.
//!
//! Decision: these deadlines end in the entry that moves their directory, and are not judged when they are due. So an
//! inode alone says whether it expires, also to snapshots and backups. Cost: that entry visits all names below the
//! directory.
//!
//! Decision: the end of such a deadline changes neither the ctime nor the change index, so it touches no inode. No
//! client caches a remaining time, and an incremental backup saves all that is below a [moved](Inode::moved) directory.

use crate::state::inode::{Inode, InodeKind};
use crate::state::expiry_setting::ExpirySetting;
use crate::state::{Entry, State};
use crate::{ClusterTime, Command, Ino, Outcome, Refusal, Reply};
use itertools::Itertools;
use keelfs_base::bugs::{self, Bug};

impl State {
    /// `user.keelfs.default-ttl`, in any form. Zero clears it.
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

    /// The folder to which the entries of this directory belong.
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

    /// Whether all names of an inode belong to the same folder.
    pub(super) fn is_in_one_folder(&self, ino: Ino) -> bool {
        let mut folders = self.derived.parents_from(ino, Ino(0)).map(|parent| self.folder_of(parent));
        matches!(folders.all_equal_value(), Ok(Some(_)))
    }

    fn folder_ttl_ns(&self, directory: Ino) -> ExpirySetting<u64> {
        let folder = self.folder_of(directory).and_then(|folder| self.inodes.get(&folder));
        folder.map_or(ExpirySetting::Unset, Inode::default_ttl_ns)
    }

    /// The inodes whose deadlines a command may renew. A deadline that is set, as from a backup, stays exact.
    pub(super) fn renewable_by(&self, command: &Command) -> Vec<Ino> {
        let sets_deadline = matches!(command, Command::SetExpiry { .. } | Command::SetNamelessExpiry { .. });
        if sets_deadline || self.derived.temporary_folders.is_empty() { Vec::new() } else { self.uses(command) }
    }

    /// No change shortens a deadline, even if the folder has a shorter duration by now.
    pub(super) fn renew_if_changed(&mut self, entry: &Entry, ino: Ino) {
        if let Some(inode) = self.inodes.get(&ino).filter(|inode| inode.change == entry.index)
            && let ExpirySetting::Inside(deadline) = inode.rare.get().deadline
            && let Some(parent) = self.derived.parent(ino)
            && let ExpirySetting::Unchanged(ttl_ns) = self.folder_ttl_ns(parent)
            && !bugs::is_enabled(Bug::ChangedFileExpires)
        {
            self.put_deadline(ino, ExpirySetting::Inside(deadline.max(entry.deadline_after(ttl_ns))));
        }
    }

    /// An inode is new in this directory. Unless it has a deadline, it gets that of the folder.
    pub(super) fn expire_with_folder(&mut self, entry: &Entry, parent: Ino, ino: Ino) {
        let Some(ttl_ns) = self.folder_ttl_ns(parent).inside() else { return };
        if self.inodes.get(&ino).is_some_and(|inode| inode.deadline().is_none()) {
            self.put_deadline(ino, ExpirySetting::Inside(entry.deadline_after(ttl_ns)));
        }
    }

    /// An inode is about to get a name in this directory. The first name of a file counts as its creation.
    pub(super) fn before_link(&mut self, entry: &Entry, ino: Ino, parent: Ino) {
        let Some(inode) = self.inodes.get(&ino) else { return };
        let is_elsewhere = |other| self.is_folder_boundary(other, parent);
        if !inode.is_linked() {
            self.end_folder_deadline(ino);
            self.expire_with_folder(entry, parent, ino);
        } else if inode.expires_inside() && self.derived.parents_from(ino, Ino(0)).any(is_elsewhere) {
            self.end_folder_deadline(ino);
        }
    }

    /// An inode has moved from one directory to another.
    pub(super) fn after_move(&mut self, entry: &Entry, ino: Ino, from: Ino, to: Ino) {
        if self.is_folder_boundary(from, to) && self.folder_of(from).is_some() {
            self.end_folder_deadlines_in_tree(entry, ino);
        }
    }

    /// End the deadline that an inode has from its folder.
    pub(super) fn end_folder_deadline(&mut self, ino: Ino) {
        if self.inodes.get(&ino).is_some_and(Inode::expires_inside) {
            self.put_deadline(ino, ExpirySetting::Unset);
        }
    }

    /// The same for an inode and all that is below it. A folder takes the deadlines of its files along.
    pub(super) fn end_folder_deadlines_in_tree(&mut self, entry: &Entry, ino: Ino) {
        self.end_folder_deadline(ino);
        if !self.is_folder(ino) && !bugs::is_enabled(Bug::ExpiryFollowsDirectory) {
            self.end_folder_deadlines_below(entry, ino);
        }
    }

    /// The same for all that is below a directory, except in the folders there.
    pub(super) fn end_folder_deadlines_below(&mut self, entry: &Entry, top: Ino) {
        let mut left = vec![top];
        while let Some(directory) = left.pop() {
            for ino in self.entries_of(directory).map(|(_, dentry)| dentry.ino).collect_vec() {
                let Some(inode) = self.inodes.get(&ino) else { continue };
                if inode.is_directory() && !inode.is_temporary_folder() {
                    left.push(ino);
                }
                // An incremental backup must also save the file under its names elsewhere.
                if inode.expires_inside() && !inode.is_directory() && inode.nlink > 1 {
                    for parent in self.derived.parents_from(ino, Ino(0)).collect_vec() {
                        self.mark_moved(entry, parent);
                    }
                }
                self.end_folder_deadline(ino);
            }
        }
    }

    /// Whether an inode outlives its deadline until it is unlocked.
    pub(super) fn waits_for_unlock(&self, ino: Ino) -> bool {
        self.inodes.get(&ino).is_some_and(Inode::expires_inside)
            && self.locks.held(ino).next().is_some()
            && !bugs::is_enabled(Bug::LockedFileExpires)
    }

    /// Refuse a new lock on a file that its folder has deleted. A program may have opened the file just before. Its lock
    /// would not exclude those who create the file again.
    pub(super) fn check_lockable(&self, ino: Ino) -> Result<(), Refusal> {
        let inode = self.inode(ino)?;
        if inode.expires_inside() && !inode.is_linked() { Err(Refusal::NoSuchInode) } else { Ok(()) }
    }

    pub(super) fn put_deadline(&mut self, ino: Ino, deadline: ExpirySetting<ClusterTime>) {
        self.update_inode(ino, |inode| inode.rare.update(|rare| rare.deadline = deadline));
    }

    fn mark_moved(&mut self, entry: &Entry, directory: Ino) {
        self.update_inode(directory, |inode| inode.rare.update(|rare| rare.replace_if = Some(entry.index)));
    }
}
