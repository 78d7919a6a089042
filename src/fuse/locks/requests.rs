//! A request for a lock, from before it is sent until its outcome is known.
//!
//! [`LockTable::begin`] counts a request, and [`LockTable::end`] records what it got. If the caller is killed in
//! between, the request is *abandoned*. The cluster may still grant it, and the mount must then release that lock.

use super::ranges::{GrantedRanges, LockGrant};
use super::{LockEntry, LockTable, Requester, TableState};
use keelfs_fs::{Ino, LockOwner, LockRange};
use std::sync::atomic::Ordering;

/// Whether a request may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begin {
    /// It may be sent, and is counted until [`LockTable::end`].
    Counted,
    /// Locks on the inode are being released. Try again after that.
    Releasing,
    /// It may not be sent through this handle, because the session in which the handle held locks has ended.
    Lapsed,
    /// The kernel has reused the owner number of an open file that was closed. The locks of the closed file must be
    /// released first. That release counts as in progress until [`LockTable::release_ended`].
    Reused,
}

impl LockTable {
    /// Count a request that is about to be sent.
    pub fn begin(&self, ino: Ino, requester: Requester) -> Begin {
        let mut state = self.state.lock();
        if state.releasing.contains_key(&ino) {
            return Begin::Releasing;
        }

        let entries = state.entries.entry(ino).or_default();
        let has_lapsed = |other: Requester| other.handle == requester.handle && other.session != requester.session;
        if entries.iter().any(|entry| entry.granted.is_any() && has_lapsed(entry.requester)) {
            return Begin::Lapsed;
        }

        // The owner of an `flock` is one open file. So the same owner with another handle is a file that was closed.
        if matches!(requester.owner, LockOwner::Flock(_)) {
            let is_closed = |other: Requester| other.owner == requester.owner && other.handle != requester.handle;
            let had_grants = state.take_granted(ino, is_closed);
            if had_grants {
                state.release_started(ino, 1);
                return Begin::Reused;
            }
        }

        let is_claimed = state.needs_claim(ino, requester.owner, &self.indexes);
        let entries = state.entries.entry(ino).or_default();
        match entries.iter_mut().find(|entry| entry.requester == requester) {
            Some(entry) => entry.pending += 1,
            None => entries.push(LockEntry {
                requester,
                pending: 1,
                abandoned: 0,
                granted: GrantedRanges::default(),
                is_claimed,
            }),
        }
        Begin::Counted
    }

    /// A counted request has ended. `granted`: the range that it got, or may have got.
    pub fn end(&self, ino: Ino, requester: Requester, granted: Option<LockRange>) {
        self.state.lock().end(ino, requester, granted);
    }

    /// The caller of a counted request was killed.
    pub fn abandon(&self, ino: Ino, requester: Requester) {
        let mut state = self.state.lock();
        if let Some(entry) = state.entry(ino, requester) {
            entry.abandoned += 1;
        }
    }

    /// Whether the lock that an abandoned request got must be released. If so, the request stays counted until
    /// [`LockTable::abandoned_ended`]. If the owner has other locks or requests on the inode that are not abandoned,
    /// this lock cannot be distinguished from them. Then it counts as held, and is released when the owner closes the
    /// file.
    pub fn must_release(&self, ino: Ino, requester: Requester, range: LockRange) -> bool {
        let mut state = self.state.lock();
        let entries = state.entries.get(&ino).into_iter().flatten();
        let mut own = entries.filter(|entry| entry.requester.owner == requester.owner);
        let is_in_use = own.any(|entry| entry.granted.is_any() || entry.pending > entry.abandoned);
        if is_in_use {
            state.abandoned_ended(ino, requester, Some(range));
        }
        !is_in_use
    }

    /// An abandoned request got no lock, or its lock has been released.
    pub fn abandoned_ended(&self, ino: Ino, requester: Requester) {
        self.state.lock().abandoned_ended(ino, requester, None);
    }

    /// The number of the latest grant.
    pub fn grants(&self) -> u64 {
        self.state.lock().grants
    }

    /// The owner has unlocked a range. This removes the grants up to the number `up_to`, and keeps later ones.
    pub fn unlocked(&self, ino: Ino, owner: LockOwner, range: LockRange, up_to: u64) {
        let mut state = self.state.lock();
        let entries = state.entries.get_mut(&ino).into_iter().flatten();
        for entry in entries.filter(|entry| entry.requester.owner == owner) {
            entry.granted.unlocked(range, up_to);
        }
        state.remove_idle(ino);
    }

    /// The number of lock waits that this mount has cancelled or is about to cancel. A cancel ends every wait of an
    /// owner for a range, including those of its other threads. If this number has not changed, no wait was cancelled
    /// on behalf of another.
    pub fn cancels(&self) -> u64 {
        self.cancels.load(Ordering::SeqCst)
    }

    /// Must be called before a cancel is sent.
    pub fn count_cancel(&self) {
        self.cancels.fetch_add(1, Ordering::SeqCst);
    }
}

impl TableState {
    fn end(&mut self, ino: Ino, requester: Requester, granted: Option<LockRange>) {
        if granted.is_some() {
            self.grants += 1;
        }
        let number = self.grants;
        if let Some(entry) = self.entry(ino, requester) {
            entry.pending = entry.pending.saturating_sub(1);
            if let Some(range) = granted {
                entry.granted.add(LockGrant { number, range });
            }
        }
        self.remove_idle(ino);
    }

    fn abandoned_ended(&mut self, ino: Ino, requester: Requester, granted: Option<LockRange>) {
        if let Some(entry) = self.entry(ino, requester) {
            entry.abandoned = entry.abandoned.saturating_sub(1);
        }
        self.end(ino, requester, granted);
    }

    /// Remove the grants of the chosen requesters. Returns whether there were any.
    fn take_granted(&mut self, ino: Ino, chosen: impl Fn(Requester) -> bool) -> bool {
        let entries = self.entries.get_mut(&ino).into_iter().flatten().filter(|entry| chosen(entry.requester));
        let mut had_grants = false;
        for entry in entries {
            had_grants |= entry.granted.take();
        }
        self.remove_idle(ino);
        had_grants
    }
}
