//! The shadow: the part of the state that a client has borrowed for write-behind.
//!
//! A mount with write-behind borrows inodes from the cluster, changes them without asking, and queues the changes. So
//! the mount must return the result of a change before the cluster has executed it. To find that result, the mount
//! executes the change on its *shadow*: a [`State`] with only the borrowed inodes. In this way the rules of the file
//! system need no second implementation. For example:
//!
//! 1. A program creates `/a/f`. [`Shadow::plan`] says that the shadow lacks `/a`. So the mount sends a *grant*, the log
//!    entry that adds inodes to its delegation. The mount is the *holder* of these inodes.
//! 2. The node responds with a [`DelegationStatus`] that has an [`Image`] of `/a`. [`Shadow::take`] adds the image.
//! 3. An image does not list the entries of its directory. So the mount looks up `f` in the cluster, and tells the
//!    shadow by [`Shadow::note_free`] that the name is free.
//! 4. [`Shadow::execute`] creates the file, and returns the [`Change`] to queue.
//!
//! The shadow's results are those that the cluster will have, except for the values that follow from the index of a log
//! entry: versions, change indexes and fencing tokens. The entry does not exist yet, so the shadow's values are lower.

use crate::interface::description::Operand;
use crate::interface::queueing::Exception;
use crate::state::events::Events;
use crate::state::inode::Inode;
use crate::state::locks::InodeLocks;
use crate::state::records::{Dentry, Extent, Session};
use crate::state::{Entry, State};
use crate::{
    Answer, Cause, Change, ClusterTime, Command, Credentials, FORMAT, Ino, Location, LogIndex, Name, Query, Refusal,
    Reply, Sequence, SessionId, Timestamp, syntax,
};
use bytes::Bytes;
use keelfs_base::limits::{DELEGATED_INODES_MAX, QUEUED_ITEMS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

/// The most memory for the extents, settled names and extended attributes of a shadow.
const BYTES_MAX: usize = 16 << 20;
/// What one of these items counts towards [`BYTES_MAX`], without the value of an attribute.
const ITEM_BYTES: usize = 128;

/// The status of a session's delegation after its latest entry. A node sends it in response to queued entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationStatus {
    /// The id of the delegation. `None` if the session has no delegation.
    pub delegation: Option<LogIndex>,
    /// Why the holder is asked to return the delegation, if it is. For a session without a delegation, `Cause::View`
    /// here means that no delegation may begin now, because a view is waiting for all delegations to end.
    pub recalled: Option<Cause>,
    /// The leader's clock at the latest entry of the session's queue. The holder chooses the times of its queued
    /// changes, and estimates the leader's clock for that from `clock` and `answered`.
    pub clock: Timestamp,
    /// The leader's clock when it responded. Earlier releases decode the status without this field, so the field is
    /// sent separately, in the body of the response. `None` if the leader has not sent it.
    #[serde(skip)]
    pub answered: Option<Timestamp>,
    /// The images of those inodes that the latest grant has asked for, and that the session has got.
    pub images: Vec<Image>,
    /// The format, the applied index and the wall time of the node's state.
    format: u32,
    applied: LogIndex,
    wall: Timestamp,
    /// The unused inode numbers that the cluster has reserved for the inodes that the session creates.
    numbers: Range<u64>,
    /// A borrowed inode has a quota, or is below one.
    has_quotas: bool,
    /// The holder has a scoped certificate.
    is_scoped: bool,
}

/// A granted inode, with everything about it that a shadow needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    pub ino: Ino,
    inode: Inode,
    /// The directory, the name and the dentry of each name of the inode.
    names: Vec<(Ino, Name, Dentry)>,
    xattrs: Vec<(Bytes, Bytes)>,
    /// The offset and the length of each range that is no hole.
    data: Vec<(u64, u32)>,
    locks: Option<InodeLocks>,
}

/// A client's copy of its borrowed inodes, including the changes that the client has queued.
pub struct Shadow {
    state: State,
    session: SessionId,
    /// The directories of which the shadow has all entries: those that were empty when they were granted, or were
    /// created since. The set also contains the inodes that are no directories, which have no entries.
    complete: BTreeSet<Ino>,
    /// Names that need no lookup in the cluster, in directories that are not `complete`. Such a name is free if `state`
    /// has no dentry for it.
    settled_names: BTreeSet<(Ino, Name)>,
    /// `numbers`, `has_quotas` and `is_scoped` are as in [`DelegationStatus`].
    numbers: Range<u64>,
    has_quotas: bool,
    is_scoped: bool,
    /// About how much memory the extended attributes take.
    xattr_bytes: usize,
}

/// Whether a shadow can execute a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    /// The shadow can execute the command. `file` is the file to which the command may give a new version. The caller
    /// needs to know that file, because all changes in one log entry together may give only one file a new version.
    Ready { file: Option<Ino> },
    /// The shadow first needs these inodes, and must learn what is at these names. If both lists are empty, it needs
    /// numbers for new inodes.
    Lacks { inodes: Vec<Ino>, names: Vec<Location> },
    /// The command cannot be queued, and must go to the cluster.
    Never,
}

impl State {
    /// The status of a session's delegation. `asked` are the inodes of the session's latest grant.
    pub fn delegation_status(&self, session: SessionId, asked: &[Ino]) -> DelegationStatus {
        let delegations = &self.delegations;
        let (Some(delegation), Some(queue)) = (delegations.active.get(&session), delegations.queues.get(&session))
        else {
            let recalled = delegations.is_view_waiting().then_some(Cause::View);
            return DelegationStatus { recalled, ..DelegationStatus::default() };
        };
        let granted: BTreeSet<Ino> =
            asked.iter().copied().take(QUEUED_ITEMS_MAX).filter(|ino| delegations.holds(session, *ino)).collect();
        DelegationStatus {
            delegation: Some(delegation.id),
            recalled: delegation.recalled,
            clock: queue.clock,
            answered: None,
            images: granted.into_iter().filter_map(|ino| self.image(ino, delegation.within)).collect(),
            format: self.format,
            applied: self.applied,
            wall: self.wall,
            numbers: queue.numbers.clone(),
            has_quotas: !delegation.quotas.is_empty(),
            is_scoped: delegation.within.is_some(),
        }
    }

    /// The image of an inode. If the client has a scoped certificate, `root` is the directory to which it is
    /// restricted. The client sees that directory as [`Ino::ROOT`].
    fn image(&self, ino: Ino, root: Option<Ino>) -> Option<Image> {
        let inode = self.inodes.get(&ino)?.clone();
        let has_no_holes = inode.allocated() == inode.size();
        let data = if has_no_holes {
            // A file without holes may have very many extents, so it is described by as few ranges as possible.
            let length = |at| u32::try_from(inode.size().saturating_sub(at)).unwrap_or(u32::MAX);
            (0..inode.size()).step_by(u32::MAX as usize).map(|at| (at, length(at))).collect()
        } else {
            self.extents_of(ino).map(|(at, extent)| (at, extent.length)).collect()
        };
        let names = self.links_of(ino).filter_map(|(parent, name)| {
            let dentry = self.dentry(parent, &name)?;
            let shown_parent = if Some(parent) == root { Ino::ROOT } else { parent };
            Some((shown_parent, name, dentry))
        });
        let xattrs = self.xattrs_of(ino).map(|(name, value)| (name.clone(), value.clone())).collect();
        Some(Image { ino, inode, names: names.collect(), xattrs, data, locks: self.locks.get(ino).cloned() })
    }
}

impl Shadow {
    pub fn new(session: SessionId) -> Shadow {
        let mut state = State { format: FORMAT, ..State::without_root() };
        // An inode that loses its last name stays as an orphan only if some session may have it open. So the state
        // needs a session. Otherwise it would delete a file that a program still uses.
        state.put_session(
            session,
            Session { label: "".into(), last_seen: ClusterTime(0), first_outstanding: Sequence(0), kept: 0 },
        );
        Shadow {
            state,
            session,
            complete: BTreeSet::new(),
            settled_names: BTreeSet::new(),
            numbers: 0..0,
            has_quotas: false,
            is_scoped: false,
            xattr_bytes: 0,
        }
    }

    /// Take over a status that the node has sent, with the inodes that were granted.
    pub fn take(&mut self, status: DelegationStatus) {
        self.state.format = status.format;
        self.state.applied = status.applied;
        self.has_quotas = status.has_quotas;
        // Queued changes may have advanced the shadow's wall time beyond that of the node.
        self.state.wall = self.state.wall.max(status.wall);
        self.is_scoped = status.is_scoped;
        // The node does not know which numbers the queued changes have used, so the shadow keeps its own range unless
        // the node has reserved a new one. Inode numbers only ascend, so a new range has a higher end.
        if status.numbers.end > self.numbers.end {
            self.numbers = status.numbers;
        }
        for image in status.images {
            self.add(image);
        }
    }

    /// Add a granted inode. An inode that the shadow has already stays as it is, because it may have queued changes.
    fn add(&mut self, Image { ino, inode, names, xattrs, data, locks }: Image) {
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

    /// The session that has borrowed the inodes.
    pub fn session(&self) -> SessionId {
        self.session
    }

    /// Whether this inode is in the shadow.
    pub fn holds(&self, ino: Ino) -> bool {
        self.state.inodes.contains(&ino)
    }

    /// The number of inodes in the shadow.
    pub fn inodes(&self) -> usize {
        self.state.inodes.len()
    }

    /// All inodes in the shadow.
    pub fn held(&self) -> Vec<Ino> {
        self.state.inodes.iter().map(|(ino, _)| *ino).collect()
    }

    /// Whether a number for a new inode is left.
    pub fn has_numbers(&self) -> bool {
        !self.numbers.is_empty()
    }

    /// Whether the delegation has grown so large that it should be returned.
    pub fn is_full(&self) -> bool {
        // The limit of a delegation also counts the directories above the borrowed inodes. A quarter is left for them.
        let has_many_inodes = self.inodes() > DELEGATED_INODES_MAX / 4 * 3;
        let items = self.state.extents.len().saturating_add(self.settled_names.len());
        let bytes = items.saturating_mul(ITEM_BYTES).saturating_add(self.xattr_bytes);
        has_many_inodes || bytes > BYTES_MAX
    }

    /// The inodes that a command reads or changes, as far as the shadow knows its names.
    pub fn uses(&self, command: &Command) -> Vec<Ino> {
        self.state.uses(command)
    }

    /// Whether a command uses an inode of the shadow. If such a command is sent without being queued, the cluster
    /// refuses it until the delegation has ended.
    pub fn is_used_by(&self, command: &Command) -> bool {
        self.state.uses(command).into_iter().any(|ino| self.holds(ino))
    }

    /// Record that this name was free at some time after its directory was granted. No other client can have created
    /// the name since then, because only the holder changes a borrowed directory.
    pub fn note_free(&mut self, parent: Ino, name: &Name) {
        self.settle_name(parent, name);
    }

    /// From now on, only the shadow's dentries say what is at this name.
    fn settle_name(&mut self, parent: Ino, name: &Name) {
        if !self.complete.contains(&parent) {
            self.settled_names.insert((parent, name.clone()));
        }
    }

    /// Whether the shadow knows what is at this name: which inode, or that the name is free.
    fn knows(&self, parent: Ino, name: &Name) -> bool {
        self.complete.contains(&parent)
            || self.state.dentry(parent, name).is_some()
            || self.settled_names.contains(&(parent, name.clone()))
    }

    /// Whether the shadow can execute a command, or what it needs first.
    pub fn plan(&self, command: &Command) -> Plan {
        let Some(queueing) = command.queueing() else { return Plan::Never };
        // A node checks the scope of a certificate by a file's path. A file without a name has no path, so the node
        // permits access only if it has seen the client use the file. The node would not see a queued creation.
        let node_must_see_it = self.is_scoped && matches!(queueing.exception, Some(Exception::ScopedCertificate));
        // The shadow knows no quotas, and relies on the space that the delegation has reserved in them. So it cannot
        // execute a command that may need more than that space.
        let may_exceed_quota = self.has_quotas && queueing.may_exceed_reserve;
        if node_must_see_it || may_exceed_quota || !self.state.may_be_queued(command) {
            return Plan::Never;
        }

        let inodes: Vec<Ino> = self.state.uses(command).into_iter().filter(|ino| !self.holds(*ino)).collect();
        let unknown = names_in(command).filter(|(parent, name)| !self.knows(*parent, name));
        let names: Vec<_> = unknown.map(|(parent, name)| Location { parent, name: name.clone() }).collect();
        let lacks_number = !self.has_numbers() && command.creates();
        if inodes.is_empty() && names.is_empty() && !lacks_number {
            let next_new_inode = Ino(self.numbers.start);
            Plan::Ready { file: self.state.file_with_new_version(command, Some(next_new_inode)) }
        } else {
            Plan::Lacks { inodes, names }
        }
    }

    /// Execute a command that is [`Plan::Ready`], with the wall time `time` or a later one. Returns the reply, and the
    /// change that the cluster must get.
    pub fn execute(
        &mut self,
        credentials: Credentials,
        time: Timestamp,
        command: &Command,
    ) -> Result<(Reply, Change), Refusal> {
        let mut time = self.state.next_wall(time);
        // Mounts recognize newer attributes by their ctime, so the cluster refuses a queued change whose time equals
        // the ctime of an inode that the change uses. Such times occur after a clock was set back, and are skipped.
        let used = self.state.uses(command);
        while used.iter().any(|ino| self.state.inodes.get(ino).is_some_and(|inode| inode.ctime == time)) {
            time = time.after(1);
        }

        let made = command.creates().then_some(Ino(self.numbers.start));
        let entry = Entry {
            // The change has no log entry yet, so the last index that the node has reported stands in for its index.
            index: self.state.applied,
            now: self.state.cluster,
            format: self.state.format,
            wall: time,
            clock: time,
            session: self.session,
            credentials,
            body_offset: 0,
            made,
        };
        // A command records events for `keelfs watch`, but nobody watches a shadow. While the events are marked as
        // incomplete, none are recorded, which saves the search for their paths.
        self.state.events = Events::default();
        self.state.events.is_incomplete = true;
        let reply = self.state.execute(&entry, command)?;

        self.state.wall = time;
        // The command may have removed a name. The shadow must then know that the name is free.
        for (parent, name) in names_in(command) {
            self.settle_name(parent, name);
        }
        if let Some(ino) = made {
            self.numbers.next();
            self.complete.insert(ino);
        }
        if let Command::SetXattr { value, .. } = command {
            self.xattr_bytes = self.xattr_bytes.saturating_add(value.len()).saturating_add(ITEM_BYTES);
        }
        Ok((reply, Change { credentials, time, made, command: command.clone() }))
    }

    /// Answer a query from the shadow. `None` if only the cluster knows the answer.
    pub fn answer(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        match query {
            Query::Lookup { parent, name } => match self.state.dentry(*parent, name) {
                Some(found) => self.answer(&Query::Attributes { ino: found.ino }),
                None => self.knows(*parent, name).then(|| self.state.answer(query)),
            },
            Query::ReadDirectory { ino, .. } => self.complete.contains(ino).then(|| self.state.answer(query)),
            // The shadow finds the parent only if it has both the inode and its parent. So an error means that only the
            // cluster knows.
            Query::Parent { .. } => self.state.answer(query).ok().map(Ok),
            // Only the cluster can compute the virtual attributes, `user.keelfs.*`.
            Query::Xattr { name, .. } if syntax::virtual_name(name).is_some() => None,
            Query::Attributes { ino }
            | Query::ReadLink { ino }
            | Query::Xattr { ino, .. }
            | Query::ListXattrs { ino }
            | Query::Seek { ino, .. }
            | Query::EmptyBlock { ino, .. }
            | Query::TestLock { ino, .. } => self.holds(*ino).then(|| self.state.answer(query)),
            Query::Resolve { .. }
            | Query::Content { .. }
            | Query::LockStanding { .. }
            | Query::Sessions { .. }
            | Query::Locks { .. }
            | Query::Space { .. }
            | Query::Quotas { .. }
            | Query::Details { .. }
            | Query::Path { .. }
            | Query::Snapshots { .. }
            | Query::Differences { .. }
            | Query::Usage
            | Query::Delegations
            | Query::SnapshotSizes
            | Query::SnapshotSettings
            | Query::Losses
            | Query::Incidents
            | Query::HiddenSnapshots => None,
        }
    }
}

/// The names that a command changes, each with its directory.
fn names_in(command: &Command) -> impl Iterator<Item = (Ino, &Name)> {
    command.describe().operands.into_iter().filter_map(|operand| match operand {
        Operand::Name(parent, name) => Some((parent, name)),
        _ => None,
    })
}
