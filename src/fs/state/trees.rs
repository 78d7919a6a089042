//! The trees of a state: the live tree, and the tree of each snapshot.
//!
//! The tree of a snapshot is itself a [`State`], with only the maps that describe files. So the code that answers a
//! query about the live tree answers it in a snapshot too.

use super::State;
use super::derived::Derived;
use super::hash::hash_of;
use super::snapshots::{self, SnapshotRecord};
use crate::{Ino, LogIndex, Refusal};

pub(crate) type Snapshot = snapshots::Snapshot<State>;

impl State {
    /// The hash of all the maps that the tree of a snapshot has. A snapshot records it, so that the tree can be
    /// verified later.
    pub(crate) fn tree_hash(&self) -> u128 {
        let State { inodes, dentries, extents, xattrs, quotas, .. } = self;
        let digests = [inodes.digest(), dentries.digest(), extents.digest(), xattrs.digest(), quotas.digest()];
        self.with_corrections(hash_of(&digests))
    }

    /// The hash of what users can see of a tree. A schedule takes no snapshot while this hash stays the same.
    ///
    /// Extents are left out, because defragmentation changes them without any visible effect. A change of a file's
    /// content still changes the hash, because it also changes the inode.
    pub(crate) fn visible_hash(&self) -> u128 {
        hash_of(&[self.inodes.digest(), self.dentries.digest(), self.xattrs.digest(), self.quotas.digest()])
    }

    /// A clone of this tree for the snapshot with this record.
    pub(crate) fn frozen(&self, record: &SnapshotRecord) -> State {
        let State { format, next_ino, inodes, dentries, extents, xattrs, quotas, corrections, derived, .. } =
            self.clone();
        let Derived { cookies, links, bodies, allocated, .. } = derived;

        let mut tree = State {
            is_snapshot: true,
            format,
            applied: record.index,
            cluster: record.cluster,
            clock: record.clock,
            next_ino,
            inodes,
            dentries,
            extents,
            xattrs,
            quotas,
            corrections,
            derived: Derived { cookies, links, bodies, allocated, ..Derived::default() },
            ..State::without_root()
        };
        // `queries/snapshot_sizes.rs` needs this count.
        tree.snapshots.counters.shared_extents = record.shared_extents;
        tree.snapshots.expiring_shown_since = self.snapshots.expiring_shown_since;
        tree
    }

    /// The tree that an inode is in.
    pub(crate) fn tree_of(&self, ino: Ino) -> Result<&State, Refusal> {
        let Some(number) = ino.snapshot() else { return Ok(self) };
        let found = self.snapshots.all().iter().find(|snapshot| snapshot.record.number == number);
        found.map(|snapshot| &*snapshot.tree).ok_or(Refusal::NoSuchInode)
    }

    /// The live tree, and then those of the snapshots from the newest to the oldest.
    pub(crate) fn trees(&self) -> impl Iterator<Item = &State> {
        [self].into_iter().chain(self.snapshots.all().iter().rev().map(|snapshot| &*snapshot.tree))
    }

    /// Whether a snapshot uses the body of this entry.
    pub(crate) fn is_in_snapshot(&self, index: LogIndex) -> bool {
        let newest_first = self.snapshots.all().iter().rev().map(|snapshot| &snapshot.tree);
        // Only a snapshot that was taken after the entry can use its body.
        let mut taken_later = newest_first.take_while(|tree| tree.applied > index);
        taken_later.any(|tree| tree.derived.bodies.contains_key(&index))
    }

    /// Each snapshot with the next newer tree, from the newest to the oldest.
    pub(crate) fn with_newer_trees(&self) -> impl Iterator<Item = (&Snapshot, &State)> {
        self.snapshots.all().iter().rev().zip(self.trees())
    }
}
