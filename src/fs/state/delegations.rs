//! Which sessions have borrowed which inodes, for write-behind.
//!
//! A mount that has *borrowed* an inode, the *holder*, changes the inode without asking the cluster, and sends the
//! changes later from a queue. All that one session has borrowed forms its *delegation*. When another client needs the
//! inode, the cluster *recalls* the delegation: it asks the holder to send the rest of its queue, and to return its
//! inodes. At most one session holds an inode.
//!
//! For example, session 7 borrows the file `/a/b`. It then has a [`Delegation`], and a [`Queue`] that numbers the
//! entries in which it sends its changes. It also has three [`Share`]s, which mark the inodes that the delegation
//! involves: `Held` for the file, and `Above` for `/a` and `/`. By these shares, a command that renames `/a` finds the
//! delegation that it must recall.

use super::hashed_map::HashedMap;
use crate::{Blocked, Cause, Ino, LogIndex, Loss, SessionId, Timestamp};
use serde::{Deserialize, Serialize};
use std::ops::Range;

#[derive(Clone, Default)]
pub(crate) struct Delegations {
    /// The current delegation of each session that has one.
    pub active: HashedMap<SessionId, Delegation>,
    pub shares: HashedMap<(Ino, SessionId), Share>,
    pub queues: HashedMap<SessionId, Queue>,
    /// If a delegation ends although its holder has not returned it, queued changes may be lost. This map has a record
    /// for each such delegation, by its holder. When the map is full, the oldest record is dropped. Since format 11.
    pub losses: HashedMap<SessionId, Loss>,
    /// Before format 11, there are no `losses`, but only this time: when a delegation last ended without being
    /// returned. It is only for monitoring, and is part neither of the state's hash nor of Raft snapshots.
    pub abandoned: Timestamp,
}

/// The right of one session to change its borrowed inodes without asking the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delegation {
    /// Identifies the delegation: the entry that has granted its first inodes.
    pub(crate) id: LogIndex,
    /// How long the holder may be silent.
    pub(crate) lifetime_ns: u64,
    /// The directory to which the holder's certificate is scoped, if any.
    pub(crate) within: Option<Ino>,
    /// The number of the session's items in [`Delegations::shares`].
    pub(crate) shares: u32,
    /// The directories in whose quotas the delegation has reserved space.
    pub(crate) quotas: Vec<Ino>,
    /// Why the holder is asked to return the delegation. `None`: the delegation is not recalled.
    pub(crate) recalled: Option<Cause>,
}

/// How an inode is part of a delegation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Share {
    /// The session has borrowed the inode.
    Held,
    /// The inode is a directory above a held inode. The delegation has reserved space in the quotas above its inodes,
    /// so the directory may neither be moved nor get another quota until the delegation has ended.
    Above,
}

/// The progress of a session's write-behind queue, which continues from one delegation to the next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// The number of the next entry of the queue. `None`: a change has failed, so no later change may follow.
    pub(crate) next: Option<u64>,
    /// The unused inode numbers that are reserved for the inodes that the session creates.
    pub(crate) numbers: Range<u64>,
    /// What the leader's clock showed at the last applied entry of the queue. (Before format 13, this time does not
    /// fall when the leader's clock is set back.) `commands/queued.rs` uses the time for two checks:
    ///
    /// * The holder chooses the times of its changes itself. They should be at most a little after this time.
    /// * While this time is recent, the holder is assumed to be still sending its queue, and may renew its session even
    ///   if other clients wait for the delegation.
    pub(crate) clock: Timestamp,
}

impl Delegation {
    /// Whether another client waits for the end of the delegation. No client waits if the delegation is recalled only
    /// because a node stops, or because a file is due to expire.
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

    /// The sessions that have a share in this inode.
    fn shares_of(&self, ino: Ino) -> impl Iterator<Item = (SessionId, Share)> {
        self.shares.range((ino, SessionId(0))..=(ino, SessionId(u64::MAX))).map(|((_, id), share)| (*id, *share))
    }

    pub fn holds(&self, session: SessionId, ino: Ino) -> bool {
        self.shares.get(&(ino, session)) == Some(&Share::Held)
    }

    /// The session that has borrowed this inode, if any.
    ///
    /// A holder may have created an inode whose creation is still in its queue, so that the state lacks the inode.
    /// Another client can already name that inode by an NFS handle. So the unused numbers that are reserved for a
    /// holder count as borrowed too.
    pub fn borrower(&self, ino: Ino) -> Option<SessionId> {
        if let Some((session, _)) = self.shares_of(ino).find(|(_, share)| *share == Share::Held) {
            return Some(session);
        }
        let may_create = |id: &SessionId| self.queues.get(id).is_some_and(|queue| queue.numbers.contains(&ino.0));
        self.active.iter().map(|(id, _)| *id).find(may_create)
    }

    /// What a request waits for if it needs the delegation of this session to end. `None`: the session has no
    /// delegation.
    pub fn blocked(&self, session: SessionId, cause: Cause) -> Option<Blocked> {
        Some(Blocked { delegation: self.active.get(&session)?.id, cause })
    }

    /// Whether a delegation is recalled because a snapshot, or a view for a backup, is to be taken. Both need a state
    /// that lacks no queued change, so no new delegation may begin meanwhile.
    pub(crate) fn is_view_waiting(&self) -> bool {
        self.active.iter().any(|(_, delegation)| delegation.recalled == Some(Cause::View))
    }

    /// The delegation with this id, and its holder.
    pub fn find(&self, id: LogIndex) -> Option<(SessionId, &Delegation)> {
        let (session, delegation) = self.active.iter().find(|(_, delegation)| delegation.id == id)?;
        Some((*session, delegation))
    }

    /// The contribution to the hash of the state. `losses` came with a later format, and is hashed separately.
    pub(crate) fn digests(&self) -> [(u64, u128); 3] {
        [self.active.digest(), self.shares.digest(), self.queues.digest()]
    }
}
