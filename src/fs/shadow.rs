//! The part of the state that a client has borrowed.
//!
//! It is a [`State`] with only those inodes, so the rules of the file system exist once. It has all names of its
//! inodes, but not all entries of its directories. Its results are those that the cluster will have, except for
//! versions, change indexes and fencing tokens, which are lower.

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

/// The most memory for the extents, free names and extended attributes of a shadow.
const BYTES_MAX: usize = 16 << 20;
const ITEM_BYTES: usize = 128;

/// A delegation after its latest entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationStatus {
    /// `None`: the session has none.
    pub delegation: Option<LogIndex>,
    pub recalled: Option<Cause>,
    /// The leader's clock at that entry.
    pub clock: Timestamp,
    /// The leader's clock at its response. Earlier releases lack it, so it is sent beside the status.
    #[serde(skip)]
    pub answered: Option<Timestamp>,
    pub images: Vec<Image>,
    format: u32,
    applied: LogIndex,
    wall: Timestamp,
    numbers: Range<u64>,
    has_quotas: bool,
    is_scoped: bool,
}

/// A granted inode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    pub ino: Ino,
    inode: Inode,
    names: Vec<(Ino, Name, Dentry)>,
    xattrs: Vec<(Bytes, Bytes)>,
    /// The offset and the length of each range that is no hole.
    data: Vec<(u64, u32)>,
    locks: Option<InodeLocks>,
}

pub struct Shadow {
    state: State,
    session: SessionId,
    /// The inodes of which it has all entries.
    complete: BTreeSet<Ino>,
    /// Names in the other directories that are free, unless the state has them.
    free: BTreeSet<(Ino, Name)>,
    numbers: Range<u64>,
    has_quotas: bool,
    is_scoped: bool,
    xattr_bytes: usize,
}

/// Whether a shadow can execute a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    /// `file` may get a new version.
    Ready {
        file: Option<Ino>,
    },
    /// It needs these inodes, and those at these names. If both are empty, it needs numbers for new inodes.
    Lacks {
        inodes: Vec<Ino>,
        names: Vec<Location>,
    },
    Never,
}

impl State {
    /// `asked`: the inodes of the session's latest grant.
    pub fn delegation_status(&self, session: SessionId, asked: &[Ino]) -> DelegationStatus {
        let all = &self.delegations;
        let (Some(delegation), Some(queue)) = (all.active.get(&session), all.queues.get(&session)) else {
            return DelegationStatus { recalled: all.is_view_waiting().then_some(Cause::View), ..DelegationStatus::default() };
        };
        let granted: BTreeSet<Ino> =
            asked.iter().copied().take(QUEUED_ITEMS_MAX).filter(|ino| all.holds(session, *ino)).collect();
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

    fn image(&self, ino: Ino, root: Option<Ino>) -> Option<Image> {
        let inode = self.inodes.get(&ino)?.clone();
        let data = if inode.allocated() == inode.size() {
            let length = |at| u32::try_from(inode.size().saturating_sub(at)).unwrap_or(u32::MAX);
            (0..inode.size()).step_by(u32::MAX as usize).map(|at| (at, length(at))).collect()
        } else {
            self.extents_of(ino).map(|(at, extent)| (at, extent.length)).collect()
        };
        let names = self.links_of(ino).filter_map(|(parent, name)| {
            let dentry = self.dentry(parent, &name)?;
            Some((if Some(parent) == root { Ino::ROOT } else { parent }, name, dentry))
        });
        let xattrs = self.xattrs_of(ino).map(|(name, value)| (name.clone(), value.clone())).collect();
        Some(Image { ino, inode, names: names.collect(), xattrs, data, locks: self.locks.get(ino).cloned() })
    }
}

impl Shadow {
    pub fn new(session: SessionId) -> Shadow {
        let mut state = State { format: FORMAT, ..State::without_root() };
        // It holds the orphans.
        state.put_session(
            session,
            Session { label: "".into(), last_seen: ClusterTime(0), first_outstanding: Sequence(0), kept: 0 },
        );
        let (complete, free) = Default::default();
        Shadow { state, session, complete, free, numbers: 0..0, has_quotas: false, is_scoped: false, xattr_bytes: 0 }
    }

    pub fn take(&mut self, status: DelegationStatus) {
        self.state.format = status.format;
        self.state.applied = status.applied;
        self.has_quotas = status.has_quotas;
        self.state.wall = self.state.wall.max(status.wall);
        self.is_scoped = status.is_scoped;
        if status.numbers.end > self.numbers.end {
            self.numbers = status.numbers;
        }
        status.images.into_iter().for_each(|image| self.add(image));
    }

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

    pub fn has_numbers(&self) -> bool {
        !self.numbers.is_empty()
    }

    /// Whether it should be returned for its size. A quarter of a delegation is left for directories above.
    pub fn is_full(&self) -> bool {
        let items = self.state.extents.len().saturating_add(self.free.len());
        self.inodes() > DELEGATED_INODES_MAX / 4 * 3
            || items.saturating_mul(ITEM_BYTES).saturating_add(self.xattr_bytes) > BYTES_MAX
    }

    /// The inodes that a command reads or changes, as far as the shadow knows its names.
    pub fn uses(&self, command: &Command) -> Vec<Ino> {
        self.state.uses(command)
    }

    /// Whether the cluster would refuse this command until the delegation has ended, as far as the shadow can tell.
    pub fn is_used_by(&self, command: &Command) -> bool {
        self.state.uses(command).into_iter().any(|ino| self.holds(ino))
    }

    /// This name was free at some time after its directory was granted.
    pub fn note_free(&mut self, parent: Ino, name: &Name) {
        if !self.complete.contains(&parent) {
            self.free.insert((parent, name.clone()));
        }
    }

    fn knows(&self, parent: Ino, name: &Name) -> bool {
        self.complete.contains(&parent)
            || self.state.dentry(parent, name).is_some()
            || self.free.contains(&(parent, name.clone()))
    }

    pub fn plan(&self, command: &Command) -> Plan {
        let Some(queueing) = command.queueing() else { return Plan::Never };
        let is_hidden = self.is_scoped && matches!(queueing.exception, Some(Exception::ScopedCertificate));
        let may_exceed_quota = self.has_quotas && queueing.may_exceed_reserve;
        if is_hidden || may_exceed_quota || !self.state.may_be_queued(command) {
            return Plan::Never;
        }
        let inodes: Vec<Ino> = self.state.uses(command).into_iter().filter(|ino| !self.holds(*ino)).collect();
        let unknown = names_in(command).filter(|(parent, name)| !self.knows(*parent, name));
        let names: Vec<_> = unknown.map(|(parent, name)| Location { parent, name: name.clone() }).collect();
        if inodes.is_empty() && names.is_empty() && (self.has_numbers() || !command.creates()) {
            Plan::Ready { file: self.state.versioned(command, Some(Ino(self.numbers.start))) }
        } else {
            Plan::Lacks { inodes, names }
        }
    }

    /// Execute a command that is [`Plan::Ready`], at this time or later. Returns also what the cluster must get.
    pub fn execute(
        &mut self,
        credentials: Credentials,
        time: Timestamp,
        command: &Command,
    ) -> Result<(Reply, Change), Refusal> {
        let mut time = self.state.next_wall(time);
        // After a clock was set back, an inode may have this ctime already. The cluster would refuse the change.
        let used = self.state.uses(command);
        while used.iter().any(|ino| self.state.inodes.get(ino).is_some_and(|inode| inode.ctime == time)) {
            time = time.after(1);
        }
        let made = command.creates().then_some(Ino(self.numbers.start));
        let entry = Entry {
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
        self.state.events = Events::default();
        self.state.events.is_incomplete = true;
        let reply = self.state.execute(&entry, command)?;
        self.state.wall = time;
        names_in(command).for_each(|(parent, name)| self.note_free(parent, name));
        if let Some(ino) = made {
            self.numbers.next();
            self.complete.insert(ino);
        }
        if let Command::SetXattr { value, .. } = command {
            self.xattr_bytes = self.xattr_bytes.saturating_add(value.len()).saturating_add(ITEM_BYTES);
        }
        Ok((reply, Change { credentials, time, made, command: command.clone() }))
    }

    /// `None`: only the cluster knows.
    pub fn answer(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        match query {
            Query::Lookup { parent, name } => match self.state.dentry(*parent, name) {
                Some(found) => self.answer(&Query::Attributes { ino: found.ino }),
                None => self.knows(*parent, name).then(|| self.state.answer(query)),
            },
            Query::ReadDirectory { ino, .. } => self.complete.contains(ino).then(|| self.state.answer(query)),
            // This fails unless both directories are held.
            Query::Parent { .. } => self.state.answer(query).ok().map(Ok),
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

fn names_in(command: &Command) -> impl Iterator<Item = (Ino, &Name)> {
    command.describe().operands.into_iter().filter_map(|operand| match operand {
        Operand::Name(parent, name) => Some((parent, name)),
        _ => None,
    })
}

// Released names.
impl State {
    #[doc(hidden)]
    pub fn receipt(&self, session: SessionId, asked: &[Ino]) -> DelegationStatus {
        self.delegation_status(session, asked)
    }
}
