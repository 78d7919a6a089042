//! The locks of all inodes, with their indexes, their hash, and the counter of fencing tokens.

use super::inode::{Claimant, InodeLocks};
use crate::state::hash::hash_of;
use crate::{Broken, Ino, LogIndex, SessionId, ensure};
use imbl::{OrdMap, OrdSet};
use std::collections::BTreeSet;
use std::sync::Arc;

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
    pub(super) inodes: OrdMap<Ino, Arc<InodeLocks>>,
    /// An index of the inodes on which each session holds a lock or waits for one.
    pub(super) sessions: OrdSet<(SessionId, Ino)>,
    /// An index of the inodes on which each owner waits, for the detection of deadlocks.
    pub(super) waits: OrdSet<(Claimant, Ino)>,
    hash: u128,
    /// The lowest fencing token that the next exclusive grant, on any inode, may get. 0 before format 6.
    pub(super) next_token: u64,
}

impl Locks {
    pub fn next_token(&self) -> u64 {
        self.next_token
    }

    /// Let later exclusive grants get at least this index as their token. From format 6 on, the state calls this before
    /// the command of each entry.
    pub(crate) fn raise_tokens(&mut self, index: LogIndex) {
        self.next_token = self.next_token.max(index.0);
    }

    pub(crate) fn get(&self, ino: Ino) -> Option<&InodeLocks> {
        self.inodes.get(&ino).map(|locks| &**locks)
    }

    /// Edit the locks of an inode. Then grant the requests that are no longer blocked, and update the indexes and the
    /// hash. Every change of locks uses this function.
    pub(super) fn change<R>(&mut self, ino: Ino, edit: impl FnOnce(&mut InodeLocks) -> R) -> R {
        let before = self.inodes.get(&ino).cloned().unwrap_or_default();
        let mut after = InodeLocks::clone(&before);
        let result = edit(&mut after);

        after.grant_waiters(self.next_token);
        // Before format 6, each inode counts its own grants, and `next_token` must stay 0.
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

    /// Equal contents have equal hashes, whatever changes led to them.
    pub fn hash(&self) -> u128 {
        self.hash
    }

    /// All inodes with locks, waiters or a last fencing token, by number.
    pub fn export(&self) -> impl Iterator<Item = (Ino, &InodeLocks)> {
        self.inodes.iter().map(|(ino, locks)| (*ino, &**locks))
    }

    /// Fails if the inode violates an invariant or was added before.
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
}

fn sessions_of(locks: &InodeLocks) -> BTreeSet<SessionId> {
    let holding = locks.held().iter().map(|held| held.lock.session);
    let waiting = locks.waiting().iter().map(|waiter| waiter.session);
    holding.chain(waiting).collect()
}

fn waiters_of(locks: &InodeLocks) -> BTreeSet<Claimant> {
    locks.waiting().iter().map(Claimant::of).collect()
}

/// 0 for the default value, which is not stored, so that the sum depends only on the stored inodes.
fn hash_of_inode(ino: Ino, locks: &InodeLocks) -> u128 {
    if *locks == InodeLocks::default() {
        return 0;
    }
    hash_of(&(ino, locks))
}
