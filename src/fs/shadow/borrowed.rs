//! What a shadow contains: the borrowed inodes, and what is known about their names.
//!
//! A name for which the shadow has no dentry may still exist in the cluster. It is free only if the directory is
//! `complete`, or the name is among the `known_names`.

use super::status::{Above, DelegationStatus, Image};
use crate::state::State;
use crate::state::records::{Extent, Session};
use crate::{ClusterTime, Command, FORMAT, Ino, LogIndex, Name, Sequence, SessionId};
use keelfs_base::limits::DELEGATED_INODES_MAX;
use std::collections::BTreeSet;
use std::ops::Range;

/// The most memory for the extents, known names and extended attributes of a shadow.
const BYTES_MAX: usize = 16 << 20;
/// What one of these items counts towards [`BYTES_MAX`], without the value of an attribute.
pub(super) const ITEM_BYTES: usize = 128;

/// A client's copy of its borrowed inodes, including the changes that the client has queued.
pub struct Shadow {
    pub(super) state: State,
    pub(super) session: SessionId,
    /// The inodes of which the shadow has all entries: those that had none when they were granted, or were created
    /// since.
    pub(super) complete: BTreeSet<Ino>,
    /// In directories that are not `complete`, the names that the mount has found free in the cluster, or has changed
    /// itself.
    known_names: BTreeSet<(Ino, Name)>,
    /// The unused inode numbers that are reserved for this mount.
    pub(super) numbers: Range<u64>,
    pub(super) above: Above,
    /// The mount has a scoped certificate.
    pub(super) is_scoped: bool,
    /// About how much memory the extended attributes take.
    pub(super) xattr_bytes: usize,
}

impl Shadow {
    pub fn new(session: SessionId) -> Shadow {
        let mut state = State { format: FORMAT, ..State::without_root() };
        // Without a session as their keeper, the state would delete orphans that a program still uses.
        state.put_session(
            session,
            Session { label: "".into(), last_seen: ClusterTime(0), first_outstanding: Sequence(0), kept: 0 },
        );
        Shadow {
            state,
            session,
            complete: BTreeSet::new(),
            known_names: BTreeSet::new(),
            numbers: 0..0,
            above: Above::Nothing,
            is_scoped: false,
            xattr_bytes: 0,
        }
    }

    /// Take over a status that the node has sent, with the inodes that were granted.
    pub fn take(&mut self, status: DelegationStatus) {
        self.state.format = status.format;
        self.state.applied = status.applied;
        self.above = status.above;
        // Queued changes may have advanced the shadow's wall time beyond that of the node.
        self.state.wall = self.state.wall.max(status.wall);
        self.is_scoped = status.is_scoped;
        // The node does not know which numbers the queued changes have used, so the shadow keeps its own range unless
        // the node has reserved a new one. Inode numbers only ascend, so a new range has a higher end.
        if status.numbers.end > self.numbers.end {
            self.numbers = status.numbers;
        }
        for image in status.images {
            self.add_image(image);
        }
    }

    /// An inode that the shadow has already stays as it is, because it may have queued changes.
    fn add_image(&mut self, Image { ino, inode, names, xattrs, data, locks }: Image) {
        if self.holds(ino) {
            return;
        }
        if inode.entries() == 0 {
            self.complete.insert(ino);
        }
        self.xattr_bytes = self.xattr_bytes.saturating_add(inode.xattr_bytes as usize);
        let state = &mut self.state;
        state.put_inode(ino, inode);
        for (parent, name, dentry) in names {
            state.put_dentry(parent, &name, dentry);
        }
        for (name, value) in xattrs {
            state.xattrs.insert((ino, name), value);
        }
        // The shadow reads no content, so its extents only tell data from holes.
        for (at, length) in data {
            state.put_extent(ino, at, Extent { length, index: LogIndex(0), offset: 0 });
        }
        if let Some(locks) = locks {
            // The import cannot fail: the locks come from a valid state, and the shadow did not have this inode.
            _ = state.locks.import(ino, locks);
        }
    }

    pub fn session(&self) -> SessionId {
        self.session
    }

    pub fn holds(&self, ino: Ino) -> bool {
        self.state.inodes.contains(&ino)
    }

    pub fn inodes(&self) -> usize {
        self.state.inodes.len()
    }

    pub fn held(&self) -> Vec<Ino> {
        self.state.inodes.iter().map(|(ino, _)| *ino).collect()
    }

    /// Whether a number for a new inode is left.
    pub fn has_numbers(&self) -> bool {
        !self.numbers.is_empty()
    }

    /// Whether the delegation has grown so large that it should be returned.
    pub fn is_full(&self) -> bool {
        // The limit includes the directories above the borrowed inodes. The shadow cannot count those, so a quarter is
        // left for them.
        let has_many_inodes = self.inodes() > DELEGATED_INODES_MAX / 4 * 3;
        let items = self.state.extents.len().saturating_add(self.known_names.len());
        let bytes = items.saturating_mul(ITEM_BYTES).saturating_add(self.xattr_bytes);
        has_many_inodes || bytes > BYTES_MAX
    }

    /// The inodes that a command reads or changes, as far as the shadow knows its names.
    pub fn uses(&self, command: &Command) -> Vec<Ino> {
        self.state.uses(command)
    }

    /// If such a command is sent without being queued, the cluster refuses it until the delegation has ended.
    pub fn is_used_by(&self, command: &Command) -> bool {
        self.state.uses(command).into_iter().any(|ino| self.holds(ino))
    }

    /// Record that this name was free at some time after its directory was granted. Only the borrower can have created
    /// it since.
    pub fn note_free(&mut self, parent: Ino, name: &Name) {
        self.mark_name_known(parent, name);
    }

    /// From now on, only the shadow's dentries say what is at this name.
    pub(super) fn mark_name_known(&mut self, parent: Ino, name: &Name) {
        if !self.complete.contains(&parent) {
            self.known_names.insert((parent, name.clone()));
        }
    }

    /// Whether the shadow knows what is at this name: which inode, or that the name is free.
    pub(super) fn knows(&self, parent: Ino, name: &Name) -> bool {
        self.complete.contains(&parent)
            || self.state.dentry(parent, name).is_some()
            || self.known_names.contains(&(parent, name.clone()))
    }
}
