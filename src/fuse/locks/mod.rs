//! The locks of this mount: which owner holds or requests locks on which inode, and through which handle.
//!
//! The cluster grants the locks, but a close must end them, and only the mount sees a close.
//! [`operations::locks`](crate::operations::locks) sends the commands; this module keeps the records. The kernel's
//! number for an owner stands for a process with a classic `fcntl` lock, and for an open file with `flock`.
//!
//! Invariants:
//!
//! * A request is *counted*, as pending in this table, from before it is sent until its outcome is known.
//! * A granted request is then recorded as a held lock. So is a request that has timed out but may have been granted.
//! * A refused request leaves no entry: its handle is as if it had never requested a lock.
//!
//! So the table has every lock that the cluster may hold for this mount, and a close needs only the table to decide
//! what to release.
//!
//! | module | contents |
//! |---|---|
//! | `requests` | how a request is counted, granted, abandoned and unlocked |
//! | `releases` | which locks a close ends |
//! | `ranges` | what one requester has locked |
//! | `claims` `indexes` | files that only one mount at a time may lock, and how they are recognized |

pub mod claims;
pub mod indexes;
mod ranges;
mod releases;
mod requests;
#[cfg(test)]
mod tests;

pub use requests::Begin;

use indexes::Indexes;
use keelfs_fs::{Ino, LockMode, LockOwner, LockRange, Locks, SessionId};
use parking_lot::Mutex;
use ranges::GrantedRanges;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use tokio::sync::Notify;

/// A standby program may try a lock for ever, and each refused command costs an entry in the log. So after this many
/// refusals a lock counts as *polled*: each further try begins with a query, and sends the command only if the lock is
/// free.
const POLLED_AFTER_REFUSALS: u32 = 10;
/// Once a refused lock was found free, it counts as polled only after this many further refusals. Such a lock may be
/// free only for a moment between two holders, and the command after a query would come too late each time.
const POLLED_AGAIN_AFTER_REFUSALS: u32 = 10_000;
/// At this limit, all counts of refusals are cleared.
const REFUSED_LOCKS_MAX: usize = 10_000;

/// A lock that a program tries to get without waiting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WantedLock {
    pub ino: Ino,
    pub range: LockRange,
    pub mode: LockMode,
}

#[derive(Default)]
pub struct LockTable {
    state: Mutex<TableState>,
    release_notify: Notify,
    /// See [`LockTable::cancels`].
    cancels: AtomicU64,
    indexes: Indexes,
    claimed: Mutex<ClaimedLocks>,
    /// For each lock that was refused: after how many further refusals it counts as polled.
    refusals_left: Mutex<BTreeMap<WantedLock, u32>>,
}

#[derive(Default)]
struct TableState {
    entries: HashMap<Ino, Vec<LockEntry>>,
    /// The number of releases in progress, by inode.
    releasing: HashMap<Ino, usize>,
    /// The number of requests that were granted so far, on any inode. It numbers the grants, so that an unlock can tell
    /// earlier grants from later ones.
    grants: u64,
    /// The inodes that this mount has claimed, or may have claimed.
    claims: HashMap<Ino, Claim>,
}

#[derive(Clone, Copy)]
enum Claim {
    GrantedIn(SessionId),
    /// The command has timed out. The cluster may have granted the claim, so it must be released.
    Unknown,
}

/// The locks of this mount's programs on claimed files.
#[derive(Default)]
struct ClaimedLocks {
    /// The session of the claims.
    session: SessionId,
    locks: Locks,
}

/// A *requester*: who requests locks on an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requester {
    pub owner: LockOwner,
    pub handle: u64,
    pub session: SessionId,
}

#[derive(Debug)]
struct LockEntry {
    requester: Requester,
    pending: usize,
    /// The number of pending requests whose caller was killed.
    abandoned: usize,
    granted: GrantedRanges,
    /// The mount keeps these locks itself, under its [claim](claims) of the file.
    is_claimed: bool,
}

impl LockTable {
    pub fn indexes(&self) -> &Indexes {
        &self.indexes
    }

    pub(crate) fn is_polled(&self, lock: WantedLock) -> bool {
        self.refusals_left.lock().get(&lock) == Some(&0)
    }

    pub(crate) fn note_refused(&self, lock: WantedLock) {
        let mut locks = self.refusals_left.lock();
        if locks.len() >= REFUSED_LOCKS_MAX {
            locks.clear();
        }
        let left = locks.entry(lock).or_insert(POLLED_AFTER_REFUSALS);
        *left = left.saturating_sub(1);
    }

    /// The lock was granted, or a query has found it free.
    pub(crate) fn note_free(&self, lock: WantedLock) {
        if let Some(left) = self.refusals_left.lock().get_mut(&lock) {
            *left = POLLED_AGAIN_AFTER_REFUSALS;
        }
    }

    /// The session in which locks were taken through this handle. `None`: the handle has no locks.
    pub fn session(&self, ino: Ino, handle: u64) -> Option<SessionId> {
        let state = self.state.lock();
        let holds = |entry: &&LockEntry| entry.requester.handle == handle && entry.granted.is_any();
        state.entries.get(&ino)?.iter().find(holds).map(|entry| entry.requester.session)
    }

    /// This stays true if the cluster has dropped the locks because their session has ended.
    pub fn holds(&self, ino: Ino, requester: Requester) -> bool {
        self.state.lock().entry(ino, requester).is_some_and(|entry| entry.granted.is_any())
    }

    pub fn is_held_by(&self, ino: Ino, owner: LockOwner) -> bool {
        let is_own = |entry: &LockEntry| entry.requester.owner == owner && entry.granted.is_any();
        self.state.lock().entries.get(&ino).is_some_and(|entries| entries.iter().any(is_own))
    }

    /// Whether the cluster may have a lock of this owner on the inode, or may still grant one. Releases are not
    /// recorded by owner, so the answer is yes during any release on the inode.
    pub(crate) fn may_be_held_by(&self, ino: Ino, owner: LockOwner) -> bool {
        let state = self.state.lock();
        let mut entries = state.entries.get(&ino).into_iter().flatten();
        state.releasing.contains_key(&ino) || entries.any(|entry| entry.requester.owner == owner && entry.is_active())
    }

    pub fn is_locked(&self, ino: Ino) -> bool {
        self.state.lock().entries.get(&ino).is_some_and(|entries| entries.iter().any(|entry| entry.granted.is_any()))
    }
}

impl TableState {
    fn entry(&mut self, ino: Ino, requester: Requester) -> Option<&mut LockEntry> {
        self.entries.get_mut(&ino)?.iter_mut().find(|entry| entry.requester == requester)
    }

    fn remove_idle(&mut self, ino: Ino) {
        let Some(entries) = self.entries.get_mut(&ino) else { return };
        entries.retain(LockEntry::is_active);
        if entries.is_empty() {
            self.entries.remove(&ino);
        }
    }
}

impl LockEntry {
    fn is_active(&self) -> bool {
        self.pending > 0 || self.granted.is_any()
    }
}
