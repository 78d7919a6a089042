//! The whole file system at one log index: the data, its invariants, and the functions that change a single item.
//!
//! The state is a set of ordered maps. For example, the file `/a` with one write is an item in `inodes`, an item in
//! `dentries` with the key (root, `a`), and an item in `extents` with the key (its inode, offset 0).
//!
//! All maps are persistent, so a clone of the state is cheap: it copies a few references, and later changes do not
//! affect it. Each map maintains a hash of its items, from which [`State::hash`] is computed.
//!
//! Beside the maps, the state has *derived* indexes, which are computed from the maps to make lookups fast. To keep
//! these indexes correct, other files change inodes, dentries, extents and sessions only through `put_*`, `remove_*`
//! and `update_*` below.
//!
//! Decision: the maps span the whole tree (dentries by directory and name, extents by file and offset), and an inode
//! has no maps of its own. With a million small files, a map in each inode would mean a million nearly empty B-tree
//! nodes of half a kilobyte each. Also, an export of the state is a plain iteration. Cost: a lookup compares pairs, and
//! searches a map that has the items of all files.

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
pub mod older;
pub mod outages;
pub mod packed_map;
pub mod records;
pub mod snapshots;
mod times;
pub mod totals;
pub mod touched;
pub mod trees;
pub mod witnesses;

use crate::{
    Attributes, ClusterTime, Credentials, DELEGATIONS_FORMAT, FORMAT_MIN, FileKind, Ino, LogIndex, Name,
    OUTAGES_FORMAT, Outcome, Quota, Refusal, Reply, SNAPSHOTS_FORMAT, Sequence, SessionId, Timestamp,
};
use bytes::Bytes;
use delegations::{Delegation, Delegations};
use derived::Derived;
use events::Events;
use hash::hash_of;
use hashed_map::HashedMap;
use inode::{Inode, InodeKind, Rare};
use itertools::Itertools;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::{BODY_BYTES_MAX, SESSION_TTL_NS};
use last_parents::LastParents;
use locks::Locks;
use outages::Outages;
use records::{Dentry, Extent, NodeRecord, Session};
use snapshots::Snapshots;
use std::sync::Arc;
use totals::{Counted, Total, Totals};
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
/// I8  Each kept reply belongs to a session that exists, or is recorded as ended in `outages`. Its number is not below
///     the session's `first_outstanding`. A session counts its kept replies, and their number is bounded.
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
/// I23 If an inode has the deadline of a folder for temporary files, each of its names is below such a folder.
#[derive(Clone)]
pub struct State {
    /// Raised once all nodes support a newer format ([`NodeCommand::Raise`](super::NodeCommand::Raise)). Rules that
    /// came with format N apply only if `format >= N`, so that nodes with different builds get equal results.
    pub(super) format: u32,
    /// The index of the last applied entry.
    pub(super) applied: LogIndex,
    /// The cluster time of the last applied entry.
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
    /// Which sessions have borrowed which inodes, for write-behind. Since format 9.
    pub(super) delegations: Delegations,
    /// The snapshots of the tree, and their schedules. Since format 10.
    pub(super) snapshots: Snapshots<State>,
    /// A restore leaves a live file in place if its restored copy has the same *fingerprint*, a hash of the extents
    /// ([`State::data_fingerprint`]). Defragmentation replaces extents but not the content. So each defragmented file
    /// has a *correction* here, a number that is added to the hash to keep the fingerprint as it was. Since format 12.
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

    /// Whether no file was ever created, and no client is connected.
    pub fn is_unused(&self) -> bool {
        self.next_ino == Ino::ROOT.0.saturating_add(1) && self.sessions.len() == 0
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

    /// 128-bit hash of the whole state, maintained incrementally. Replicas with equal `applied` have equal hashes.
    pub fn hash(&self) -> u128 {
        // The witnesses and `early_deletion` are optional in every format. An absent part adds nothing, so that the
        // hash equals that of the releases that do not know the part.
        let mut hash = self.hash_by_format();
        if let Some(witnesses) = &self.witnesses {
            hash = hash_of(&(hash, witnesses));
        }
        if let Some(deletion) = self.snapshots.early_deletion {
            hash = hash_of(&(hash, deletion));
        }
        hash
    }

    /// The hash of the parts that every state of this format has. Nodes with different builds compare hashes, so the
    /// formula of a released format never changes. Each later format with a new part has extended the formula instead.
    fn hash_by_format(&self) -> u128 {
        let format = self.format;

        // The parts from before delegations.
        let oldest_parts = self.hash_of_oldest_parts();
        let quotas = self.quotas.digest();
        let next_token = self.locks.next_token();
        let base = match format {
            FORMAT_MIN => oldest_parts,
            3..=4 => hash_of(&(oldest_parts, format)),
            5 => hash_of(&(oldest_parts, format, quotas)),
            6 => hash_of(&(oldest_parts, format, quotas, next_token)),
            _ => hash_of(&(oldest_parts, format, [quotas, self.lifetimes.digest()], next_token)),
        };

        // Each later format has added a part: delegations (9), snapshots (10), losses (11), corrections (12) and
        // outages (13). The last arm is for format 11 and all later ones.
        let delegations = self.delegations.digests();
        match format {
            ..DELEGATIONS_FORMAT => base,
            DELEGATIONS_FORMAT => hash_of(&(base, delegations)),
            SNAPSHOTS_FORMAT => hash_of(&(base, delegations, self.snapshots.digest())),
            _ => {
                let losses = self.delegations.losses.digest();
                let hash = self.with_corrections(hash_of(&(base, delegations, self.snapshots.digest(), losses)));
                if format < OUTAGES_FORMAT { hash } else { hash_of(&(hash, self.outages.digests())) }
            }
        }
    }

    /// Add the corrections to a hash. If there are none, the hash stays as it was in the formats before corrections.
    fn with_corrections(&self, hash: u128) -> u128 {
        if self.corrections.len() == 0 { hash } else { hash_of(&(hash, self.corrections.digest())) }
    }

    /// The hash of the parts that the oldest format has.
    fn hash_of_oldest_parts(&self) -> u128 {
        hash_of(&(
            (self.applied, self.cluster, self.wall, self.next_ino, self.next_node),
            [
                self.inodes.digest(),
                self.dentries.digest(),
                self.extents.digest(),
                self.xattrs.digest(),
                self.sessions.digest(),
                self.replies.digest(),
                self.orphans.digest(),
                self.holds.digest(),
                self.nodes.digest(),
            ],
            self.locks.hash(),
        ))
    }

    // --- lookups

    /// An existing inode. The tree of a snapshot hides the inodes that are not lasting.
    pub(super) fn inode(&self, ino: Ino) -> Result<&Inode, Refusal> {
        self.inodes.get(&ino).filter(|inode| !self.is_snapshot || inode.is_lasting()).ok_or(Refusal::NoSuchInode)
    }

    pub(super) fn directory(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.inode(ino)?;
        if inode.is_directory() { Ok(inode) } else { Err(Refusal::NotDirectory) }
    }

    /// A directory in which entries can be created: it must not have been removed.
    pub(super) fn linked_directory(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.directory(ino)?;
        if inode.is_linked() { Ok(inode) } else { Err(Refusal::NoSuchName) }
    }

    /// An inode that still has a name. Commands that act on the file at a name treat one without a name as deleted.
    pub(super) fn linked_inode(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.inode(ino)?;
        if inode.is_linked() { Ok(inode) } else { Err(Refusal::NoSuchInode) }
    }

    /// A regular file.
    pub(super) fn file(&self, ino: Ino) -> Result<&Inode, Refusal> {
        let inode = self.inode(ino)?;
        match inode.file_kind() {
            FileKind::File => Ok(inode),
            FileKind::Directory => Err(Refusal::IsDirectory),
            _ => Err(Refusal::WrongKind),
        }
    }

    /// The entry with this name. The tree of a snapshot hides the names of the inodes that it hides.
    pub(super) fn dentry(&self, parent: Ino, name: &Name) -> Option<Dentry> {
        let dentry = *self.dentries.get(&(parent, name.clone()))?;
        let is_visible = !self.is_snapshot || self.inode(dentry.ino).is_ok();
        is_visible.then_some(dentry)
    }

    pub(super) fn attributes(&self, ino: Ino) -> Result<Attributes, Refusal> {
        Ok(self.inode(ino)?.attributes(ino))
    }

    /// The reply of a command that changed this inode.
    pub(super) fn attributes_reply(&self, ino: Ino) -> Outcome {
        self.attributes(ino).map(Reply::Attributes)
    }

    /// Whether any file, orphans and snapshots included, has data in the body of this entry.
    pub fn refers_to(&self, index: LogIndex) -> bool {
        if self.derived.bodies.contains_key(&index) {
            return true;
        }
        // A deliberate bug for the simulation: data that only a snapshot has is freed.
        !bugs::is_enabled(Bug::SnapshotDataFreed) && self.is_in_snapshot(index)
    }

    /// About how many bytes of this body files use, in the newest tree that refers to the body. The trees are the live
    /// tree and those of the snapshots.
    pub fn used_bytes(&self, index: LogIndex) -> u64 {
        let used = self.trees().find_map(|tree| tree.derived.bodies.get(&index).copied());
        // Bytes that several files share count once for each file, so the sum can exceed the size of any body.
        used.unwrap_or(0).min(BODY_BYTES_MAX as u64)
    }

    /// Indexes, from `from` on and ascending, of all entries whose bodies hold data of files.
    pub fn live_bodies(&self, from: LogIndex) -> impl Iterator<Item = LogIndex> + '_ {
        let per_tree = self.trees().map(move |tree| tree.derived.bodies.range(from..).map(|(index, _)| *index));
        per_tree.kmerge().dedup()
    }

    /// The derived indexes, computed from the replicated maps. O(n).
    pub(super) fn compute_derived(&self) -> Derived {
        let mut derived = Derived::new(&self.dentries, &self.extents);
        for (ino, inode) in self.inodes.iter() {
            derived.add_inode(*ino, inode);
        }
        for (id, session) in self.sessions.iter() {
            derived.session_deadlines.insert((self.deadline_of(*id, session), *id));
        }
        derived.totals = (self.quotas.len() > 0).then(|| self.count_totals());
        derived
    }

    /// Count the *total* of each directory: the names and bytes below it, which quotas limit.
    fn count_totals(&self) -> Totals {
        Totals::count(self.dentries.iter().filter_map(|((directory, _), dentry)| {
            let ino = dentry.ino;
            let inode = self.inodes.get(&ino)?;
            Some(Counted { directory: *directory, ino, is_directory: inode.is_directory(), bytes: inode.allocated() })
        }))
    }

    /// What a name of this inode adds to the total of its directory: the name, its data, and everything below it.
    pub(super) fn weight(&self, ino: Ino) -> Total {
        let bytes = self.inodes.get(&ino).map_or(0, |inode| inode.allocated());
        Total::file(bytes).plus(self.derived.total(ino))
    }

    // --- changes of one item

    /// Apply an entry that has no command. Only the applied index changes, and it never falls.
    pub fn skip(&mut self, index: LogIndex) {
        self.applied = self.applied.max(index);
    }

    pub(super) fn put_inode(&mut self, ino: Ino, inode: Inode) {
        match self.inodes.insert(ino, inode.clone()) {
            Some(old) => self.derived.replace_inode(ino, &old, &inode),
            None => self.derived.add_inode(ino, &inode),
        }
    }

    pub(super) fn remove_inode(&mut self, ino: Ino) {
        if let Some(old) = self.inodes.remove(&ino) {
            self.derived.drop_inode(ino, &old);
        }
    }

    /// Change an inode. Does nothing if it does not exist.
    pub(super) fn update_inode(&mut self, ino: Ino, change: impl FnOnce(&mut Inode)) {
        if let Some(inode) = self.inodes.get(&ino) {
            let mut inode = inode.clone();
            change(&mut inode);
            self.put_inode(ino, inode);
        }
    }

    /// Change metadata of an inode, and with it the change index and the ctime.
    pub(super) fn update_metadata(&mut self, entry: &Entry, ino: Ino, change: impl FnOnce(&mut Inode)) {
        self.update_inode(ino, |inode| {
            change(inode);
            inode.change = entry.index;
            inode.ctime = entry.next_ctime(inode.ctime);
        });
    }

    pub(super) fn put_dentry(&mut self, parent: Ino, name: &Name, dentry: Dentry) {
        let old = self.dentries.insert((parent, name.clone()), dentry);
        if let Some(old) = old {
            self.derived.drop_dentry(parent, old);
        }
        self.derived.add_dentry(parent, name, dentry);
        self.recount_name(parent, old, Some(dentry));
    }

    pub(super) fn remove_dentry(&mut self, parent: Ino, name: &Name) {
        if let Some(old) = self.dentries.remove(&(parent, name.clone())) {
            self.derived.drop_dentry(parent, old);
            self.recount_name(parent, Some(old), None);
        }
    }

    /// Update the totals after the dentry `old` in this directory was replaced by `new`.
    fn recount_name(&mut self, parent: Ino, old: Option<Dentry>, new: Option<Dentry>) {
        if self.derived.totals.is_some() {
            let total = |dentry: Option<Dentry>| dentry.map_or(Total::ZERO, |dentry| self.weight(dentry.ino));
            let removed = total(old);
            let added = total(new);
            self.derived.recount(parent, removed, added);
        }
    }

    /// Run `change` without updating the totals, which would cost a walk to the root for each changed name. The caller
    /// updates the totals itself.
    pub(super) fn without_totals(&mut self, change: impl FnOnce(&mut State)) {
        let totals = self.derived.totals.take();
        change(self);
        self.derived.totals = totals;
    }

    /// Set the quota of a directory, or remove it with `None`.
    pub(super) fn put_quota(&mut self, ino: Ino, quota: Option<Quota>) {
        self.quotas.set(ino, quota);
        // Totals slow down every change, so they are kept only while there are quotas.
        if self.quotas.len() == 0 {
            self.derived.totals = None;
        } else if self.derived.totals.is_none() {
            self.derived.totals = Some(self.count_totals());
        }
    }

    pub(super) fn put_extent(&mut self, ino: Ino, offset: u64, extent: Extent) {
        if let Some(old) = self.extents.insert((ino, offset), extent) {
            self.derived.drop_extent(&old);
        }
        self.derived.add_extent(&extent);
    }

    pub(super) fn remove_extent(&mut self, ino: Ino, offset: u64) {
        if let Some(old) = self.extents.remove(&(ino, offset)) {
            self.derived.drop_extent(&old);
        }
    }

    /// When a session ends if it stays silent.
    pub(super) fn deadline_of(&self, id: SessionId, session: &Session) -> ClusterTime {
        ClusterTime(session.last_seen.0.saturating_add(self.lifetime(id).unwrap_or(SESSION_TTL_NS)))
    }

    /// How long a session may be silent, in nanoseconds: the lifetime that it has chosen for itself, or else that of
    /// its delegation. `None` if the session has neither, and so has the default lifetime.
    pub fn lifetime(&self, id: SessionId) -> Option<u64> {
        self.lifetimes.get(&id).copied().or_else(|| Some(self.delegations.active.get(&id)?.lifetime_ns))
    }

    /// Begin or change the delegation of a session, or end it with `None`.
    pub(super) fn put_delegation(&mut self, id: SessionId, delegation: Option<Delegation>) {
        let Some(session) = self.sessions.get(&id) else { return };
        // A delegation has its own lifetime, so the deadline of the session may change. The old deadline leaves the
        // index here, and the new one is inserted at the end.
        self.derived.session_deadlines.remove(&(self.deadline_of(id, session), id));

        let Delegations { active, shares, .. } = &mut self.delegations;
        if let Some(delegation) = delegation {
            active.insert(id, delegation);
        } else if active.contains(&id) {
            active.remove(&id);
            // `shares` is ordered by inode, so the items of this session are scattered over the map. They are dropped
            // by building the map anew from the items of the other sessions.
            let old_shares = std::mem::take(shares);
            let of_others = old_shares.iter().filter(|((_, holder), _)| *holder != id);
            shares.extend(of_others.map(|(key, share)| (*key, *share)));
        }

        self.derived.session_deadlines.insert((self.deadline_of(id, session), id));
    }

    pub fn has_delegations(&self) -> bool {
        self.delegations.active.len() > 0
    }

    pub(super) fn put_session(&mut self, id: SessionId, session: Session) {
        let deadline = self.deadline_of(id, &session);
        if let Some(old) = self.sessions.insert(id, session) {
            let old_deadline = self.deadline_of(id, &old);
            if old_deadline == deadline {
                return;
            }
            self.derived.session_deadlines.remove(&(old_deadline, id));
        }
        self.derived.session_deadlines.insert((deadline, id));
    }

    pub(super) fn remove_session(&mut self, id: SessionId) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.derived.session_deadlines.remove(&(self.deadline_of(id, &session), id));
        // The lifetime goes last, because `deadline_of` has needed it to find the session in the index.
        self.lifetimes.remove(&id);
        Some(session)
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
