use super::claims::CLAIMANT;
use super::ranges::{RANGES_MAX, WHOLE_FILE};
use super::*;
use keelfs_fs::LockRange;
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

/// Otherwise the mount would leave out an unlock that is needed.
#[test]
fn an_owner_may_hold_a_lock_from_its_request_until_the_end_of_its_release() {
    for owner in [LockOwner::Posix(1), LockOwner::Flock(1)] {
        let table = LockTable::default();
        let requester = requester(owner, 3);
        assert_eq!(table.begin(INO, requester), Begin::Counted);
        assert!(table.may_be_held_by(INO, owner), "the request waits");
        table.end(INO, requester, None);
        assert!(!table.may_be_held_by(INO, owner), "the request was refused");

        lock(&table, requester);
        assert!(!table.may_be_held_by(INO, LockOwner::Posix(2)));
        table.unlocked(INO, owner, LockRange { start: 0, end: 9 }, table.grants());
        assert!(table.may_be_held_by(INO, owner), "the rest of the file is locked");
        assert_eq!(table.released(INO, 3), [owner]);
        assert!(table.may_be_held_by(INO, owner), "the release is in progress");
        table.release_ended(INO);
        assert!(!table.may_be_held_by(INO, owner));
    }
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
