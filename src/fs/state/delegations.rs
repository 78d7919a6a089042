//! Which sessions have borrowed which inodes. An inode has at most one borrower.
//!
//! For example, session 7 borrows the file `/a/b`. It then has a [`Delegation`], and a [`Queue`] that numbers the
//! entries in which it sends its changes. It also has three *shares*, which mark the inodes that the delegation
//! involves: `Held` for the file, and `Above` for `/a` and `/`. By these shares, a command that renames `/a` finds the
//! delegation that it must recall.

use super::hashed_map::HashedMap;
use crate::{Blocked, Cause, Ino, LogIndex, Loss, SessionId, Timestamp};
use serde::{Deserialize, Serialize};
use std::ops::Range;

#[derive(Clone, Default)]
pub(crate) struct Delegations {
    pub active: HashedMap<SessionId, Delegation>,
    pub shares: HashedMap<(Ino, SessionId), Share>,
    pub queues: HashedMap<SessionId, Queue>,
    /// The delegations that have ended without being returned. When the map is full, the oldest record is dropped.
    /// Since format 11.
    pub losses: HashedMap<SessionId, Loss>,
    /// Before format 11, there are no `losses`, but only the time of the latest one. It is only for monitoring, and is
    /// neither hashed nor exported.
    pub abandoned: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delegation {
    /// The entry that has granted its first inodes.
    pub(crate) id: LogIndex,
    /// How long the borrower may be silent.
    pub(crate) lifetime_ns: u64,
    /// The directory to which the borrower's certificate is scoped, if any.
    pub(crate) within: Option<Ino>,
    /// The number of the session's items in [`Delegations::shares`].
    pub(crate) shares: u32,
    /// The directories in whose quotas the delegation has reserved space.
    pub(crate) quotas: Vec<Ino>,
    pub(crate) recalled: Option<Cause>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Share {
    /// The session has borrowed the inode.
    Held,
    /// A directory above a borrowed inode. The delegation has reserves in the quotas above its inodes, so the directory
    /// may neither be moved nor get another quota.
    Above,
}

/// The progress of a session's write-behind queue, which continues from one delegation to the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// The number of the next entry of the queue. `None`: a change has failed, so no later change may follow.
    pub(crate) next: Option<u64>,
    /// The unused inode numbers that are reserved for the inodes that the session creates.
    pub(crate) numbers: Range<u64>,
    /// The leader's wall clock at the last applied entry of the queue. Before format 13, it does not fall when that
    /// clock is set back. It limits the times of queued changes, and tells whether the borrower may still be sending.
    pub(crate) clock: Timestamp,
}

impl Delegation {
    /// Whether another client waits for the end of the delegation.
    pub(crate) fn is_awaited(&self) -> bool {
        self.recalled.is_some_and(|cause| !matches!(cause, Cause::Shutdown | Cause::Expiry))
    }
}

impl Delegations {
    /// The inodes that a session has borrowed, in the order of their numbers.
    pub(crate) fn held_by(&self, session: SessionId) -> impl Iterator<Item = Ino> {
        let held = self.shares.iter().filter(move |((_, id), share)| *id == session && **share == Share::Held);
        held.map(|((ino, _), _)| *ino)
    }

    fn shares_of(&self, ino: Ino) -> impl Iterator<Item = (SessionId, Share)> {
        self.shares.range((ino, SessionId(0))..=(ino, SessionId(u64::MAX))).map(|((_, id), share)| (*id, *share))
    }

    pub fn holds(&self, session: SessionId, ino: Ino) -> bool {
        self.shares.get(&(ino, session)) == Some(&Share::Held)
    }

    /// The unused numbers that are reserved for a borrower count as borrowed too. The creation of such an inode may
    /// still be queued, and another client can already name it by an NFS handle.
    pub fn borrower(&self, ino: Ino) -> Option<SessionId> {
        if let Some((session, _)) = self.shares_of(ino).find(|(_, share)| *share == Share::Held) {
            return Some(session);
        }
        let may_create = |id: &SessionId| self.queues.get(id).is_some_and(|queue| queue.numbers.contains(&ino.0));
        self.active.iter().map(|(id, _)| *id).find(may_create)
    }

    /// `None`: the session has no delegation.
    pub fn blocked(&self, session: SessionId, cause: Cause) -> Option<Blocked> {
        Some(Blocked { delegation: self.active.get(&session)?.id, cause })
    }

    /// Whether a delegation is recalled for a snapshot or a view. No new delegation may begin meanwhile.
    pub(crate) fn is_view_waiting(&self) -> bool {
        self.active.iter().any(|(_, delegation)| delegation.recalled == Some(Cause::View))
    }

    pub fn find(&self, id: LogIndex) -> Option<(SessionId, &Delegation)> {
        let (session, delegation) = self.active.iter().find(|(_, delegation)| delegation.id == id)?;
        Some((*session, delegation))
    }

    /// The contribution to the hash of the state. `losses` came with a later format, and is hashed separately.
    pub(crate) fn digests(&self) -> [(u64, u128); 3] {
        [self.active.digest(), self.shares.digest(), self.queues.digest()]
    }
}
