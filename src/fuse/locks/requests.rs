//! A request for a lock, from before it is sent until its outcome is known.
//!
//! If the caller is killed in between, the request is *abandoned*. The cluster may still grant it, and the mount must
//! then release that lock. Such a request goes through [`LockTable::abandon`], [`LockTable::must_release`] if it was
//! granted, and [`LockTable::abandoned_ended`].

use super::ranges::{GrantedRanges, LockGrant};
use super::{LockEntry, LockTable, Requester, TableState};
use keelfs_fs::{Ino, LockOwner, LockRange};
use std::sync::atomic::Ordering;

/// Whether a request may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begin {
    /// It may be sent, and is counted until [`LockTable::end`].
    Counted,
    /// Locks of a closed file are being released on the inode. Try again after that.
    Releasing,
    /// The handle has lost locks with their session. It may take no new ones, so that its program cannot continue as if
    /// it had held them all along.
    Lapsed,
    /// The kernel has reused the owner number of a closed file, before reporting that close. The cluster still has the
    /// closed file's locks, and would take them for the requester's. So the mount must release the owner's old locks,
    /// call [`LockTable::release_ended`], and try again.
    Reused,
}

impl LockTable {
    /// Count a request that is about to be sent.
    pub fn begin(&self, ino: Ino, requester: Requester) -> Begin {
        let mut state = self.state.lock();
        if state.releasing.contains_key(&ino) {
            return Begin::Releasing;
        }

        if state.has_lapsed(ino, requester) {
            return Begin::Lapsed;
        }

        // The owner of an `flock` has one handle, so another handle is that of an earlier file, which was closed.
        if matches!(requester.owner, LockOwner::Flock(_)) {
            let had_grants = state.clear_grants_of_other_handles(ino, requester);
            if had_grants {
                let released_owners = 1;
                state.release_started(ino, released_owners);
                return Begin::Reused;
            }
        }

        // An unlock must go to where the lock is kept, so an existing entry keeps its `is_claimed`.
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

    pub fn abandon(&self, ino: Ino, requester: Requester) {
        let mut state = self.state.lock();
        if let Some(entry) = state.entry(ino, requester) {
            entry.abandoned += 1;
        }
    }

    /// An abandoned request has got a lock on `range`. Returns whether the mount must release that lock.
    ///
    /// * `true`: the request stays counted until the mount has released the lock, and calls
    ///   [`LockTable::abandoned_ended`].
    /// * `false`: the owner has other locks on the inode, or requests that are not abandoned. An unlock could remove
    ///   those too. So this call ends the request, and records its lock as held until the owner closes the file.
    pub fn must_release(&self, ino: Ino, requester: Requester, range: LockRange) -> bool {
        let mut state = self.state.lock();
        let entries = state.entries.get(&ino).into_iter().flatten();
        let mut of_owner = entries.filter(|entry| entry.requester.owner == requester.owner);
        // `pending` includes the abandoned requests.
        let has_living_caller = |entry: &LockEntry| entry.pending > entry.abandoned;
        let is_in_use = of_owner.any(|entry| entry.granted.is_any() || has_living_caller(entry));
        if is_in_use {
            state.abandoned_ended(ino, requester, Some(range));
        }
        !is_in_use
    }

    /// An abandoned request got no lock, or its lock has been released.
    pub fn abandoned_ended(&self, ino: Ino, requester: Requester) {
        self.state.lock().abandoned_ended(ino, requester, None);
    }

    /// The number of the latest grant, for [`LockTable::unlocked`].
    pub fn grants(&self) -> u64 {
        self.state.lock().grants
    }

    /// `up_to` is what [`LockTable::grants`] returned before the unlock was sent.
    pub fn unlocked(&self, ino: Ino, owner: LockOwner, range: LockRange, up_to: u64) {
        let mut state = self.state.lock();
        let entries = state.entries.get_mut(&ino).into_iter().flatten();
        for entry in entries.filter(|entry| entry.requester.owner == owner) {
            entry.granted.unlocked(range, up_to);
        }
        state.remove_idle(ino);
    }

    /// The number of lock waits that this mount has cancelled or is about to cancel.
    ///
    /// A cancel ends every wait of an owner for a range, also those of the owner's other threads. If the owner has an
    /// older lock on the range, such as a shared one, the cancelled wait even looks granted. So a thread reads this
    /// number before and after its wait. If the number is unchanged, the wait was not cancelled.
    pub fn cancels(&self) -> u64 {
        self.cancels.load(Ordering::SeqCst)
    }

    /// Must be called before a cancel is sent.
    pub fn count_cancel(&self) {
        self.cancels.fetch_add(1, Ordering::SeqCst);
    }
}

impl TableState {
    fn has_lapsed(&self, ino: Ino, requester: Requester) -> bool {
        let entries = self.entries.get(&ino).into_iter().flatten();
        let mut of_handle = entries.filter(|entry| entry.requester.handle == requester.handle);
        of_handle.any(|entry| entry.granted.is_any() && entry.requester.session != requester.session)
    }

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

    /// Returns whether there were any.
    fn clear_grants_of_other_handles(&mut self, ino: Ino, requester: Requester) -> bool {
        let is_other_handle = |other: Requester| other.owner == requester.owner && other.handle != requester.handle;
        let entries = self.entries.get_mut(&ino).into_iter().flatten();
        let mut had_grants = false;
        for entry in entries.filter(|entry| is_other_handle(entry.requester)) {
            had_grants |= entry.granted.is_any();
            entry.granted.clear();
        }
        self.remove_idle(ino);
        had_grants
    }
}
