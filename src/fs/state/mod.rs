//! The whole file system at one log index: the data, and its invariants.
//!
//! The state is a set of ordered maps. For example, the file `/a` with one write is an item in `inodes`, an item in
//! `dentries` with the key (root, `a`), and an item in `extents` with the key (its inode, offset 0). The extent does
//! not contain the data. It points into the log, to the *body* of the entry that has written the data.
//!
//! All maps are persistent data structures, so a clone of the state is cheap: it copies a few references, and later
//! changes do not affect it. Each map maintains a hash of its items, from which [`State::hash`] is computed.
//!
//! Beside the maps, the state has *derived* indexes, which are computed from the maps to make lookups fast. To keep
//! these indexes correct, other files change inodes, dentries, extents and sessions only through `put_*`, `remove_*`
//! and `update_*` in [`changes`] and [`sessions`]. [`lookups`] finds inodes and names.
//!
//! Decision: the maps span the whole tree (dentries by directory and name, extents by file and offset), and an inode
//! has no maps of its own. With a million small files, a map in each inode would mean a million nearly empty B-tree
//! nodes of half a kilobyte each. Also, an export of the state is a plain iteration. Cost: a lookup compares pairs, and
//! searches a map that has the items of all files.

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
/// I5  A directory counts its entries. Their *cookies* (positions in listings) are unique and below the directory's
///     next cookie.
/// I6  Extents belong to files, are not empty, do not overlap, and end within the file. A file counts the bytes they
///     cover. The items of `corrections` belong to existing inodes.
/// I7  An inode without a name is an orphan. The sessions that may have it open *hold* it. `orphans` counts these
///     sessions; they exist, and there is at least one.
/// I8  Each item of `replies` belongs to a session that exists, or is recorded as ended in `outages`. Its sequence
///     number is not below the session's `first_outstanding`. A session counts its replies, whose number is bounded.
/// I9  `version` ≤ `change` ≤ the applied index, for each inode.
/// I10 The derived indexes equal those computed from the replicated maps (see `derived`).
/// I11 The hash that each map maintains is the sum of the hashes of its items (see `hashed_map`).
/// I12 Extended attributes belong to existing inodes, which count their bytes, and are within the limits.
/// I13 Locks are on existing inodes, belong to existing sessions, and satisfy L1 to L8 (see `locks`).
/// I14 An *ephemeral* inode is deleted when its session ends, so that session exists. The root neither expires
///     nor is ephemeral.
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
/// I23 If an inode has the deadline of a folder for temporary files, each of its names is below such a folder.
#[derive(Clone)]
pub struct State {
    /// Raised once all nodes support a newer format ([`NodeCommand::Raise`](super::NodeCommand::Raise)). Rules that
    /// came with format N apply only if `format >= N`, so that nodes with different builds get equal results.
    pub(super) format: u32,
    /// The index of the last applied entry.
    pub(super) applied: LogIndex,
    /// The cluster time of the last applied entry. Cluster time is monotonic, and only a leader advances it.
    pub(super) cluster: ClusterTime,
    /// The wall time of the last applied entry: the leader's clock, adjusted by [`State::next_wall`] so that it rises.
    pub(super) wall: Timestamp,
    /// The wall clock of the leader that proposed the last entry, unadjusted. Only queries use it; it is neither hashed
    /// nor exported.
    pub(super) clock: Timestamp,
    /// The number of the next new inode.
    pub(super) next_ino: u64,
    /// The id of the next new node.
    pub(super) next_node: u64,
    pub(super) inodes: HashedMap<Ino, Inode>,
    /// Directory entries, by directory and name.
    pub(super) dentries: HashedMap<(Ino, Name), Dentry>,
    /// Extents, by file and offset in the file.
    pub(super) extents: HashedMap<(Ino, u64), Extent>,
    /// The values of extended attributes, by inode and name.
    pub(super) xattrs: HashedMap<(Ino, Bytes), Bytes>,
    pub(super) sessions: HashedMap<SessionId, Session>,
    /// The results of requests, which are kept in case a request arrives again.
    pub(super) replies: HashedMap<(SessionId, Sequence), Outcome>,
    /// Number of sessions that may have each orphan open.
    pub(super) orphans: HashedMap<Ino, u32>,
    /// Which session *holds* which orphan: the session may have the orphan open, and so keeps it from being deleted.
    pub(super) holds: HashedMap<(SessionId, Ino), ()>,
    /// The nodes of the cluster, by id.
    pub(super) nodes: HashedMap<u64, NodeRecord>,
    pub(super) locks: Locks,
    /// The quotas, by directory. Since format 5.
    pub(super) quotas: HashedMap<Ino, Quota>,
    /// How long a session may be silent, in nanoseconds, for the sessions that have chosen a lifetime. Since format 7.
    pub(super) lifetimes: HashedMap<SessionId, u64>,
    /// Which inodes are delegated to which sessions. Such a session belongs to a mount with write-behind, which changes
    /// these inodes locally, and sends the changes later. Since format 9.
    pub(super) delegations: Delegations,
    /// The snapshots of the tree, and their schedules. Since format 10.
    pub(super) snapshots: Snapshots<State>,
    /// For each defragmented file, a number that keeps its *fingerprint* ([`State::data_fingerprint`]) as it was.
    ///
    /// The fingerprint is a hash of the file's extents plus this number. A restore compares fingerprints, to leave a
    /// live file in place if its restored copy has the same data. Defragmentation replaces the extents, so without the
    /// correction, the file would look changed. Since format 12.
    pub(super) corrections: HashedMap<Ino, u128>,
    /// The records that help mounts through outages. Since format 13.
    pub(super) outages: Outages,
    /// `None` until the cluster gets its first witness. Since format 14.
    pub(super) witnesses: Option<Arc<Witnesses>>,
    /// Whether this is the tree of a snapshot, and not the live state. Lookups in a snapshot find only
    /// [lasting](Inode::is_lasting) inodes: they skip orphans, and files that expire or are ephemeral.
    pub(super) is_snapshot: bool,
    pub(super) derived: Derived,
    /// The directory in which each orphan had its last name.
    pub(super) last_parents: LastParents,
    /// What the last applied entry has changed, for `keelfs watch`.
    pub(super) events: Events,
}

/// The log entry that is being applied: its position, its times, and who sent the request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) index: LogIndex,
    /// Cluster time, adjusted: it never falls.
    pub(super) now: ClusterTime,
    /// The format of the state.
    pub(super) format: u32,
    /// Wall time, adjusted by [`State::next_wall`].
    pub(super) wall: Timestamp,
    /// The leader's wall clock, unadjusted. Used only to convert wall times that users set to cluster time.
    pub(super) clock: Timestamp,
    pub(super) session: SessionId,
    pub(super) credentials: Credentials,
    /// Where the data of the command begins in the body. Only the changes in a write-behind entry share a body, so this
    /// is 0 for all other commands.
    pub(super) body_offset: u32,
    /// A mount with write-behind chooses the numbers of the inodes that it creates. This is the number for the inode
    /// that the command creates, if the command comes from the queue of such a mount.
    pub(super) made: Option<Ino>,
}

impl Entry {
    /// The cluster time `ns` nanoseconds after this entry.
    pub(super) fn deadline_after(&self, ns: u64) -> ClusterTime {
        ClusterTime(self.now.0.saturating_add(ns))
    }

    /// Set version, change index and times after a change of the content of a file or the entries of a directory.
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
    /// An empty file system at index 0: only the root directory, with mode 0755 and owner 0:0.
    pub fn new() -> State {
        let mut state = State::without_root();
        state.next_ino = Ino::ROOT.0.saturating_add(1);
        state.next_node = 1;
        state.put_inode(Ino::ROOT, root());
        state
    }

    /// A state without any inode, for import.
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

    /// Index of the last entry applied.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Cluster time of the last entry applied.
    pub fn cluster_time(&self) -> ClusterTime {
        self.cluster
    }

    /// Wall time of the last entry applied, adjusted so that it strictly rises unless a clock was set far back.
    pub fn wall_time(&self) -> Timestamp {
        self.wall
    }

    /// Apply an entry that has no command. Only the applied index changes, and it never falls.
    pub fn skip(&mut self, index: LogIndex) {
        self.applied = self.applied.max(index);
    }
}

/// The inode of the root in a new state.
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
        // No session has created the root, and no session has the id 0.
        creator: SessionId(0),
        xattr_bytes: 0,
        rare: Rare::default(),
    }
}
