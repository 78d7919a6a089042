//! Directories: creating, linking and removing names.
//!
//! A name is a dentry, which maps a directory and a name to an inode. For example, a file has the names `a` and `b`.
//! `Unlink` of `a` removes one dentry, and lowers the link count to 1. `Unlink` of `b` makes the inode an
//! [orphan](super::orphans), which is deleted with its extents when no session has it open.
//!
//! The rules are those of POSIX.1-2017 (`open`, `mkdir`, `mknod`, `symlink`, `link`, `unlink`, `rmdir`). Where POSIX
//! leaves a choice, they are those of Linux: `unlink` refuses directories, and new inodes inherit the group of a
//! directory with the setgid bit. Access is not checked here; the calling machine has done that.
//!
//! Invariants:
//!
//! * The link count of a file is the number of its names. A directory has at most one name.
//! * A removal may say which inode its client has seen at the name. The removal is refused as `Raced` if the name
//!   refers to another inode by then.
//! * Each dentry has a *cookie*, its position in listings. A name that gets another inode keeps its cookie, so a
//!   concurrent listing shows the name exactly once.
//!
//! This file links and removes names. [`create`] makes new inodes. Both change directories through [`dentries`].

mod create;
mod dentries;

pub(super) use create::{RequestedMode, inode_kind, new_inode};

use crate::state::inode::Inode;
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{EventKind, Ino, Name, Outcome, Refusal, Reply};
use keelfs_base::bugs::{self, Bug};

impl State {
    pub(crate) fn link(&mut self, entry: &Entry, ino: Ino, parent: Ino, name: &Name) -> Outcome {
        let inode = self.inode(ino)?;
        // A directory passes even without a name, so that all directories are refused with the same error,
        // `NotPermitted`.
        if !inode.is_linked() && !inode.is_directory() {
            return Err(Refusal::NoSuchName);
        }
        self.link_nameless(entry, ino, parent, name)
    }

    /// As [`State::link`], but the file may be without a name.
    pub(crate) fn link_nameless(&mut self, entry: &Entry, ino: Ino, parent: Ino, name: &Name) -> Outcome {
        let bytes = self.inode(ino)?.allocated();
        self.check_link(ino, parent, name, self.links_max())?;
        self.check_further_name(ino, parent)?;
        self.check_quotas_for_name(parent, Total::file(bytes))?;
        let linked = self.add_link(entry, ino, parent, name);
        if self.rules().expires_names() {
            self.place(entry, ino, parent);
        }
        linked
    }

    /// Check that an inode can get this name, apart from quotas.
    pub(crate) fn check_link(&self, ino: Ino, parent: Ino, name: &Name, links_max: u32) -> Result<(), Refusal> {
        let inode = self.inode(ino)?;
        if inode.is_directory() {
            return Err(Refusal::NotPermitted);
        }
        if inode.nlink >= links_max {
            return Err(Refusal::TooManyLinks);
        }
        self.linked_directory(parent)?;
        if self.dentry(parent, name).is_some() { Err(Refusal::NameTaken) } else { Ok(()) }
    }

    /// The caller has made all checks.
    pub(crate) fn add_link(&mut self, entry: &Entry, ino: Ino, parent: Ino, name: &Name) -> Outcome {
        self.remove_keepers(ino);
        // The next two calls must see whether the file had a name so far, so they come before `add_name`.
        if !self.rules().expires_names() {
            self.settle_link_before_format_19(entry, ino, parent);
        }
        self.begin_draft(entry, ino, name);

        self.add_name(entry, parent, name, ino);
        self.update_metadata(entry, ino, |inode| inode.nlink = inode.nlink.saturating_add(1));
        self.record_event_at(EventKind::Create, parent, name, ino);
        self.attributes_reply(ino)
    }

    pub(crate) fn unlink(&mut self, entry: &Entry, parent: Ino, name: &Name, expected: Option<Ino>) -> Outcome {
        let (ino, inode) = self.lookup_expected(parent, name, expected)?;
        if inode.is_directory() {
            return Err(Refusal::IsDirectory);
        }
        self.record_removal(parent, name, ino);
        self.remove_name(entry, parent, name);
        self.drop_link(entry, parent, ino);
        Ok(Reply::Done)
    }

    pub(crate) fn remove_directory(
        &mut self,
        entry: &Entry,
        parent: Ino,
        name: &Name,
        expected: Option<Ino>,
    ) -> Outcome {
        let (ino, inode) = self.lookup_expected(parent, name, expected)?;
        if !inode.is_directory() {
            return Err(Refusal::NotDirectory);
        }
        if inode.entries() > 0 {
            return Err(Refusal::NotEmpty);
        }
        self.record_removal(parent, name, ino);
        self.remove_name(entry, parent, name);
        self.drop_link(entry, parent, ino);
        Ok(Reply::Done)
    }

    /// The inode at a name. Fails with `Raced` if the client has expected another inode there.
    pub(crate) fn lookup_expected(
        &self,
        parent: Ino,
        name: &Name,
        expected: Option<Ino>,
    ) -> Result<(Ino, &Inode), Refusal> {
        self.directory(parent)?;
        let ino = self.dentry(parent, name).ok_or(Refusal::NoSuchName)?.ino;
        let is_other_inode = expected.is_some_and(|seen| seen != ino);
        // A deliberate bug, which the simulation must find: a name is removed although it refers to another inode.
        if is_other_inode && !bugs::is_enabled(Bug::UnlinkWithoutCheck) {
            return Err(Refusal::Raced);
        }
        Ok((ino, self.inode(ino)?))
    }

    /// Update an inode after one of its names was removed from `parent`.
    pub(crate) fn drop_link(&mut self, entry: &Entry, parent: Ino, ino: Ino) {
        self.update_metadata(entry, ino, |inode| {
            inode.nlink = if inode.is_directory() { 0 } else { inode.nlink.saturating_sub(1) };
        });
        // Before format 19, all names of a temporary file were in its folder.
        let may_have_left_folders = self.rules().expires_names() || self.linked_inode(ino).is_err();
        if may_have_left_folders && !self.keeps_deadline_for_other_name(ino) {
            self.end_folder_deadline(ino);
        }
        self.orphan_if_unlinked(parent, ino);
    }

    pub(crate) fn remove_all_names(&mut self, entry: &Entry, ino: Ino) {
        let links: Vec<_> = self.links_of(ino).collect();
        self.remove_names(entry, ino, &links);
    }

    pub(crate) fn remove_names(&mut self, entry: &Entry, ino: Ino, links: &[(Ino, Name)]) {
        self.record_removals(links, ino);

        // To save one walk to the root for each name, all names leave the totals at once, and those that stay return.
        let weight = self.weight(ino);
        if self.has_quotas() {
            self.derived.recount_names(&self.derived.directories_above(ino), weight, Total::ZERO);
        }
        self.without_totals(|state| {
            for (parent, name) in links {
                state.remove_name(entry, *parent, name);
            }
        });
        if self.has_quotas() {
            self.derived.recount_names(&self.derived.directories_above(ino), Total::ZERO, weight);
        }
        for (parent, _) in links {
            self.drop_link(entry, *parent, ino);
        }
    }
}
