//! A *folder for temporary files*, or *folder*, is a directory whose `user.keelfs.default-ttl` has the form `1h
//! unchanged` or `1h inside`. If folders are nested, a name belongs to the nearest one.
//!
//! An inode that gets a name in a folder gets a *folder deadline*, which removes [only the names in
//! folders](ExpirySetting::Inside). For example, a program writes `/tmp/upload`, and then renames the file to
//! `/data/report`. If the program crashes first, the file expires after an hour. After the rename, it is permanent.
//! [`State::place`] decides that for each new name.
//!
//! In the form `unchanged`, each command of a client that changes the inode renews its deadline. The expiry of a file
//! changes its directory too, but renews nothing: otherwise an abandoned tree would need one more hour for each of its
//! levels to disappear.
//!
//! Decisions:
//!
//! * When a directory is moved into or out of a folder, the same log entry sets or ends all folder deadlines below it.
//!   Cost: that entry visits all names below the directory. If the place of a file were checked only at its deadline, a
//!   snapshot or a backup could not tell from an inode alone whether it expires.
//! * An inode has one deadline for all its names in folders, and no name may go early. So the latest deadline counts,
//!   and one permanent name in a folder makes all names permanent.
//! * Setting or ending a folder deadline is no change of the inode, and leaves its ctime alone. Incremental backups
//!   learn of it by `mark_moved`.

use crate::state::expiry_setting::ExpirySetting;
use crate::state::inode::{Inode, InodeKind};
use crate::state::{Entry, State};
use crate::{ClusterTime, Command, Ino, Name, Outcome, Refusal, Reply};
use itertools::Itertools;
use keelfs_base::bugs::{self, Bug};
use std::collections::BTreeMap;

impl State {
    /// A duration of zero clears the setting.
    pub(super) fn set_default_ttl(&mut self, entry: &Entry, ino: Ino, ttl_ns: ExpirySetting<u64>) -> Outcome {
        let was_folder = self.directory(ino)?.is_temporary_folder();
        let may_find_deadlines = self.rules().expires_names() && self.has_folders();
        self.update_metadata(entry, ino, |inode| {
            if let InodeKind::Directory { default_ttl_ns, .. } = &mut inode.kind {
                *default_ttl_ns = if ttl_ns.get() == Some(0) { ExpirySetting::Unset } else { ttl_ns };
            }
        });
        // A new folder spares what it finds, even if that has a deadline from another folder.
        if was_folder != self.is_folder(ino) && (was_folder || may_find_deadlines) {
            self.end_folder_deadlines_below(entry, ino);
            self.mark_moved(entry, ino);
        }
        Ok(Reply::Done)
    }

    pub(crate) fn has_folders(&self) -> bool {
        !self.derived.temporary_folders.is_empty()
    }

    pub(super) fn is_folder(&self, ino: Ino) -> bool {
        self.derived.temporary_folders.contains(&ino)
    }

    /// The nearest folder at or above this directory.
    pub(crate) fn folder_of(&self, directory: Ino) -> Option<Ino> {
        if !self.has_folders() {
            return None;
        }
        self.derived.upwards(directory).find(|above| self.is_folder(*above))
    }

    /// Whether the entries of these two directories belong to different folders, or only one of them to a folder.
    pub(crate) fn is_folder_boundary(&self, one: Ino, other: Ino) -> bool {
        one != other && self.folder_of(one) != self.folder_of(other)
    }

    /// The names of an inode that are in folders, each with its folder. A file may have thousands of names deep in the
    /// tree, so this visits each directory above them only once.
    pub(super) fn names_in_folders(&self, ino: Ino) -> impl Iterator<Item = ((Ino, Name), Ino)> {
        let mut known = BTreeMap::new();
        self.links_of(ino).filter_map(move |(parent, name)| {
            let is_decided = |above: &Ino| known.contains_key(above) || self.is_folder(*above);
            let passed = self.derived.upwards(parent).take_while_inclusive(|above| !is_decided(above)).collect_vec();
            let last = *passed.last()?;
            let folder = known.get(&last).copied().unwrap_or(self.is_folder(last).then_some(last));
            known.extend(passed.into_iter().map(|directory| (directory, folder)));
            Some(((parent, name), folder?))
        })
    }

    pub(crate) fn may_have_folder_deadline(&self, ino: Ino) -> bool {
        if self.rules().expires_names() {
            self.names_in_folders(ino).next().is_some()
        } else {
            self.is_in_one_folder(ino)
        }
    }

    pub(super) fn folder_ttl_ns(&self, directory: Ino) -> ExpirySetting<u64> {
        let folder = self.folder_of(directory).and_then(|folder| self.inodes.get(&folder));
        folder.map_or(ExpirySetting::Unset, Inode::default_ttl_ns)
    }

    /// Set or end the folder deadlines of an inode that has just got a name in `parent`, and of all below it.
    pub(super) fn place(&mut self, entry: &Entry, ino: Ino, parent: Ino) {
        let Some(ttl_ns) = self.folder_ttl_ns(parent).inside() else {
            return self.end_folder_deadlines_in_tree(entry, ino);
        };
        let new_names = 1;
        self.give_folder_deadline(ino, new_names, entry.deadline_after(ttl_ns));
        if self.passes_folder_on(ino) {
            self.give_folder_deadlines(entry, self.inodes_below(ino), ttl_ns);
        }
    }

    /// `arrived` has the inode of each name that is new in a folder with this duration.
    pub(super) fn give_folder_deadlines(&mut self, entry: &Entry, arrived: Vec<Ino>, ttl_ns: u64) {
        for (new_names, ino) in arrived.into_iter().sorted().dedup_with_count() {
            self.give_folder_deadline(ino, new_names, entry.deadline_after(ttl_ns));
            self.mark_other_names_moved(entry, ino);
        }
    }

    fn give_folder_deadline(&mut self, ino: Ino, new_names: usize, full_time: ClusterTime) {
        let Some(inode) = self.inodes.get(&ino) else { return };
        let has_older_name = inode.has_several_names() && self.names_in_folders(ino).nth(new_names).is_some();
        let deadline = match inode.rare.get().deadline {
            ExpirySetting::Plain(_) => return,
            ExpirySetting::Unset if has_older_name => return,
            ExpirySetting::Inside(older) if has_older_name => older.max(full_time),
            _ => full_time,
        };
        self.put_deadline(ino, ExpirySetting::Inside(deadline));
    }

    /// Give an inode in `parent` the deadline of the folder, unless the inode has a deadline already.
    pub(super) fn inherit_folder_deadline(&mut self, entry: &Entry, parent: Ino, ino: Ino) {
        let Some(ttl_ns) = self.folder_ttl_ns(parent).inside() else { return };
        if self.inodes.get(&ino).is_some_and(|inode| inode.deadline().is_none()) {
            self.put_deadline(ino, ExpirySetting::Inside(entry.deadline_after(ttl_ns)));
        }
    }

    /// A command that sets a deadline, as a restore does, renews nothing, so that the deadline stays exact.
    pub(super) fn renewable_by(&self, command: &Command) -> Vec<Ino> {
        let sets_deadline = matches!(command, Command::SetExpiry { .. } | Command::SetNamelessExpiry { .. });
        if sets_deadline || !self.has_folders() { Vec::new() } else { self.uses(command) }
    }

    /// A renewal never shortens the deadline, even if the folder has a shorter duration by now.
    pub(super) fn renew_if_changed(&mut self, entry: &Entry, ino: Ino) {
        let Some(inode) = self.inodes.get(&ino).filter(|inode| inode.change == entry.index) else { return };
        let ExpirySetting::Inside(deadline) = inode.rare.get().deadline else { return };
        let names_max = if self.rules().expires_names() { usize::MAX } else { 1 };
        let folders = self.names_in_folders(ino).take(names_max).map(|(_, folder)| folder);
        let Some(ttl_ns) = folders.filter_map(|folder| self.folder_ttl_ns(folder).unchanged()).max() else { return };
        // A deliberate bug, which the simulation must find: a change does not renew the deadline.
        if !bugs::is_enabled(Bug::ChangedFileExpires) {
            self.put_deadline(ino, ExpirySetting::Inside(deadline.max(entry.deadline_after(ttl_ns))));
        }
    }

    pub(super) fn end_folder_deadline(&mut self, ino: Ino) {
        if self.has_folder_deadline(ino) {
            self.put_deadline(ino, ExpirySetting::Unset);
        }
    }

    /// For an inode that has a name outside all folders by now.
    pub(super) fn end_folder_deadlines_in_tree(&mut self, entry: &Entry, ino: Ino) {
        if !self.keeps_deadline_for_other_name(ino) {
            self.end_folder_deadline(ino);
        }
        // A deliberate bug, which the simulation must find: the files in a directory still expire after it has left.
        if self.passes_folder_on(ino) && !bugs::is_enabled(Bug::ExpiryFollowsDirectory) {
            self.end_folder_deadlines_below(entry, ino);
        }
    }

    /// Make the names below `top` permanent. The files in nested folders keep their deadlines.
    pub(super) fn end_folder_deadlines_below(&mut self, entry: &Entry, top: Ino) {
        // A folder deadline spares the names outside folders anyway.
        let is_outside = self.folder_of(top).is_none();
        for ino in self.inodes_below(top) {
            if self.has_folder_deadline(ino) && !(is_outside && self.keeps_deadline_for_other_name(ino)) {
                self.mark_other_names_moved(entry, ino);
                self.end_folder_deadline(ino);
            }
        }
    }

    /// For an inode of which one name has left its folder, or was removed.
    pub(super) fn keeps_deadline_for_other_name(&self, ino: Ino) -> bool {
        self.rules().expires_names() && self.has_folder_deadline(ino) && self.may_have_folder_deadline(ino)
    }

    fn has_folder_deadline(&self, ino: Ino) -> bool {
        self.inodes.get(&ino).is_some_and(Inode::expires_inside)
    }

    /// Whether this is a directory whose entries belong to the same folder as it does.
    fn passes_folder_on(&self, ino: Ino) -> bool {
        self.is_directory(ino) && !self.is_folder(ino)
    }

    /// The inode of each name below `top`, without the entries of nested folders.
    pub(super) fn inodes_below(&self, top: Ino) -> Vec<Ino> {
        let mut found = Vec::new();
        let mut unvisited = vec![top];
        while let Some(directory) = unvisited.pop() {
            for (_, dentry) in self.entries_of(directory) {
                found.push(dentry.ino);
                if self.passes_folder_on(dentry.ino) {
                    unvisited.push(dentry.ino);
                }
            }
        }
        found
    }

    /// A temporary file with a lock outlives its deadline until it is unlocked.
    pub(super) fn waits_for_unlock(&self, ino: Ino) -> bool {
        self.has_folder_deadline(ino)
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

    /// Some names of a file may not be below the moved directory. The next incremental backup must save it there too.
    fn mark_other_names_moved(&mut self, entry: &Entry, ino: Ino) {
        if self.inodes.get(&ino).is_some_and(Inode::has_several_names) {
            for parent in self.derived.parents(ino).collect_vec() {
                self.mark_moved(entry, parent);
            }
        }
    }

    /// Without this [mark](Inode::moved), an incremental backup would miss the changed folder deadlines below.
    fn mark_moved(&mut self, entry: &Entry, directory: Ino) {
        self.update_inode(directory, |inode| inode.mark_moved(entry.index));
    }
}
