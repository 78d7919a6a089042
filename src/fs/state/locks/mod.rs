//! Replicated advisory locks: `flock(2)`, `fcntl(2)` record locks and open file description locks, over all inodes.
//!
//! A lock belongs to an *owner* within a session: a process, or an open file. It covers a range of one inode, and is
//! shared or exclusive. The locks of `flock(2)` are *flocks*, and all others are *POSIX locks*. A flock never conflicts
//! with a POSIX lock. A request that conflicts is refused or queued. A command that releases a lock also grants the
//! queued requests that it unblocks, in order, so every replica grants the same ones.
//!
//! Each exclusive grant gets a *fencing token*, which the code also calls its `generation`: a number above those of
//! earlier grants, by which other services can refuse a former holder.
//!
//! Deliberately absent: time. A lock ends when its owner releases it or its session ends; only sessions time out.
//!
//! Decisions:
//! * A new request is checked against held locks only, not against the queue, as on Linux. Only among waiters does the
//!   earlier one go first. Otherwise a program that takes a shared lock twice, through two descriptors, would hang as
//!   soon as a writer queues in between. Cost: readers that keep overlapping can starve a writer.
//! * An owner *converts* its flock by asking for the other mode. If that request has to wait, the owner loses its old
//!   lock meanwhile. If the request is refused, the owner keeps the old lock, so a refusal changes nothing.
//!   (`flock(2)`, section NOTES, allows the lock to be lost in both cases.)
//! * Deadlocks are detected among POSIX owners, over all inodes, when a request is about to wait (`fcntl(2)`, EDEADLK).
//!   The threads of a process are one owner, as on Linux. The queue keeps its order, so a request waits for earlier
//!   waiters as well as for holders. For example:
//!   1. Process A holds the lock X, and process C holds the lock Y.
//!   2. One thread of process B waits for X, and another one for Y.
//!   3. A asks for Y. A would queue behind B, which waits for A, so the request is refused. Linux would let A wait,
//!      because on Linux any waiter may get Y next, and so only the holder C counts.
//! * A fencing token is the index of the grant's entry, or the previous token plus one if that is higher, as when one
//!   entry grants several locks. All inodes share this sequence, so that tokens also rise when a lock file is replaced
//!   by another inode. When ranges are merged, the highest of their tokens applies.
//! * The locks of an inode are one small vector, copied on change. Cost: with thousands of locks on an inode, every
//!   change copies all of them; [`LOCKS_PER_INODE_MAX`](keelfs_base::limits::LOCKS_PER_INODE_MAX) limits that.

mod inode;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, clippy::arithmetic_side_effects, reason = "tests may panic")]
mod model;

pub use inode::InodeLocks;

use super::hash::hash_of;
use crate::{
    Broken, Ino, LockHolder, LockMode, LockOwner, LockRange, LockStatus, LockWait, LogIndex, Outcome, Refusal, Reply,
    SessionId, ensure,
};
use imbl::{OrdMap, OrdSet};
use inode::Claimant;
use std::collections::BTreeSet;
use std::sync::Arc;

/// From this format of the state on, fencing tokens follow the log index. In earlier formats, each inode counts its
/// own exclusive grants, and the count is the token. Tokens still rise across the upgrade: each counted grant was
/// requested by an entry of its own, so no count exceeds the log index.
pub const TOKENS_FORMAT: u32 = 6;

/// All locks of the file system. Cloning copies a few references.
///
/// The invariants L1 to L6 are those of [`InodeLocks`]. In addition:
///
/// L7  `sessions` contains exactly the sessions with a lock or request on an inode, and `waits` exactly the owners with
///     a request on an inode.
/// L8  `hash` is the sum of the hashes of all inodes' locks.
#[derive(Clone, Debug, Default)]
pub struct Locks {
    /// Every inode that has a lock. An inode that once had an exclusive lock stays, for its last fencing token.
    inodes: OrdMap<Ino, Arc<InodeLocks>>,
    /// An index of the inodes on which each session holds a lock or waits for one.
    sessions: OrdSet<(SessionId, Ino)>,
    /// An index of the inodes on which each owner waits, for the detection of deadlocks. A [`Claimant`] is an owner
    /// together with its session.
    waits: OrdSet<(Claimant, Ino)>,
    hash: u128,
    /// The fencing token of the next exclusive grant. 0 before [`TOKENS_FORMAT`].
    next_token: u64,
}

impl Locks {
    pub fn next_token(&self) -> u64 {
        self.next_token
    }

    /// Later exclusive grants get at least this index as their token. The state calls this with the index of each
    /// entry.
    pub fn raise_tokens(&mut self, index: LogIndex) {
        self.next_token = self.next_token.max(index.0);
    }

    /// [`Command::Lock`](crate::Command::Lock) on an existing inode. Returns `Locked`, `Waiting`, or `Done` for an
    /// unlock.
    pub fn lock(&mut self, ino: Ino, request: LockHolder, wait: bool) -> Outcome {
        let request = LockHolder { range: normalized_range(request.owner, request.range)?, ..request };
        if request.mode == LockMode::Unlock {
            return self.unlock(ino, &request);
        }
        let blocked = self.get(ino).is_some_and(|locks| locks.conflict(&request).is_some());
        if blocked && !wait {
            return Err(Refusal::LockConflict);
        }
        if blocked && self.would_deadlock(ino, &request) {
            return Err(Refusal::Deadlock);
        }
        // The number of locks and waiters on one inode is limited.
        if self.get(ino).is_some_and(|locks| !locks.has_space()) {
            return Err(Refusal::TooManyLocks);
        }

        let next_token = self.next_token;
        Ok(self.change(ino, |locks| {
            if blocked {
                locks.queue(&request);
                Reply::Waiting
            } else {
                Reply::Locked { generation: locks.grant(&request, next_token) }
            }
        }))
    }

    fn unlock(&mut self, ino: Ino, request: &LockHolder) -> Outcome {
        match self.get(ino) {
            None => {}
            // Unlocking the middle of a range leaves two ranges, for which there may be no space.
            Some(locks) if locks.cannot_split(request) => return Err(Refusal::TooManyLocks),
            Some(_) => self.change(ino, |locks| locks.unlock(request)),
        }
        Ok(Reply::Done)
    }

    /// [`Command::CancelLock`](crate::Command::CancelLock): stop waiting for a lock. Returns `Locked` if the
    /// cancellation is too late because the lock was granted meanwhile, else `Done`.
    ///
    /// This cancels all requests of the owner for the range. If another thread of the owner waits for the same range,
    /// it finds its request cancelled, and sends a new one.
    pub fn cancel(&mut self, ino: Ino, session: SessionId, owner: LockOwner, range: LockRange) -> Outcome {
        let range = normalized_range(owner, range)?;
        let claimant = Claimant { session, owner };
        if self.get(ino).is_some_and(|locks| locks.waits(claimant, range)) {
            self.change(ino, |locks| locks.cancel(claimant, range));
            return Ok(Reply::Done);
        }
        let granted = self.get(ino).and_then(|locks| locks.covered(claimant, range));
        Ok(granted.map_or(Reply::Done, |generation| Reply::Locked { generation }))
    }

    /// [`Command::ReleaseOwner`](crate::Command::ReleaseOwner): release all locks of the owner on the inode.
    pub fn release_owner(&mut self, ino: Ino, session: SessionId, owner: LockOwner) {
        if self.get(ino).is_some() {
            self.change(ino, |locks| locks.release(Claimant { session, owner }));
        }
    }

    /// Remove the locks and requests of a session that has ended, on all inodes.
    pub fn end_session(&mut self, session: SessionId) {
        for ino in self.inodes_of(session).collect::<Vec<_>>() {
            self.change(ino, |locks| locks.end_session(session));
        }
    }

    /// The number of files with locks or waiting requests. A file counts once for each session that has some.
    pub fn locked_files(&self) -> usize {
        self.sessions.len()
    }

    /// The number of owners that wait for a lock. An owner counts once for each file.
    pub fn waiters(&self) -> usize {
        self.waits.len()
    }

    /// Remove all data about an inode that was deleted.
    pub fn forget(&mut self, ino: Ino) {
        if self.get(ino).is_some() {
            self.change(ino, |locks| *locks = InodeLocks::default());
        }
    }

    /// [`Query::TestLock`](crate::Query::TestLock): the first held lock that conflicts. `None` if the request would
    /// be granted.
    pub fn test(&self, ino: Ino, request: LockHolder) -> Result<Option<LockHolder>, Refusal> {
        let request = LockHolder { range: normalized_range(request.owner, request.range)?, ..request };
        Ok(self.get(ino).and_then(|locks| locks.conflict(&request)).map(|held| held.lock))
    }

    /// [`Query::LockStanding`](crate::Query::LockStanding): whether the owner holds this range, waits for it, or
    /// neither. An owner that holds the range and waits to change its mode is `Waiting`.
    pub fn standing(&self, ino: Ino, session: SessionId, owner: LockOwner, range: LockRange) -> LockStatus {
        let (Ok(range), Some(locks)) = (normalized_range(owner, range), self.get(ino)) else {
            return LockStatus::Gone;
        };
        let claimant = Claimant { session, owner };
        if locks.waits(claimant, range) {
            return LockStatus::Waiting;
        }
        locks.covered(claimant, range).map_or(LockStatus::Gone, |generation| LockStatus::Held { generation })
    }

    /// The fencing token of the last exclusive grant on the inode. 0: there was none.
    pub fn generation(&self, ino: Ino) -> u64 {
        self.get(ino).map_or(0, InodeLocks::generation)
    }

    /// Whether the exclusive lock with this fencing token is held on the inode.
    pub fn is_held(&self, ino: Ino, token: u64) -> bool {
        let mut held = self.get(ino).into_iter().flat_map(InodeLocks::held);
        held.any(|held| held.generation == token && held.lock.mode == LockMode::Exclusive)
    }

    /// Held locks on the inode, sorted by the starts of their ranges.
    pub fn held(&self, ino: Ino) -> impl Iterator<Item = LockHolder> + '_ {
        self.get(ino).into_iter().flat_map(|locks| locks.held().iter().map(|held| held.lock))
    }

    /// Waiting requests on the inode, in order.
    pub fn waiting(&self, ino: Ino) -> impl Iterator<Item = LockHolder> + '_ {
        self.get(ino).into_iter().flat_map(|locks| locks.waiting().iter().copied())
    }

    /// The waiting requests of a session, by inode.
    pub fn waits_of(&self, session: SessionId) -> impl Iterator<Item = LockWait> + '_ {
        // `Posix(0)` sorts before all other owners.
        let lowest_key = (Claimant { session, owner: LockOwner::Posix(0) }, Ino(0));
        let waits = self.waits.range(lowest_key..).take_while(|(claimant, _)| claimant.session == session);
        let inodes: BTreeSet<Ino> = waits.map(|(_, ino)| *ino).collect();
        inodes.into_iter().flat_map(move |ino| {
            let own = self.waiting(ino).filter(move |request| request.session == session);
            own.map(move |request| (ino, request.owner, request.range))
        })
    }

    /// The inodes on which a session holds a lock or waits for one.
    pub fn inodes_of(&self, session: SessionId) -> impl Iterator<Item = Ino> + '_ {
        self.sessions.range((session, Ino(0))..=(session, Ino(u64::MAX))).map(|(_, ino)| *ino)
    }

    /// As [`Locks::export`], but only the inodes from the number `first` on.
    pub fn from(&self, first: Ino) -> impl Iterator<Item = (Ino, &InodeLocks)> {
        self.inodes.range(first..).map(|(ino, locks)| (*ino, &**locks))
    }

    /// Hash of all locks, maintained incrementally. Equal contents have equal hashes, whatever changes led to them.
    pub fn hash(&self) -> u128 {
        self.hash
    }

    /// All inodes with locks, waiters or a last fencing token, by number.
    pub fn export(&self) -> impl Iterator<Item = (Ino, &InodeLocks)> {
        self.inodes.iter().map(|(ino, locks)| (*ino, &**locks))
    }

    /// Add an exported inode. Fails if it violates an invariant or was added before.
    pub fn import(&mut self, ino: Ino, locks: InodeLocks) -> Result<(), Broken> {
        locks.check()?;
        if self.get(ino).is_some() {
            return Err(Broken { number: "L7", what: format!("duplicate locks of inode {}", ino.0) });
        }
        self.change(ino, |empty| *empty = locks);
        Ok(())
    }

    /// Check L1 to L8. O(n).
    pub fn check(&self) -> Result<(), Broken> {
        // An import checks L1 to L6 for each inode, and computes the indexes and the hash anew.
        let mut computed = Locks::default();
        for (ino, locks) in self.export() {
            computed
                .import(ino, locks.clone())
                .map_err(|broken| Broken { what: format!("inode {}: {}", ino.0, broken.what), ..broken })?;
        }
        let indexed = computed.sessions == self.sessions && computed.waits == self.waits;
        ensure("L7", indexed, || "the indexes of sessions and waiters do not match the locks".into())?;
        ensure("L8", computed.hash == self.hash, || "the hash does not match the locks".into())
    }

    pub(crate) fn get(&self, ino: Ino) -> Option<&InodeLocks> {
        self.inodes.get(&ino).map(|locks| &**locks)
    }

    /// Edit the locks of an inode. Then grant the requests that are no longer blocked, and update the indexes and the
    /// hash. Every change of locks uses this function.
    fn change<R>(&mut self, ino: Ino, edit: impl FnOnce(&mut InodeLocks) -> R) -> R {
        let before = self.inodes.get(&ino).cloned().unwrap_or_default();
        let mut after = InodeLocks::clone(&before);
        let result = edit(&mut after);

        after.grant_waiters(self.next_token);
        // The next token, on any inode, must be above those that this change has granted. But before `TOKENS_FORMAT`,
        // each inode counts its own grants, and `next_token` must stay 0.
        let has_shared_token_sequence = self.next_token > 0;
        if has_shared_token_sequence {
            self.next_token = self.next_token.max(after.generation().saturating_add(1));
        }

        self.reindex(ino, &before, &after);
        self.hash = self.hash.wrapping_sub(hash_of_inode(ino, &before)).wrapping_add(hash_of_inode(ino, &after));
        if after == InodeLocks::default() {
            self.inodes.remove(&ino);
        } else {
            self.inodes.insert(ino, Arc::new(after));
        }
        result
    }

    /// Update `sessions` and `waits` after the locks of an inode have changed.
    fn reindex(&mut self, ino: Ino, before: &InodeLocks, after: &InodeLocks) {
        let old_sessions = sessions_of(before);
        let new_sessions = sessions_of(after);
        for session in old_sessions.difference(&new_sessions) {
            self.sessions.remove(&(*session, ino));
        }
        for session in new_sessions.difference(&old_sessions) {
            self.sessions.insert((*session, ino));
        }

        let old_waiters = waiters_of(before);
        let new_waiters = waiters_of(after);
        for claimant in old_waiters.difference(&new_waiters) {
            self.waits.remove(&(*claimant, ino));
        }
        for claimant in new_waiters.difference(&old_waiters) {
            self.waits.insert((*claimant, ino));
        }
    }

    /// Whether this request, if queued, would wait for its own owner through a chain of other owners. The search
    /// follows only POSIX owners, because `flock(2)` detects no deadlocks.
    fn would_deadlock(&self, ino: Ino, request: &LockHolder) -> bool {
        let requester = Claimant::of(request);
        let mut pending = self.get(ino).map(|locks| locks.blockers(request)).unwrap_or_default();
        let mut seen: BTreeSet<Claimant> = pending.iter().copied().collect();
        while let Some(claimant) = pending.pop() {
            if claimant == requester {
                return true;
            }
            if matches!(claimant.owner, LockOwner::Posix(_)) {
                for blocker in self.blockers_of(claimant) {
                    let is_new = seen.insert(blocker);
                    if is_new {
                        pending.push(blocker);
                    }
                }
            }
        }
        false
    }

    /// The owners that block any request of this owner, over all inodes: the edges of the wait-for graph.
    fn blockers_of(&self, claimant: Claimant) -> impl Iterator<Item = Claimant> + '_ {
        let inodes = self.waits.range((claimant, Ino(0))..).take_while(move |(waiter, _)| *waiter == claimant);
        inodes.filter_map(|(_, ino)| self.get(*ino)).flat_map(move |locks| locks.blockers_of(claimant))
    }
}

/// The effective range of a request. A flock always covers the whole file. A reversed range is refused.
fn normalized_range(owner: LockOwner, range: LockRange) -> Result<LockRange, Refusal> {
    match owner {
        LockOwner::Flock(_) => Ok(LockRange { start: 0, end: u64::MAX }),
        LockOwner::Posix(_) if range.start <= range.end => Ok(range),
        LockOwner::Posix(_) => Err(Refusal::Invalid),
    }
}

fn sessions_of(locks: &InodeLocks) -> BTreeSet<SessionId> {
    let holding = locks.held().iter().map(|held| held.lock.session);
    let waiting = locks.waiting().iter().map(|waiter| waiter.session);
    holding.chain(waiting).collect()
}

fn waiters_of(locks: &InodeLocks) -> BTreeSet<Claimant> {
    locks.waiting().iter().map(Claimant::of).collect()
}

/// The hash of an inode's locks. It is 0 for the default value, which is not stored, so that the sum depends only on
/// the stored inodes.
fn hash_of_inode(ino: Ino, locks: &InodeLocks) -> u128 {
    if *locks == InodeLocks::default() {
        return 0;
    }
    hash_of(&(ino, locks))
}
