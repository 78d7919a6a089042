//! The whole file system at one log index: the data, and its invariants.
//!
//! The state is a set of ordered maps. For example, the file `/a` with one write is an item in `inodes`, an item in
//! `dentries` with the key (root, `a`), and an item in `extents` with the key (its inode, offset 0). All maps are
//! persistent, so a clone of the state is cheap, and later changes do not affect it.
//!
//! To keep the [`derived`] indexes correct, other files change inodes, dentries, extents and sessions only through
//! `put_*`, `remove_*` and `update_*` in [`changes`] and [`sessions`].
//!
//! Decision: the maps span the whole tree, and an inode has no maps of its own. With a million small files, a map in
//! each inode would mean a million nearly empty B-tree nodes of half a kilobyte each. Also, an export of the state is a
//! plain iteration. Cost: a lookup compares pairs, and searches a map that has the items of all files.

mod bodies;
mod changes;
pub mod delegations;
pub mod derived;
pub mod events;
pub mod expiry_setting;
pub mod export;
pub mod hash;
pub mod hashed_map;
pub mod inode;
pub mod last_parents;
pub mod locks;
mod lookups;
pub mod older;
pub mod outages;
pub mod packed_map;
pub mod records;
pub mod rules;
mod sessions;
pub mod snapshots;
mod state_hash;
mod times;
pub mod totals;
pub mod touched;
pub mod trees;
pub mod witnesses;

use crate::{
    ClusterTime, Credentials, FORMAT_MIN, Ino, LogIndex, Name, Outcome, Quota, Sequence, SessionId, Timestamp,
};
use bytes::Bytes;
use delegations::Delegations;
use derived::Derived;
use events::Events;
use hashed_map::HashedMap;
use inode::{Inode, InodeKind, Rare};
use last_parents::LastParents;
use locks::Locks;
use outages::Outages;
use records::{Dentry, Extent, NodeRecord, Session};
use snapshots::Snapshots;
use std::sync::Arc;
use witnesses::Witnesses;

/// The whole file system at one log index. Cloning copies a few references (persistent maps).
///
/// The state has these invariants, which [`State::check`] verifies and other comments cite by number:
///
/// I1  Every dentry is in an existing directory and refers to an existing inode.
/// I2  The `nlink` of a file is the number of its dentries. A directory with a name has exactly one dentry (the root
///     none), and its `nlink` is two plus the number of its subdirectories. A directory without a name has `nlink` 0
///     and no dentry.
/// I3  The root can be reached from every directory that has a name, by following parents.
/// I4  Every inode number is below `next_ino`, which only rises. The root exists.
/// I5  A directory counts its entries. Their cookies are unique and below the directory's next cookie.
/// I6  Extents belong to files, are not empty, do not overlap, and end within the file. A file counts the bytes they
///     cover. The items of `corrections` belong to existing inodes.
/// I7  An inode without a name is an orphan. `orphans` counts its keepers; they exist, and there is at least one.
/// I8  Each item of `replies` belongs to a session that exists, or is recorded as ended in `outages`. Its sequence
///     number is not below the session's `first_outstanding`. A session counts its replies, whose number is bounded.
/// I9  `version` ≤ `change` ≤ the applied index, for each inode.
/// I10 The derived indexes equal those computed from the replicated maps (see `derived`).
/// I11 The hash that each map maintains is the sum of the hashes of its items (see `hashed_map`).
/// I12 Extended attributes belong to existing inodes, which count their bytes, and are within the limits.
/// I13 Locks are on existing inodes, belong to existing sessions, and satisfy L1 to L8 (see `locks`).
/// I14 The session of an ephemeral inode exists. The root neither expires nor is ephemeral.
/// I15 Rules for exported states (see `export`).
/// I16 A stored access control list is valid and in canonical form. An access list is not equivalent to a mode, and
///     agrees with the mode of its inode. A default list belongs to a directory.
/// I17 Every allocated node id is below `next_node`, which only rises.
/// I18 No two regular files have the same version.
/// I19 Quotas belong to existing directories, and limit something.
/// I20 Chosen `lifetimes`, registered mounts, courtesies and fenced programs (see `outages`) belong to existing
///     sessions.
/// I21 Each write-behind queue belongs to an existing session, each delegation to a queue, and each share to a
///     delegation, which counts its shares (see `delegations`). At most one session has borrowed an inode.
/// I22 Snapshots have different names and numbers. The tree of each has the hash that it had when it was taken, and
///     satisfies I1 to I6, I12 and I16.
/// I23 If an inode has the deadline of a folder for temporary files, and has names, one of them is below such a folder.
#[derive(Clone)]
pub struct State {
    /// Raised once all nodes support a newer format ([`NodeCommand::Raise`](super::NodeCommand::Raise)).
    pub(super) format: u32,
    /// The index of the last applied entry.
    pub(super) applied: LogIndex,
    /// The cluster time of the last applied entry.
    pub(super) cluster: ClusterTime,
    /// The wall time of the last applied entry, adjusted by [`State::next_wall`].
    pub(super) wall: Timestamp,
    /// The wall clock of the leader that proposed the last entry, unadjusted. Only queries use it; it is neither hashed
    /// nor exported.
    pub(super) clock: Timestamp,
    pub(super) next_ino: u64,
    pub(super) next_node: u64,
    pub(super) inodes: HashedMap<Ino, Inode>,
    /// By directory and name.
    pub(super) dentries: HashedMap<(Ino, Name), Dentry>,
    /// By file and offset in the file.
    pub(super) extents: HashedMap<(Ino, u64), Extent>,
    pub(super) xattrs: HashedMap<(Ino, Bytes), Bytes>,
    pub(super) sessions: HashedMap<SessionId, Session>,
    /// The results of requests, which are kept in case a request arrives again.
    pub(super) replies: HashedMap<(SessionId, Sequence), Outcome>,
    /// The number of keepers of each orphan.
    pub(super) orphans: HashedMap<Ino, u32>,
    /// Which session is a keeper of which orphan.
    pub(super) holds: HashedMap<(SessionId, Ino), ()>,
    pub(super) nodes: HashedMap<u64, NodeRecord>,
    pub(super) locks: Locks,
    /// Since format 5.
    pub(super) quotas: HashedMap<Ino, Quota>,
    /// How long a session may be silent, in nanoseconds, if it has chosen that. Since format 7.
    pub(super) lifetimes: HashedMap<SessionId, u64>,
    /// Since format 9.
    pub(super) delegations: Delegations,
    /// Since format 10.
    pub(super) snapshots: Snapshots<State>,
    /// For each rewritten file, the number that keeps its [fingerprint](State::data_fingerprint) as it was. Since
    /// format 12.
    pub(super) corrections: HashedMap<Ino, u128>,
    /// Since format 13.
    pub(super) outages: Outages,
    /// `None` until the cluster gets its first witness. Since format 14.
    pub(super) witnesses: Option<Arc<Witnesses>>,
    /// Whether this is the tree of a snapshot, which [hides](State::shows) some of its inodes.
    pub(super) is_snapshot: bool,
    pub(super) derived: Derived,
    pub(super) last_parents: LastParents,
    pub(super) events: Events,
}

/// The log entry that is being applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) index: LogIndex,
    /// Adjusted: it never falls.
    pub(super) now: ClusterTime,
    pub(super) format: u32,
    /// Adjusted by [`State::next_wall`].
    pub(super) wall: Timestamp,
    /// The leader's wall clock, unadjusted. Used only to convert wall times that users set to cluster time.
    pub(super) clock: Timestamp,
    pub(super) session: SessionId,
    pub(super) credentials: Credentials,
    /// Where the data of the command begins in the body. This is 0 except for queued changes, which share a body.
    pub(super) body_offset: u32,
    /// The number that a borrower has chosen for the inode that its queued change creates.
    pub(super) made: Option<Ino>,
}

impl Entry {
    pub(super) fn deadline_after(&self, ns: u64) -> ClusterTime {
        ClusterTime(self.now.0.saturating_add(ns))
    }

    /// Record a change of the content of a file, or of the entries of a directory.
    pub(super) fn mark_content(&self, inode: &mut Inode) {
        inode.version = self.index;
        inode.change = self.index;
        inode.mtime = self.wall;
        inode.ctime = self.next_ctime(inode.ctime);
    }
}

impl Default for State {
    fn default() -> State {
        State::new()
    }
}

impl State {
    /// An empty file system at index 0.
    pub fn new() -> State {
        let mut state = State::without_root();
        state.next_ino = Ino::ROOT.0.saturating_add(1);
        state.next_node = 1;
        state.put_inode(Ino::ROOT, root());
        state
    }

    /// For import.
    pub(super) fn without_root() -> State {
        State {
            format: FORMAT_MIN,
            applied: LogIndex(0),
            cluster: ClusterTime(0),
            wall: Timestamp::default(),
            clock: Timestamp::default(),
            next_ino: 0,
            next_node: 0,
            inodes: HashedMap::default(),
            dentries: HashedMap::default(),
            extents: HashedMap::default(),
            xattrs: HashedMap::default(),
            sessions: HashedMap::default(),
            replies: HashedMap::default(),
            orphans: HashedMap::default(),
            holds: HashedMap::default(),
            nodes: HashedMap::default(),
            locks: Locks::default(),
            quotas: HashedMap::default(),
            lifetimes: HashedMap::default(),
            delegations: Delegations::default(),
            snapshots: Snapshots::default(),
            corrections: HashedMap::default(),
            outages: Outages::default(),
            witnesses: None,
            is_snapshot: false,
            events: Events::default(),
            derived: Derived::default(),
            last_parents: LastParents::default(),
        }
    }

    /// The format whose rules apply. If it is above [`FORMAT`](super::FORMAT), this build must not apply further
    /// entries.
    pub fn format(&self) -> u32 {
        self.format
    }

    pub(crate) fn rules(&self) -> rules::Rules {
        rules::Rules(self.format)
    }

    /// Whether no file was ever created, and no client is connected.
    pub fn is_unused(&self) -> bool {
        !self.has_had_files() && self.sessions.len() == 0
    }

    pub fn has_had_files(&self) -> bool {
        self.next_ino != Ino::ROOT.0.saturating_add(1)
    }

    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    pub fn cluster_time(&self) -> ClusterTime {
        self.cluster
    }

    /// The wall time of the last applied entry. It strictly rises unless a clock was set far back.
    pub fn wall_time(&self) -> Timestamp {
        self.wall
    }

    /// Apply an entry that has no command.
    pub fn skip(&mut self, index: LogIndex) {
        self.applied = self.applied.max(index);
    }
}

pub(super) fn root() -> Inode {
    Inode {
        kind: InodeKind::EMPTY_DIRECTORY,
        mode: 0o755,
        nlink: 2,
        uid: 0,
        gid: 0,
        atime: Timestamp::default(),
        mtime: Timestamp::default(),
        ctime: Timestamp::default(),
        btime: Timestamp::default(),
        version: LogIndex(0),
        change: LogIndex(0),
        // No session has the id 0.
        creator: SessionId(0),
        xattr_bytes: 0,
        rare: Rare::default(),
    }
}
