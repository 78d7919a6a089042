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

use crate::state::expiry_setting::ExpirySetting;
use crate::state::inode::{Inode, InodeKind, MODE_BITS, RareFields, SETGID};
use crate::state::records::Dentry;
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{ClusterTime, EventKind, Ino, Name, NewNode, Outcome, Refusal, Reply};
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::{PATH_BYTES_MAX, SYMLINK_BYTES_MAX};

/// Permission bits of every symlink.
const SYMLINK_MODE: u32 = 0o777;

/// The permissions that a command requests for a new inode.
#[derive(Clone, Copy)]
pub(crate) struct RequestedMode {
    pub mode: u32,
    /// Applies only if the directory has no default access control list.
    pub umask: u32,
}

impl RequestedMode {
    pub(super) const NO_PERMISSIONS: RequestedMode = RequestedMode { mode: 0, umask: 0 };
}

impl State {
    /// Create a file, a directory, a symlink or a special file at a free name.
    pub(crate) fn make(
        &mut self,
        entry: &Entry,
        parent: Ino,
        name: &Name,
        node: &NewNode,
        requested: RequestedMode,
    ) -> Outcome {
        let directory = self.linked_directory(parent)?.clone();
        let kind = inode_kind(node)?;
        if self.dentry(parent, name).is_some() {
            return Err(Refusal::NameTaken);
        }
        self.check_quotas_for_name(parent, Total::file(0))?;

        let ino = self.create(entry, parent, &directory, name, kind, requested);
        self.attributes_reply(ino)
    }

    /// Create an inode under a free name in `parent`, whose inode is `directory`. The caller has made all checks.
    pub(super) fn create(
        &mut self,
        entry: &Entry,
        parent: Ino,
        directory: &Inode,
        name: &Name,
        kind: InodeKind,
        requested: RequestedMode,
    ) -> Ino {
        let ino = self.create_before_naming(entry, parent, directory, kind, requested);
        self.inherit_folder_deadline(entry, parent, ino);
        self.add_name(entry, parent, name, ino);
        self.record_event_at(EventKind::Create, parent, name, ino);
        ino
    }

    /// Create an inode that inherits from `parent`, whose inode is `directory`. The link count of the new inode already
    /// includes a name, which the caller must add.
    pub(super) fn create_before_naming(
        &mut self,
        entry: &Entry,
        parent: Ino,
        directory: &Inode,
        kind: InodeKind,
        requested: RequestedMode,
    ) -> Ino {
        let inherited = self.inherit(parent, &kind, requested.mode, requested.umask);
        let ino = self.allocate_inode(entry, new_inode(entry, directory, kind, inherited.mode));
        self.put_inherited_acls(ino, &inherited);
        ino
    }

    /// Store a new inode under the next free number. A mount with write-behind has chosen the number already, from a
    /// range that was reserved for the mount; then the number is `entry.made`.
    pub(super) fn allocate_inode(&mut self, entry: &Entry, inode: Inode) -> Ino {
        let ino = entry.made.unwrap_or(Ino(self.next_ino));
        // A reserved number may be far below `next_ino`, which must never fall.
        self.next_ino = self.next_ino.max(ino.0.saturating_add(1));
        self.put_inode(ino, inode);
        ino
    }

    /// Create a file without a name, for `O_TMPFILE`. It is an orphan that only the session of this entry may have
    /// open.
    pub(super) fn make_nameless(&mut self, entry: &Entry, parent: Ino, requested: RequestedMode) -> Outcome {
        let directory = self.linked_directory(parent)?.clone();
        let ino = self.create_before_naming(entry, parent, &directory, InodeKind::EMPTY_FILE, requested);
        self.update_inode(ino, |inode| inode.nlink = 0);
        self.hold_new_orphan(entry.session, ino);
        self.attributes_reply(ino)
    }

    /// Give a further name to a file that still has a name.
    pub(crate) fn link(&mut self, entry: &Entry, ino: Ino, parent: Ino, name: &Name) -> Outcome {
        let inode = self.inode(ino)?;
        // A directory passes this check even if it has no name, so that `check_link` refuses all directories with the
        // same error, `NotPermitted`.
        if !inode.is_linked() && !inode.is_directory() {
            return Err(Refusal::NoSuchName);
        }
        self.link_nameless(entry, ino, parent, name)
    }

    /// As [`State::link`], but the file may be without a name.
    pub(super) fn link_nameless(&mut self, entry: &Entry, ino: Ino, parent: Ino, name: &Name) -> Outcome {
        let bytes = self.inode(ino)?.allocated();
        self.check_link(ino, parent, name, self.links_max())?;
        self.check_quotas_for_name(parent, Total::file(bytes))?;
        self.add_link(entry, ino, parent, name)
    }

    /// Check that an inode can get this name, apart from quotas.
    pub(super) fn check_link(&self, ino: Ino, parent: Ino, name: &Name, links_max: u32) -> Result<(), Refusal> {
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

    /// Give a file this name, after the caller has checked it.
    pub(crate) fn add_link(&mut self, entry: &Entry, ino: Ino, parent: Ino, name: &Name) -> Outcome {
        // If the file is an orphan, it stops being one.
        self.remove_holders(ino);
        // The next two calls come before the name is added, because each must see whether the file had a name so far.
        // The file may enter or leave a folder for temporary files.
        self.update_deadline_before_link(entry, ino, parent);
        // The new file of `keelfs update --rename` becomes ephemeral with its first name.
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

    pub(super) fn remove_directory(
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
    pub(super) fn lookup_expected(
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

    // --- changes that cannot fail

    /// Add a free name for an existing inode. The caller updates that inode.
    pub(super) fn add_name(&mut self, entry: &Entry, parent: Ino, name: &Name, ino: Ino) {
        let links = self.dotdot_links(ino);
        let mut cookie = 0;
        self.update_inode(parent, |inode| {
            inode.nlink = inode.nlink.saturating_add(links);
            if let InodeKind::Directory { entries, cookie_next, .. } = &mut inode.kind {
                cookie = *cookie_next;
                *cookie_next = cookie_next.saturating_add(1);
                *entries = entries.saturating_add(1);
            }
            entry.mark_content(inode);
        });
        self.put_dentry(parent, name, Dentry { ino, cookie });
    }

    /// Remove a name. The caller updates the inode that had the name.
    pub(super) fn remove_name(&mut self, entry: &Entry, parent: Ino, name: &Name) {
        let Some(dentry) = self.dentry(parent, name) else { return };
        let links = self.dotdot_links(dentry.ino);
        self.remove_dentry(parent, name);
        self.update_inode(parent, |inode| {
            inode.nlink = inode.nlink.saturating_sub(links);
            if let InodeKind::Directory { entries, .. } = &mut inode.kind {
                *entries = entries.saturating_sub(1);
            }
            entry.mark_content(inode);
        });
    }

    /// Make an existing name refer to another inode.
    pub(super) fn replace_dentry(&mut self, entry: &Entry, parent: Ino, name: &Name, ino: Ino) {
        let Some(old) = self.dentry(parent, name) else { return };
        let removed = self.dotdot_links(old.ino);
        let added = self.dotdot_links(ino);
        self.put_dentry(parent, name, Dentry { ino, cookie: old.cookie });
        self.update_inode(parent, |inode| {
            inode.nlink = inode.nlink.saturating_sub(removed).saturating_add(added);
            entry.mark_content(inode);
        });
    }

    /// Update an inode after one of its names was removed from `parent`. A directory has only one name.
    pub(super) fn drop_link(&mut self, entry: &Entry, parent: Ino, ino: Ino) {
        self.update_metadata(entry, ino, |inode| {
            inode.nlink = if inode.is_directory() { 0 } else { inode.nlink.saturating_sub(1) };
        });
        // A deadline from a folder for temporary files ends with the last name. Only `expire` puts that deadline back
        // afterwards, so that `check_lockable` can tell an expired file from one that a program has removed.
        if self.linked_inode(ino).is_err() {
            self.end_folder_deadline(ino);
        }
        self.orphan_if_unlinked(parent, ino);
    }

    /// Remove all names of an inode.
    pub(super) fn remove_all_names(&mut self, entry: &Entry, ino: Ino) {
        let links: Vec<_> = self.links_of(ino).collect();
        self.record_removals(&links, ino);

        // For quotas, each directory has a total of what is below it. `remove_name` would update these totals by a walk
        // to the root for each name. So all names are subtracted at once here, and then removed without that walk.
        if self.has_quotas() {
            self.derived.recount_names(&self.derived.directories_above(ino), self.weight(ino), Total::ZERO);
        }
        self.without_totals(|state| {
            for (parent, name) in &links {
                state.remove_name(entry, *parent, name);
            }
        });
        for (parent, _) in &links {
            self.drop_link(entry, *parent, ino);
        }
    }

    /// All names of an inode, with their directories, in the order of the directories' numbers.
    pub(crate) fn links_of(&self, ino: Ino) -> impl Iterator<Item = (Ino, Name)> + '_ {
        // One index gives the directory and the cookie of each name, and another one the name for these two.
        self.derived.all_links(ino).filter_map(|(parent, cookie)| {
            let name = self.derived.cookies.get(&(parent, cookie))?;
            Some((parent, name.clone()))
        })
    }

    /// One path of an inode, with a slash before each name. `None` if the inode has no name, or the path is too long.
    pub(crate) fn path_to(&self, mut ino: Ino) -> Option<Vec<u8>> {
        let mut names = Vec::new();
        let mut bytes_left = PATH_BYTES_MAX;
        while ino != Ino::ROOT {
            let (parent, name) = self.links_of(ino).next()?;
            bytes_left = bytes_left.checked_sub(name.as_bytes().len().saturating_add(1))?;
            names.push(name);
            ino = parent;
        }
        Some(names.iter().rev().flat_map(|name| b"/".iter().chain(name.as_bytes())).copied().collect())
    }

    /// The parent of a directory. The root is its own parent. `None` for a directory without a name.
    pub(crate) fn parent_of(&self, ino: Ino) -> Option<Ino> {
        if ino == Ino::ROOT { Some(ino) } else { self.derived.parent(ino) }
    }

    /// How much a child adds to the link count of its directory: the `..` of a subdirectory is a link to its parent.
    fn dotdot_links(&self, child: Ino) -> u32 {
        u32::from(self.is_directory(child))
    }
}

/// A new inode that inherits from a directory. Its link count includes one name, which the caller adds. A new directory
/// has a second link, its own `.`.
pub(super) fn new_inode(entry: &Entry, directory: &Inode, kind: InodeKind, mode: u32) -> Inode {
    let inherits_group = directory.mode & SETGID != 0;
    let is_directory = matches!(kind, InodeKind::Directory { .. });
    let mode = match kind {
        InodeKind::Symlink { .. } => SYMLINK_MODE,
        InodeKind::Directory { .. } if inherits_group => (mode & MODE_BITS) | SETGID,
        _ => mode & MODE_BITS,
    };
    Inode {
        kind,
        mode,
        nlink: if is_directory { 2 } else { 1 },
        uid: entry.credentials.uid,
        gid: if inherits_group { directory.gid } else { entry.credentials.gid },
        atime: entry.wall,
        mtime: entry.wall,
        ctime: entry.wall,
        btime: entry.wall,
        version: entry.index,
        change: entry.index,
        creator: entry.session,
        xattr_bytes: 0,
        rare: RareFields { deadline: inherited_deadline(entry, directory), ..RareFields::default() }.into(),
    }
}

/// The deadline that a new inode gets from a plain `default-ttl` of its directory, such as `1h`. The other forms make
/// the directory a folder for temporary files, and [`State::inherit_folder_deadline`] handles those.
fn inherited_deadline(entry: &Entry, directory: &Inode) -> ExpirySetting<ClusterTime> {
    match directory.default_ttl_ns() {
        ExpirySetting::Plain(ns) => ExpirySetting::Plain(entry.deadline_after(ns)),
        ExpirySetting::Unset | ExpirySetting::Inside(_) | ExpirySetting::Unchanged(_) => ExpirySetting::Unset,
    }
}

pub(super) fn inode_kind(node: &NewNode) -> Result<InodeKind, Refusal> {
    Ok(match node {
        NewNode::File => InodeKind::EMPTY_FILE,
        NewNode::Directory => InodeKind::EMPTY_DIRECTORY,
        NewNode::Symlink { target } => InodeKind::Symlink { target: checked_target(target)? },
        NewNode::Fifo => InodeKind::Fifo,
        NewNode::Socket => InodeKind::Socket,
        NewNode::CharDevice { rdev } => InodeKind::CharDevice { rdev: *rdev },
        NewNode::BlockDevice { rdev } => InodeKind::BlockDevice { rdev: *rdev },
    })
}

fn checked_target(target: &Bytes) -> Result<Bytes, Refusal> {
    let valid = !target.is_empty() && target.len() <= SYMLINK_BYTES_MAX && !target.contains(&0);
    // The target is copied, because it may be a slice of a much larger buffer, which would otherwise stay in memory.
    if valid { Ok(Bytes::copy_from_slice(target)) } else { Err(Refusal::Invalid) }
}
