//! Which sessions have borrowed which inodes.

use super::hashed_map::HashedMap;
use crate::{Blocked, Cause, Ino, LogIndex, Loss, SessionId, Timestamp};
use serde::{Deserialize, Serialize};
use std::ops::Range;

#[derive(Clone, Default)]
pub(crate) struct Delegations {
    pub active: HashedMap<SessionId, Delegation>,
    pub shares: HashedMap<(Ino, SessionId), Share>,
    pub queues: HashedMap<SessionId, Queue>,
    /// The latest losses. Since format 11.
    pub losses: HashedMap<SessionId, Loss>,
    /// When a holder last fell silent for good, in earlier formats. Only for monitoring: neither hashed nor exported.
    pub abandoned: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delegation {
    /// The entry with its first grant.
    pub(crate) id: LogIndex,
    pub(crate) lifetime_ns: u64,
    /// The root of a client with a scoped certificate.
    pub(crate) within: Option<Ino>,
    pub(crate) shares: u32,
    /// The directories in whose quotas it has a reserve.
    pub(crate) quotas: Vec<Ino>,
    pub(crate) recalled: Option<Cause>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Share {
    Held,
    /// A directory above a held inode. It must keep its place and its quota.
    Above,
}

/// What a session keeps from one delegation to the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// The number of its next entry. `None`: a change has failed, so no later one may follow.
    pub(crate) next: Option<u64>,
    /// For the inodes that it creates.
    pub(crate) numbers: Range<u64>,
    /// The leader's clock at its last entry. Before format 13: the latest time at any of its entries.
    pub(crate) clock: Timestamp,
}

impl Delegation {
    /// Whether another client waits for its end.
    pub(crate) fn is_awaited(&self) -> bool {
        self.recalled.is_some_and(|cause| !matches!(cause, Cause::Shutdown | Cause::Expiry))
    }
}

impl Delegations {
    /// The inodes that a session has borrowed, oldest first.
    pub fn held_by(&self, session: SessionId) -> impl Iterator<Item = Ino> {
        let held = self.shares.iter().filter(move |((_, id), share)| *id == session && **share == Share::Held);
        held.map(|((ino, _), _)| *ino)
    }

    fn shares_of(&self, ino: Ino) -> impl Iterator<Item = (SessionId, Share)> {
        self.shares.range((ino, SessionId(0))..=(ino, SessionId(u64::MAX))).map(|((_, id), share)| (*id, *share))
    }

    pub fn holds(&self, session: SessionId, ino: Ino) -> bool {
        self.shares.get(&(ino, session)) == Some(&Share::Held)
    }

    /// An unused number counts as held: an NFS handle can name an inode whose creation is still queued.
    pub fn holder(&self, ino: Ino) -> Option<SessionId> {
        let may_create = |id: &SessionId| self.queues.get(id).is_some_and(|queue| queue.numbers.contains(&ino.0));
        let held = self.shares_of(ino).find(|(_, share)| *share == Share::Held).map(|(id, _)| id);
        held.or_else(|| self.active.iter().map(|(id, _)| *id).find(may_create))
    }

    pub fn blocked(&self, session: SessionId, cause: Cause) -> Option<Blocked> {
        Some(Blocked { delegation: self.active.get(&session)?.id, cause })
    }

    /// A view needs a state without delegations, so none begins while it waits for one.
    pub fn is_view_waiting(&self) -> bool {
        self.active.iter().any(|(_, delegation)| delegation.recalled == Some(Cause::View))
    }

    pub fn find(&self, id: LogIndex) -> Option<(SessionId, &Delegation)> {
        self.active.iter().find(|(_, delegation)| delegation.id == id).map(|(session, it)| (*session, it))
    }

    pub fn digests(&self) -> [(u64, u128); 3] {
        [self.active.digest(), self.shares.digest(), self.queues.digest()]
    }
}
