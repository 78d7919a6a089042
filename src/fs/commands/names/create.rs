//! Creating an inode: a file, a directory, a symlink or a special file.
//!
//! Creation has three layers, because some commands have made their own checks, or add the name in another way:
//! [`State::make`], [`State::create`] and [`State::create_inode`].

use crate::state::expiry_setting::ExpirySetting;
use crate::state::inode::{Inode, InodeKind, MODE_BITS, RareFields, SETGID};
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{ClusterTime, EventKind, Ino, Name, NewNode, Outcome, Refusal};
use bytes::Bytes;
use keelfs_base::limits::SYMLINK_BYTES_MAX;

const SYMLINK_MODE: u32 = 0o777;

#[derive(Clone, Copy)]
pub(crate) struct RequestedMode {
    pub mode: u32,
    /// Applies only if the directory has no default access control list.
    pub umask: u32,
}

impl RequestedMode {
    pub(crate) const NO_PERMISSIONS: RequestedMode = RequestedMode { mode: 0, umask: 0 };
}

impl State {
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
    pub(crate) fn create(
        &mut self,
        entry: &Entry,
        parent: Ino,
        directory: &Inode,
        name: &Name,
        kind: InodeKind,
        requested: RequestedMode,
    ) -> Ino {
        let ino = self.create_inode(entry, parent, directory, kind, requested);
        self.add_name(entry, parent, name, ino);
        self.place(entry, ino, parent);
        self.record_event_at(EventKind::Create, parent, name, ino);
        ino
    }

    /// The link count of the new inode already includes a name, which the caller must add.
    pub(crate) fn create_inode(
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

    /// Store a new inode under the next free number, or under `entry.made` if that is set.
    pub(crate) fn allocate_inode(&mut self, entry: &Entry, inode: Inode) -> Ino {
        let ino = entry.made.unwrap_or(Ino(self.next_ino));
        // A reserved number may be far below `next_ino`, which must never fall.
        self.next_ino = self.next_ino.max(ino.0.saturating_add(1));
        self.put_inode(ino, inode);
        ino
    }

    /// For `O_TMPFILE`. The session of this entry is the only keeper of the file.
    pub(crate) fn make_nameless(&mut self, entry: &Entry, parent: Ino, requested: RequestedMode) -> Outcome {
        let directory = self.linked_directory(parent)?.clone();
        let ino = self.create_inode(entry, parent, &directory, InodeKind::EMPTY_FILE, requested);
        self.update_inode(ino, |inode| inode.nlink = 0);
        self.hold_new_orphan(entry.session, ino);
        self.attributes_reply(ino)
    }
}

/// The link count of the new inode includes one name, which the caller adds.
pub(crate) fn new_inode(entry: &Entry, directory: &Inode, kind: InodeKind, mode: u32) -> Inode {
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

/// The deadline from a `default-ttl` such as `1h own`. The other forms apply at any depth, so [`State::place`]
/// applies them afterwards.
fn inherited_deadline(entry: &Entry, directory: &Inode) -> ExpirySetting<ClusterTime> {
    match directory.default_ttl_ns() {
        ExpirySetting::Plain(ns) => ExpirySetting::Plain(entry.deadline_after(ns)),
        ExpirySetting::Unset | ExpirySetting::Inside(_) | ExpirySetting::Unchanged(_) => ExpirySetting::Unset,
    }
}

pub(crate) fn inode_kind(node: &NewNode) -> Result<InodeKind, Refusal> {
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
