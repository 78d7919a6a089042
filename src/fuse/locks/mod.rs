//! The locks of this mount: which owner holds or requests locks on which inode, and through which handle.
//!
//! A request is counted from before it is sent until its outcome is known. So under one mutex, a close can decide which
//! locks must be released. A refused request leaves no trace: its handle is as if it had never requested a lock. A lock
//! whose outcome is unknown counts as held.

pub mod claims;

use claims::{CLAIMANT, Indexes};
use keelfs_fs::{Ino, LockOwner, LockRange, SessionId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// Limit of ranges that are recorded for one requester. If there are more, they count as one lock on the whole file.
const RANGES_MAX: usize = 64;
const WHOLE_FILE: LockRange = LockRange { start: 0, end: u64::MAX };

#[derive(Default)]
pub struct LockTable {
    state: Mutex<State>,
    release_notify: Notify,
    cancels: AtomicU64,
    pub indexes: Indexes,
    pub claimed: claims::ClaimedLocks,
}

#[derive(Default)]
struct State {
    entries: HashMap<Ino, Vec<Entry>>,
    /// The number of releases in progress, by inode.
    releasing: HashMap<Ino, usize>,
    /// The number of requests that were granted so far, on any inode.
    grants: u64,
    /// The inodes that this mount has claimed, and in which session. `None`: the outcome of the claim is unknown.
    claims: HashMap<Ino, Option<SessionId>>,
}

/// Identifies who requests locks on an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requester {
    pub owner: LockOwner,
    pub handle: u64,
    pub session: SessionId,
}

/// The requests and locks of one requester on an inode.
#[derive(Debug)]
struct Entry {
    requester: Requester,
    /// The number of requests without an outcome.
    pending: usize,
    /// The number of pending requests whose caller was killed. What they get must be released.
    abandoned: usize,
    granted: Granted,
    /// The mount keeps these locks, under its claim.
    is_claimed: bool,
}

/// The ranges that were granted and not unlocked since. They include everything that is held, and may include more.
#[derive(Debug, Default)]
struct Granted(Vec<Grant>);

#[derive(Clone, Copy, Debug)]
struct Grant {
    /// The value of [`State::grants`] after this grant.
    number: u64,
    range: LockRange,
}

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
        let has_lapsed = |r: Requester| r.handle == requester.handle && r.session != requester.session;
        if entries.iter().any(|entry| entry.granted.is_any() && has_lapsed(entry.requester)) {
            return Begin::Lapsed;
        }
        let is_closed = |r: Requester| r.owner == requester.owner && r.handle != requester.handle;
        if matches!(requester.owner, LockOwner::Flock(_)) && state.take_granted(ino, is_closed) {
            state.release_started(ino, 1);
            return Begin::Reused;
        }
        let is_claimed = state.needs_claim(ino, requester.owner, &self.indexes);
        let entries = state.entries.entry(ino).or_default();
        match entries.iter_mut().find(|entry| entry.requester == requester) {
            Some(entry) => entry.pending += 1,
            None => {
                entries.push(Entry { requester, pending: 1, abandoned: 0, granted: Granted::default(), is_claimed })
            }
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
        let mut own = state.entries.get(&ino).into_iter().flatten().filter(|e| e.requester.owner == requester.owner);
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

    /// The session in which locks were taken through this handle.
    pub fn session(&self, ino: Ino, handle: u64) -> Option<SessionId> {
        let state = self.state.lock();
        let holds = |entry: &&Entry| entry.requester.handle == handle && entry.granted.is_any();
        state.entries.get(&ino)?.iter().find(holds).map(|entry| entry.requester.session)
    }

    /// Whether this requester has locks that it has not given up. They may be lost.
    pub fn holds(&self, ino: Ino, requester: Requester) -> bool {
        self.state.lock().entry(ino, requester).is_some_and(|entry| entry.granted.is_any())
    }

    /// Whether a program on this mount holds a lock on the inode.
    pub fn is_locked(&self, ino: Ino) -> bool {
        self.state.lock().entries.get(&ino).is_some_and(|entries| entries.iter().any(|entry| entry.granted.is_any()))
    }

    /// The number of the latest grant.
    pub fn grants(&self) -> u64 {
        self.state.lock().grants
    }

    /// The owner has unlocked a range. This removes the grants up to the number `up_to`, and keeps later ones.
    pub fn unlocked(&self, ino: Ino, owner: LockOwner, range: LockRange, up_to: u64) {
        let mut state = self.state.lock();
        let entries = state.entries.get_mut(&ino).into_iter().flatten();
        entries.filter(|entry| entry.requester.owner == owner).for_each(|entry| entry.granted.unlocked(range, up_to));
        state.remove_idle(ino);
    }

    /// A process has closed a descriptor of the inode. This ends all its fcntl locks on the inode, whichever descriptor
    /// they were taken through. Returns the owners to release.
    pub fn flushed(&self, ino: Ino, owner: u64) -> Vec<LockOwner> {
        self.take_owners(ino, |requester| requester.owner == LockOwner::Posix(owner), |_| false)
    }

    /// The last descriptor of a handle was closed. This ends all locks that were taken through it. The kernel reports
    /// the close late, and may have given the owner number to another open file by then. So an owner that uses the
    /// inode through another handle is kept, and released with that handle. Returns the owners to release.
    pub fn released(&self, ino: Ino, handle: u64) -> Vec<LockOwner> {
        self.take_owners(ino, |requester| requester.handle == handle, |requester| requester.handle != handle)
    }

    /// The mount has ended. Returns all owners.
    pub fn all_released(&self) -> Vec<(Ino, LockOwner)> {
        let inodes: Vec<Ino> = self.state.lock().entries.keys().copied().collect();
        let owners = |ino| self.take_owners(ino, |_| true, |_| false).into_iter().map(move |owner| (ino, owner));
        inodes.into_iter().flat_map(owners).collect()
    }

    /// Remove the grants of the `chosen` requesters. Returns their owners without duplicates, except those that `users`
    /// hold or request locks for. If no program needs the claim any more, the claimant is among them. The release of
    /// the returned owners counts as in progress. Pending requests stay counted, because they may be granted later.
    fn take_owners(
        &self,
        ino: Ino,
        chosen: impl Fn(&Requester) -> bool,
        users: impl Fn(&Requester) -> bool,
    ) -> Vec<LockOwner> {
        let mut state = self.state.lock();
        let mut entries: Vec<&mut Entry> = state.entries.get_mut(&ino).into_iter().flatten().collect();
        let held =
            entries.iter_mut().filter_map(|e| (chosen(&e.requester) && e.granted.take()).then_some(e.requester.owner));
        let mut owners: Vec<LockOwner> = held.collect();
        let is_used = |owner: &LockOwner| {
            entries.iter().any(|e| e.requester.owner == *owner && users(&e.requester) && e.is_active())
        };
        owners.retain(|owner| !is_used(owner));
        owners.sort_unstable();
        owners.dedup();
        owners.extend(state.take_unused_claim(ino));
        state.release_started(ino, owners.len());
        state.remove_idle(ino);
        owners
    }

    /// Whether this mount must claim the inode before this owner may lock it. The answer stays the same while a
    /// request is counted or a lock is held, whatever names the file gets: a lock must end where it was taken.
    pub fn needs_claim(&self, ino: Ino, owner: LockOwner) -> bool {
        self.state.lock().needs_claim(ino, owner, &self.indexes)
    }

    /// The session in which this mount is known to have claimed the inode.
    pub fn claim_session(&self, ino: Ino) -> Option<SessionId> {
        self.state.lock().claims.get(&ino).copied().flatten()
    }

    /// Record a claim that was made for a counted request. `None`: its outcome is unknown.
    pub fn set_claimed(&self, ino: Ino, session: Option<SessionId>) {
        self.state.lock().claims.insert(ino, session);
    }

    /// Remove the claim if no program of this mount needs it any more. Returns its owner, whose release counts as in
    /// progress.
    pub fn take_unused_claim(&self, ino: Ino) -> Option<LockOwner> {
        let mut state = self.state.lock();
        let owner = state.take_unused_claim(ino)?;
        state.release_started(ino, 1);
        Some(owner)
    }

    pub fn is_releasing(&self, ino: Ino) -> bool {
        self.state.lock().releasing.contains_key(&ino)
    }

    /// A release on the inode is in progress until [`LockTable::release_ended`].
    pub fn release_started(&self, ino: Ino) {
        self.state.lock().release_started(ino, 1);
    }

    pub fn release_ended(&self, ino: Ino) {
        let mut state = self.state.lock();
        if let Some(count) = state.releasing.get_mut(&ino) {
            *count -= 1;
            if *count == 0 {
                state.releasing.remove(&ino);
            }
        }
        self.release_notify.notify_waiters();
    }

    /// Wait until no release on the inode is in progress.
    pub async fn wait_for_releases(&self, ino: Ino) {
        loop {
            let ended = self.release_notify.notified();
            if !self.is_releasing(ino) {
                return;
            }
            ended.await;
        }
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

impl State {
    fn needs_claim(&self, ino: Ino, owner: LockOwner, indexes: &Indexes) -> bool {
        if matches!(owner, LockOwner::Flock(_)) {
            return false;
        }
        if self.claims.contains_key(&ino) {
            return true;
        }
        let mut entries = self.entries.get(&ino).into_iter().flatten();
        match entries.find(|entry| matches!(entry.requester.owner, LockOwner::Posix(_))) {
            Some(earlier) => earlier.is_claimed,
            None => indexes.contains(ino),
        }
    }

    fn end(&mut self, ino: Ino, requester: Requester, granted: Option<LockRange>) {
        self.grants += u64::from(granted.is_some());
        let number = self.grants;
        if let Some(entry) = self.entry(ino, requester) {
            entry.pending = entry.pending.saturating_sub(1);
            granted.into_iter().for_each(|range| entry.granted.add(Grant { number, range }));
        }
        self.remove_idle(ino);
    }

    fn abandoned_ended(&mut self, ino: Ino, requester: Requester, granted: Option<LockRange>) {
        if let Some(entry) = self.entry(ino, requester) {
            entry.abandoned = entry.abandoned.saturating_sub(1);
        }
        self.end(ino, requester, granted);
    }

    fn release_started(&mut self, ino: Ino, owners: usize) {
        if owners > 0 {
            *self.releasing.entry(ino).or_default() += owners;
        }
    }

    fn take_unused_claim(&mut self, ino: Ino) -> Option<LockOwner> {
        let mut entries = self.entries.get(&ino).into_iter().flatten();
        if entries.any(|entry| matches!(entry.requester.owner, LockOwner::Posix(_)) && entry.is_active()) {
            return None;
        }
        self.claims.remove(&ino).map(|_| CLAIMANT)
    }

    /// Remove the grants of the chosen requesters. Returns whether there were any.
    fn take_granted(&mut self, ino: Ino, chosen: impl Fn(Requester) -> bool) -> bool {
        let entries = self.entries.get_mut(&ino).into_iter().flatten().filter(|entry| chosen(entry.requester));
        let held = entries.filter_map(|entry| entry.granted.take().then_some(())).count();
        self.remove_idle(ino);
        held > 0
    }

    fn entry(&mut self, ino: Ino, requester: Requester) -> Option<&mut Entry> {
        self.entries.get_mut(&ino)?.iter_mut().find(|entry| entry.requester == requester)
    }

    /// Remove the entries that neither hold nor request a lock.
    fn remove_idle(&mut self, ino: Ino) {
        let Some(entries) = self.entries.get_mut(&ino) else { return };
        entries.retain(Entry::is_active);
        if entries.is_empty() {
            self.entries.remove(&ino);
        }
    }
}

impl Entry {
    fn is_active(&self) -> bool {
        self.pending > 0 || self.granted.is_any()
    }
}

impl Granted {
    fn is_any(&self) -> bool {
        !self.0.is_empty()
    }

    /// Remove all ranges. Returns whether there were any.
    fn take(&mut self) -> bool {
        !std::mem::take(&mut self.0).is_empty()
    }

    fn add(&mut self, grant: Grant) {
        // The new grant replaces the older ones that it covers, whatever their mode.
        self.0.retain(|older| !(grant.range.start <= older.range.start && older.range.end <= grant.range.end));
        self.0.push(grant);
        self.limit();
    }

    fn unlocked(&mut self, range: LockRange, up_to: u64) {
        let (older, mut left): (Vec<Grant>, Vec<Grant>) = self.0.iter().partition(|grant| grant.number <= up_to);
        for grant in older {
            left.extend(outside(grant.range, range).map(|range| Grant { range, ..grant }));
        }
        self.0 = left;
        self.limit();
    }

    fn limit(&mut self) {
        if self.0.len() > RANGES_MAX {
            let number = self.0.iter().map(|grant| grant.number).max().unwrap_or_default();
            self.0 = vec![Grant { number, range: WHOLE_FILE }];
        }
    }
}

/// The parts of `range` before and after `other`. Both ends belong to a range.
fn outside(range: LockRange, other: LockRange) -> impl Iterator<Item = LockRange> {
    let before = other.start.checked_sub(1).map(|last| LockRange { end: range.end.min(last), ..range });
    let after = other.end.checked_add(1).map(|first| LockRange { start: range.start.max(first), ..range });
    before.into_iter().chain(after).filter(|range| range.start <= range.end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    const INO: Ino = Ino(7);

    fn requester(owner: LockOwner, handle: u64) -> Requester {
        Requester { owner, handle, session: SessionId(1) }
    }

    fn lock(table: &LockTable, requester: Requester) {
        assert_eq!(table.begin(INO, requester), Begin::Counted);
        table.end(INO, requester, Some(WHOLE_FILE));
    }

    /// The kernel releases a handle some time after the close. Locks that the process has taken since must stay.
    #[test]
    fn a_late_release_keeps_locks_that_were_taken_after_the_close() {
        let (table, process) = (LockTable::default(), LockOwner::Posix(1));
        lock(&table, requester(process, 3));
        assert_eq!(table.flushed(INO, 1), [process]);
        table.release_ended(INO);
        lock(&table, requester(process, 4));
        assert!(table.released(INO, 3).is_empty());
        assert_eq!(table.released(INO, 4), [process]);
    }

    /// The kernel identifies the owner by a number of the open file. It may reuse the number before it reports the
    /// close.
    #[test]
    fn a_late_release_keeps_the_locks_of_a_file_that_reuses_the_owner_number() {
        let table = LockTable::default();
        let (flock, description) = (LockOwner::Flock(9), LockOwner::Posix(9));
        lock(&table, requester(flock, 3));
        assert_eq!(table.begin(INO, requester(flock, 4)), Begin::Reused);
        assert_eq!(table.begin(INO, requester(flock, 4)), Begin::Releasing);
        table.release_ended(INO);
        lock(&table, requester(flock, 4));
        assert!(table.released(INO, 3).is_empty(), "its lock has been released");
        assert_eq!(table.released(INO, 4), [flock]);
        table.release_ended(INO);
        // This may also be one process with two handles, so the lock of the first stays until the second is closed.
        lock(&table, requester(description, 3));
        lock(&table, requester(description, 4));
        assert!(table.released(INO, 3).is_empty());
        assert_eq!(table.released(INO, 4), [description]);
        table.release_ended(INO);
        assert!(table.state.lock().entries.is_empty());
    }

    /// Otherwise a handle without locks could not be used after its session has ended.
    #[test]
    fn ranges_that_were_unlocked_one_by_one_are_not_held() {
        let (table, first) = (LockTable::default(), requester(LockOwner::Posix(1), 3));
        let range = |start, end| LockRange { start, end };
        let lock = |range| {
            assert_eq!(table.begin(INO, first), Begin::Counted);
            table.end(INO, first, Some(range));
        };
        let unlock = |range| table.unlocked(INO, first.owner, range, table.grants());
        let holds = || table.session(INO, 3).is_some();
        lock(range(0, 9));
        lock(range(20, u64::MAX));
        unlock(range(0, 4));
        unlock(range(6, 30));
        assert!(holds());
        unlock(range(5, 5));
        assert!(holds(), "from byte 31 on");
        unlock(range(31, u64::MAX));
        assert!(!holds());
        // More ranges than are recorded: the handle holds a lock until the whole file is unlocked.
        (0..=RANGES_MAX as u64).for_each(|number| lock(range(2 * number, 2 * number)));
        unlock(range(0, 4 * RANGES_MAX as u64));
        assert!(holds());
        unlock(WHOLE_FILE);
        assert!(!holds());
    }

    #[test]
    fn locks_that_no_flush_ends_are_released_with_the_handle() {
        let table = LockTable::default();
        let (description, flock) = (LockOwner::Posix(9), LockOwner::Flock(9));
        for owner in [description, flock, flock] {
            lock(&table, requester(owner, 3));
        }
        assert!(table.flushed(INO, 1).is_empty(), "a flush of another owner");
        assert_eq!(table.released(INO, 3), [description, flock]);
        assert_eq!(table.begin(INO, requester(flock, 4)), Begin::Releasing);
        table.release_ended(INO);
        table.release_ended(INO);
        assert!(!table.is_releasing(INO));
        assert!(table.state.lock().entries.is_empty());
    }

    /// Holds [L7].
    #[test]
    fn a_lapsed_handle_cannot_lock_until_it_is_reopened() {
        let (table, owner) = (LockTable::default(), LockOwner::Flock(1));
        lock(&table, requester(owner, 3));
        let later = Requester { session: SessionId(2), ..requester(owner, 3) };
        assert_eq!(table.begin(INO, later), Begin::Lapsed);
        lock(&table, Requester { owner: LockOwner::Flock(2), handle: 4, ..later });
        assert_eq!(table.session(INO, 3), Some(SessionId(1)));
    }

    /// Otherwise the handle could not be used after its session has ended, although it never held a lock.
    #[test]
    fn a_refused_request_leaves_no_trace() {
        let (table, first) = (LockTable::default(), requester(LockOwner::Flock(1), 3));
        assert_eq!(table.begin(INO, first), Begin::Counted);
        assert_eq!(table.session(INO, 3), None, "requested, not held");
        table.end(INO, first, None);
        let later = Requester { session: SessionId(2), ..first };
        lock(&table, later);
        assert_eq!(table.session(INO, 3), Some(SessionId(2)));
        assert_eq!(table.begin(INO, later), Begin::Counted);
        table.end(INO, later, None);
        assert_eq!(table.released(INO, 3), [first.owner], "a refusal does not end a lock");
    }

    /// Two threads of one owner. The order in which their requests end does not matter.
    #[test]
    fn a_refusal_does_not_hide_the_grant_of_another_thread() {
        for granted_first in [true, false] {
            let (table, requester) = (LockTable::default(), requester(LockOwner::Posix(1), 3));
            assert_eq!(table.begin(INO, requester), Begin::Counted);
            assert_eq!(table.begin(INO, requester), Begin::Counted);
            table.end(INO, requester, granted_first.then_some(WHOLE_FILE));
            table.end(INO, requester, (!granted_first).then_some(WHOLE_FILE));
            assert_eq!(table.flushed(INO, 1), [requester.owner]);
        }
    }

    #[test]
    fn locks_of_killed_threads_are_released_unless_another_thread_may_use_them() {
        let (table, requester) = (LockTable::default(), requester(LockOwner::Posix(1), 3));
        let abandoned = || {
            assert_eq!(table.begin(INO, requester), Begin::Counted);
            table.abandon(INO, requester);
        };
        // Two abandoned requests do not keep each other's locks.
        abandoned();
        abandoned();
        assert!(table.must_release(INO, requester, WHOLE_FILE));
        assert!(table.must_release(INO, requester, WHOLE_FILE));
        table.abandoned_ended(INO, requester);
        table.abandoned_ended(INO, requester);
        assert!(table.state.lock().entries.is_empty());
        // A third thread is alive.
        abandoned();
        assert_eq!(table.begin(INO, requester), Begin::Counted);
        assert!(!table.must_release(INO, requester, WHOLE_FILE));
        table.end(INO, requester, None);
        assert_eq!(table.flushed(INO, 1), [requester.owner], "it is released with the close");
        table.release_ended(INO);
        // The close came first.
        lock(&table, requester);
        abandoned();
        assert_eq!(table.flushed(INO, 1), [requester.owner]);
        assert!(table.must_release(INO, requester, WHOLE_FILE));
        table.abandoned_ended(INO, requester);
        assert!(table.state.lock().entries.is_empty());
    }

    /// One thread unlocks or closes while the request of another is pending.
    #[test]
    fn a_lock_that_is_granted_after_an_unlock_is_released_with_the_close() {
        let (table, requester) = (LockTable::default(), requester(LockOwner::Flock(1), 3));
        lock(&table, requester);
        let up_to = table.grants();
        lock(&table, requester);
        table.unlocked(INO, requester.owner, WHOLE_FILE, up_to);
        assert_eq!(table.session(INO, 3), Some(SessionId(1)));
        assert_eq!(table.begin(INO, requester), Begin::Counted);
        table.unlocked(INO, requester.owner, WHOLE_FILE, table.grants());
        assert_eq!(table.session(INO, 3), None);
        table.end(INO, requester, Some(WHOLE_FILE));
        assert_eq!(table.released(INO, 3), [requester.owner]);
    }

    #[test]
    fn a_claim_ends_with_the_last_lock() {
        let (table, one, other) =
            (LockTable::default(), requester(LockOwner::Posix(1), 3), requester(LockOwner::Posix(2), 4));
        lock(&table, one);
        table.set_claimed(INO, Some(SessionId(1)));
        assert_eq!(table.begin(INO, other), Begin::Counted);
        assert_eq!(table.flushed(INO, 1), [one.owner], "the other one needs the claim");
        table.release_ended(INO);
        assert_eq!((table.take_unused_claim(INO), table.claim_session(INO)), (None, Some(SessionId(1))));
        table.end(INO, other, None);
        assert_eq!(table.take_unused_claim(INO), Some(CLAIMANT));
        assert_eq!(table.begin(INO, other), Begin::Releasing);
        table.release_ended(INO);
        lock(&table, other);
        table.set_claimed(INO, None);
        assert!(table.needs_claim(INO, other.owner) && table.claim_session(INO).is_none());
        assert_eq!(table.released(INO, 4), [other.owner, CLAIMANT]);
        assert!(!table.needs_claim(INO, other.owner));
    }

    #[tokio::test]
    async fn a_lock_request_waits_for_releases_in_progress() {
        let table = Arc::new(LockTable::default());
        lock(&table, requester(LockOwner::Flock(1), 3));
        assert_eq!(table.released(INO, 3).len(), 1);
        let waiter = tokio::spawn({
            let table = table.clone();
            async move { table.wait_for_releases(INO).await }
        });
        tokio::task::yield_now().await;
        assert!(!waiter.is_finished());
        table.release_ended(INO);
        waiter.await.unwrap();
    }
}
