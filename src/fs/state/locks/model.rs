//! Tests of the locks: a comparison with a simple model, and single tests of rules that the model does not show.
//!
//! [`Locks`] stores ranges, which it splits and merges, and takes shortcuts when it grants waiters and searches for
//! deadlocks. The model does none of that. Its files have only ten bytes, and it lists the holders of each byte
//! separately. The comparison applies random actions to both, and expects the same replies, holders and queues.
//!
//! A [`Claimant`] is the owner of a lock together with its session. A [`LockHolder`] describes a lock, or a request for
//! one. A `generation` is a fencing token. On a node, the tokens follow the log index ([`Locks::raise_tokens`]). These
//! tests have no log, so the token of an inode is simply the number of its exclusive grants.

use super::inode::Claimant;
use super::*;
use crate::{Ino, LockHolder, LockMode, LockOwner, LockRange, LockStatus, Outcome, Refusal, Reply, SessionId};
use LockMode::{Exclusive, Shared, Unlock};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Number of bytes of a file in the model. The last one stands for the rest of the file.
const BYTES: usize = 10;
/// The inodes on which the random actions work.
const INODES: [Ino; 2] = [Ino(1), Ino(2)];

/// The owners that have locked one byte, each with its mode.
type ByteHolders = BTreeMap<Claimant, LockMode>;

/// The locks of one inode, byte by byte.
#[derive(Clone, Default)]
struct ModelInode {
    bytes: [ByteHolders; BYTES],
    /// The queued requests, in the order of arrival.
    waiting: Vec<LockHolder>,
    /// The number of exclusive grants so far.
    generation: u64,
}

#[derive(Default)]
struct Model {
    inodes: BTreeMap<Ino, ModelInode>,
}

/// The bytes of the model that a range covers.
fn bytes_of(range: LockRange) -> std::ops::RangeInclusive<usize> {
    let in_model = |offset: u64| offset.min(BYTES as u64 - 1) as usize;
    in_model(range.start)..=in_model(range.end)
}

fn is_flock(owner: LockOwner) -> bool {
    matches!(owner, LockOwner::Flock(_))
}

fn same_owner(a: &LockHolder, b: &LockHolder) -> bool {
    Claimant::of(a) == Claimant::of(b)
}

/// Whether a lock of `other` in this mode conflicts with the request, on a byte that both cover. Flocks and POSIX locks
/// never conflict with each other.
fn conflicts_on_a_byte(other: Claimant, mode: LockMode, request: &LockHolder) -> bool {
    let same_family = is_flock(other.owner) == is_flock(request.owner);
    let one_is_exclusive = mode == Exclusive || request.mode == Exclusive;
    other != Claimant::of(request) && same_family && one_is_exclusive
}

fn requests_conflict(a: &LockHolder, b: &LockHolder) -> bool {
    let share_a_byte = bytes_of(a.range).any(|byte| bytes_of(b.range).contains(&byte));
    share_a_byte && conflicts_on_a_byte(Claimant::of(a), a.mode, b)
}

impl ModelInode {
    /// The owners of the held locks that conflict with a request.
    fn blocking_holders(&self, request: &LockHolder) -> Vec<Claimant> {
        let holders = bytes_of(request.range).flat_map(|byte| self.bytes[byte].iter());
        let conflicting = holders.filter(|(holder, mode)| conflicts_on_a_byte(**holder, **mode, request));
        conflicting.map(|(holder, _)| *holder).collect()
    }

    /// The owners that a request at this position of the queue waits for: those of conflicting held locks, and those of
    /// conflicting earlier waiters.
    fn blockers(&self, position: usize, request: &LockHolder) -> Vec<Claimant> {
        let earlier = self.waiting[..position].iter().filter(|waiter| requests_conflict(waiter, request));
        self.blocking_holders(request).into_iter().chain(earlier.map(Claimant::of)).collect()
    }

    fn unlock(&mut self, claimant: Claimant, range: LockRange) {
        for byte in bytes_of(range) {
            self.bytes[byte].remove(&claimant);
        }
    }

    fn grant(&mut self, request: &LockHolder) {
        if request.mode == Exclusive {
            self.generation += 1;
        }
        for byte in bytes_of(request.range) {
            self.bytes[byte].insert(Claimant::of(request), request.mode);
        }
    }

    /// Grant the first waiter that nothing blocks, until all remaining waiters are blocked.
    fn grant_waiters(&mut self) {
        while let Some(position) = self.first_unblocked_waiter() {
            let granted = self.waiting.remove(position);
            self.grant(&granted);
        }
    }

    fn first_unblocked_waiter(&self) -> Option<usize> {
        (0..self.waiting.len()).find(|&position| self.blockers(position, &self.waiting[position]).is_empty())
    }
}

impl Model {
    /// All edges of the wait-for graph: a waiter, and an owner that it waits for. Deadlocks are detected only among
    /// POSIX owners, so the waiters for flocks have no edges.
    fn edges(&self) -> Vec<(Claimant, Claimant)> {
        let mut edges = Vec::new();
        for inode in self.inodes.values() {
            for (position, waiter) in inode.waiting.iter().enumerate() {
                let blockers = inode.blockers(position, waiter);
                edges.extend(blockers.into_iter().map(|blocker| (Claimant::of(waiter), blocker)));
            }
        }
        edges.retain(|(waiter, _)| !is_flock(waiter.owner));
        edges
    }

    /// Whether the wait-for graph leads from any of the owners in `from` to `target`.
    fn reaches(&self, from: &[Claimant], target: Claimant) -> bool {
        let edges = self.edges();
        let mut reached = from.to_vec();
        while let Some((_, blocker)) =
            edges.iter().find(|(waiter, blocker)| reached.contains(waiter) && !reached.contains(blocker))
        {
            reached.push(*blocker);
        }
        reached.contains(&target)
    }

    /// The model of [`Locks::lock`].
    fn lock(&mut self, ino: Ino, request: LockHolder, wait: bool) -> Outcome {
        let claimant = Claimant::of(&request);
        let inode = self.inodes.entry(ino).or_default();
        if request.mode == Unlock {
            inode.unlock(claimant, request.range);
            inode.grant_waiters();
            return Ok(Reply::Done);
        }

        // Only held locks block a new request. But once the request is queued, it also waits for earlier waiters.
        let is_blocked = !inode.blocking_holders(&request).is_empty();
        let blockers_in_queue = inode.blockers(inode.waiting.len(), &request);
        if is_blocked && !wait {
            return Err(Refusal::LockConflict);
        }
        // Deadlocks are detected only among POSIX owners.
        if is_blocked && !is_flock(request.owner) && self.reaches(&blockers_in_queue, claimant) {
            return Err(Refusal::Deadlock);
        }

        let inode = self.inodes.entry(ino).or_default();
        let reply = if is_blocked {
            // An owner that already holds a flock loses that lock while it waits for the other mode.
            if is_flock(request.owner) {
                inode.unlock(claimant, request.range);
            }
            if !inode.waiting.contains(&request) {
                inode.waiting.push(request);
            }
            Reply::Waiting
        } else {
            inode.grant(&request);
            Reply::Locked { generation: inode.generation }
        };
        inode.grant_waiters();
        Ok(reply)
    }

    /// Remove the locks of the owners that `is_released` selects, and the waiters that `is_cancelled` selects.
    fn remove(&mut self, ino: Ino, is_released: impl Fn(Claimant) -> bool, is_cancelled: impl Fn(&LockHolder) -> bool) {
        let inode = self.inodes.entry(ino).or_default();
        for holders in &mut inode.bytes {
            holders.retain(|holder, _| !is_released(*holder));
        }
        inode.waiting.retain(|waiter| !is_cancelled(waiter));
        inode.grant_waiters();
    }

    /// All queued requests, each with its inode.
    fn waiters(&self) -> Vec<(Ino, LockHolder)> {
        self.inodes.iter().flat_map(|(ino, inode)| inode.waiting.iter().map(|waiter| (*ino, *waiter))).collect()
    }
}

/// One random call of [`Locks`].
#[derive(Clone, Debug)]
enum Action {
    Lock {
        ino: Ino,
        request: LockHolder,
        wait: bool,
    },
    /// Cancel one of the queued requests. `pick` selects it, modulo the number of these requests.
    Cancel {
        pick: usize,
    },
    ReleaseOwner {
        ino: Ino,
        claimant: Claimant,
    },
    EndSession {
        session: SessionId,
    },
    /// The inode is deleted.
    Forget {
        ino: Ino,
    },
}

// The generators of random values. In `prop_oneof!`, the number before each `=>` is the weight of that choice.

/// One of [`INODES`].
fn any_inode() -> impl Strategy<Value = Ino> {
    (1..3u64).prop_map(Ino)
}

fn any_session() -> impl Strategy<Value = SessionId> {
    (1..4u64).prop_map(SessionId)
}

fn any_owner() -> impl Strategy<Value = LockOwner> {
    prop_oneof![4 => (0..2u64).prop_map(LockOwner::Posix), 2 => (0..2u64).prop_map(LockOwner::Flock)]
}

fn any_request() -> impl Strategy<Value = LockHolder> {
    let mode = prop_oneof![2 => Just(Shared), 3 => Just(Exclusive), 2 => Just(Unlock)];
    // The last byte of the model stands for the rest of the file, so only a range without an end may cover it.
    let one_end = 0..BYTES as u64 - 1;
    let other_end = prop_oneof![5 => 0..BYTES as u64 - 1, 1 => Just(u64::MAX)];
    (any_session(), any_owner(), one_end, other_end, mode).prop_map(|(session, owner, one_end, other_end, mode)| {
        let range = match owner {
            LockOwner::Posix(_) => LockRange { start: one_end.min(other_end), end: one_end.max(other_end) },
            LockOwner::Flock(_) => LockRange { start: 0, end: u64::MAX },
        };
        LockHolder { session, owner, range, mode, pid: 7 }
    })
}

fn any_action() -> impl Strategy<Value = Action> {
    let wait = prop::bool::weighted(0.8);
    let claimant = (any_session(), any_owner()).prop_map(|(session, owner)| Claimant { session, owner });
    prop_oneof![
        40 => (any_inode(), any_request(), wait).prop_map(|(ino, request, wait)| Action::Lock { ino, request, wait }),
        3 => any::<usize>().prop_map(|pick| Action::Cancel { pick }),
        3 => (any_inode(), claimant).prop_map(|(ino, claimant)| Action::ReleaseOwner { ino, claimant }),
        1 => any_session().prop_map(|session| Action::EndSession { session }),
        1 => any_inode().prop_map(|ino| Action::Forget { ino }),
    ]
}

/// Apply an action to the locks and to the model. `has_threads` says whether owners have several threads.
fn apply(locks: &mut Locks, model: &mut Model, action: &Action, has_threads: bool) {
    match *action {
        Action::Lock { ino, request, wait } => {
            // An owner with a single thread cannot make another request while it waits.
            let is_waiting = model.waiters().iter().any(|(_, waiter)| same_owner(waiter, &request));
            if has_threads || !is_waiting {
                assert_eq!(locks.lock(ino, request, wait), model.lock(ino, request, wait));
            }
        }
        Action::Cancel { pick } => {
            let waiters = model.waiters();
            if waiters.is_empty() {
                return;
            }
            let (ino, picked) = waiters[pick % waiters.len()];
            assert_eq!(locks.cancel(ino, picked.session, picked.owner, picked.range), Ok(Reply::Done));
            model.remove(ino, |_| false, |waiter| same_owner(waiter, &picked) && waiter.range == picked.range);
        }
        Action::ReleaseOwner { ino, claimant } => {
            locks.release_owner(ino, claimant.session, claimant.owner);
            // The requests of a POSIX owner stay, because another thread of the process may be waiting.
            let is_cancelled = |waiter: &LockHolder| is_flock(claimant.owner) && Claimant::of(waiter) == claimant;
            model.remove(ino, |holder| holder == claimant, is_cancelled);
        }
        Action::EndSession { session } => {
            locks.end_session(session);
            for ino in INODES {
                model.remove(ino, |holder| holder.session == session, |waiter| waiter.session == session);
            }
        }
        Action::Forget { ino } => {
            locks.forget(ino);
            model.inodes.remove(&ino);
        }
    }
}

/// Assert that the locks have the holders, the queues and the fencing tokens of the model.
fn compare(locks: &Locks, model: &Model) {
    for ino in INODES {
        let expected = model.inodes.get(&ino).cloned().unwrap_or_default();
        let mut bytes: [ByteHolders; BYTES] = Default::default();
        for held in locks.held(ino) {
            for byte in bytes_of(held.range) {
                bytes[byte].insert(Claimant::of(&held), held.mode);
            }
        }
        assert_eq!(bytes, expected.bytes, "held on {ino:?}");
        assert_eq!(locks.waiting(ino).collect::<Vec<_>>(), expected.waiting, "waiting on {ino:?}");
        assert_eq!(locks.generation(ino), expected.generation);
        for waiter in &expected.waiting {
            assert_eq!(locks.standing(ino, waiter.session, waiter.owner, waiter.range), LockStatus::Waiting);
        }
    }
}

/// The locks after an export and an import, as through a Raft snapshot.
fn reimported(locks: &Locks) -> Locks {
    let mut copy = Locks::default();
    for (ino, of_inode) in locks.export() {
        copy.import(ino, of_inode.clone()).unwrap();
    }
    copy
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Replies, holders of each byte and queues agree with the model. All invariants hold, also after an export and
    /// import.
    #[test]
    fn agrees_with_the_byte_model(
        actions in prop::collection::vec(any_action(), 1..100),
        has_threads in any::<bool>(),
    ) {
        let mut locks = Locks::default();
        let mut model = Model::default();
        for action in &actions {
            apply(&mut locks, &mut model, action, has_threads);
            compare(&locks, &model);
            locks.check().unwrap();
            prop_assert_eq!(reimported(&locks).hash(), locks.hash());

            // Without concurrent requests by threads of one owner, there is never a cycle of waiters.
            let has_cycle = model.edges().iter().any(|(waiter, blocker)| model.reaches(&[*blocker], *waiter));
            prop_assert!(has_threads || !has_cycle);
        }

        // The end of all sessions leaves only the fencing tokens, and the deletion of the inodes leaves nothing.
        for session in 1..4 {
            locks.end_session(SessionId(session));
        }
        prop_assert!(INODES.iter().all(|ino| locks.held(*ino).chain(locks.waiting(*ino)).count() == 0));
        for ino in INODES {
            locks.forget(ino);
        }
        prop_assert_eq!(locks.hash(), 0);
    }
}

// --- single rules

const FILE: Ino = Ino(7);
const OTHER_FILE: Ino = Ino(8);
const WAIT: bool = true;
const NO_WAIT: bool = false;

/// A request for the bytes `start..=end`, by the only POSIX owner of a session.
fn posix(session: u64, start: u64, end: u64, mode: LockMode) -> LockHolder {
    LockHolder {
        session: SessionId(session),
        owner: LockOwner::Posix(1),
        range: LockRange { start, end },
        mode,
        pid: 1,
    }
}

/// A request by the only flock owner of a session. Its range is arbitrary, because a flock covers the whole file.
fn flock(session: u64, mode: LockMode) -> LockHolder {
    LockHolder { owner: LockOwner::Flock(1), ..posix(session, 3, 4, mode) }
}

#[test]
fn unlocking_the_middle_splits_a_range_and_locking_it_again_merges_it() {
    let mut locks = Locks::default();
    let ranges = |locks: &Locks| locks.held(FILE).map(|lock| (lock.range.start, lock.range.end)).collect::<Vec<_>>();
    locks.lock(FILE, posix(1, 0, u64::MAX, Exclusive), NO_WAIT).unwrap();
    locks.lock(FILE, posix(1, 10, 19, Unlock), NO_WAIT).unwrap();
    assert_eq!(ranges(&locks), [(0, 9), (20, u64::MAX)]);
    // A range that is only partly locked counts as not held.
    assert_eq!(
        locks.standing(FILE, SessionId(1), LockOwner::Posix(1), LockRange { start: 5, end: 25 }),
        LockStatus::Gone
    );
    locks.lock(FILE, posix(1, 10, 19, Exclusive), NO_WAIT).unwrap();
    assert_eq!(ranges(&locks), [(0, u64::MAX)]);
}

#[test]
fn a_flock_that_waits_to_become_exclusive_is_no_longer_held() {
    let mut locks = Locks::default();
    locks.lock(FILE, flock(1, Shared), WAIT).unwrap();
    locks.lock(FILE, flock(2, Shared), WAIT).unwrap();
    assert_eq!(locks.lock(FILE, flock(1, Exclusive), NO_WAIT), Err(Refusal::LockConflict));
    assert_eq!(locks.held(FILE).count(), 2, "a refusal changes nothing");
    assert_eq!(locks.lock(FILE, flock(1, Exclusive), WAIT), Ok(Reply::Waiting));
    assert_eq!(locks.held(FILE).map(|lock| lock.session.0).collect::<Vec<_>>(), [2]);
    // Session 2 now has the only lock, and converts it at once. Session 1 waits until session 2 unlocks.
    assert_eq!(locks.lock(FILE, flock(2, Exclusive), WAIT), Ok(Reply::Locked { generation: 1 }));
    locks.lock(FILE, flock(2, Unlock), WAIT).unwrap();
    assert_eq!(locks.held(FILE).map(|lock| (lock.session.0, lock.mode)).collect::<Vec<_>>(), [(1, Exclusive)]);
}

#[test]
fn a_deadlock_of_two_processes_is_refused() {
    let mut locks = Locks::default();
    locks.lock(FILE, posix(1, 0, 9, Exclusive), WAIT).unwrap();
    locks.lock(OTHER_FILE, posix(2, 0, 9, Exclusive), WAIT).unwrap();
    assert_eq!(locks.lock(OTHER_FILE, posix(1, 5, 5, Shared), WAIT), Ok(Reply::Waiting));
    assert_eq!(locks.lock(FILE, posix(2, 9, 9, Shared), WAIT), Err(Refusal::Deadlock));
    locks.end_session(SessionId(2));
    assert_eq!(locks.held(OTHER_FILE).map(|lock| lock.session.0).collect::<Vec<_>>(), [1]);
}

#[test]
fn a_deadlock_is_found_behind_a_waiter_that_covers_part_of_the_range() {
    let mut locks = Locks::default();
    locks.lock(OTHER_FILE, posix(1, 0, 0, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(2, 4, 4, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(3, 5, 5, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(4, 5, 5, Exclusive), WAIT).unwrap();
    assert_eq!(locks.lock(OTHER_FILE, posix(2, 0, 0, Exclusive), WAIT), Ok(Reply::Waiting));
    // Session 1 would queue behind session 4 for byte 5. For byte 4 it would wait for session 2, which waits for it.
    assert_eq!(locks.lock(FILE, posix(1, 4, 5, Exclusive), WAIT), Err(Refusal::Deadlock));
}

/// Session 3 is queued behind session 2, and a second request of session 2 would be queued behind session 3. Linux
/// would let that request wait, because the holder of the lock waits for nobody.
#[test]
fn a_request_is_refused_if_it_would_queue_behind_a_waiter_for_its_own_process() {
    let mut locks = Locks::default();
    locks.lock(FILE, posix(1, 0, 10, Exclusive), WAIT).unwrap();
    assert_eq!(locks.lock(FILE, posix(2, 0, 10, Exclusive), WAIT), Ok(Reply::Waiting));
    assert_eq!(locks.lock(FILE, posix(3, 0, 10, Exclusive), WAIT), Ok(Reply::Waiting));
    assert_eq!(
        locks.lock(FILE, posix(2, 0, 5, Exclusive), WAIT),
        Err(Refusal::Deadlock),
        "requested by another thread"
    );
}

#[test]
fn a_waiter_does_not_overtake_an_earlier_one_for_the_same_byte() {
    let mut locks = Locks::default();
    locks.lock(FILE, posix(1, 0, 0, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(2, 9, 9, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(3, 0, 5, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(4, 5, 9, Exclusive), WAIT).unwrap();
    // No held lock blocks session 4 after this, but session 3 has asked for byte 5 first.
    locks.end_session(SessionId(2));
    assert_eq!(locks.waiting(FILE).map(|waiter| waiter.session.0).collect::<Vec<_>>(), [3, 4]);
    locks.end_session(SessionId(1));
    assert_eq!(locks.held(FILE).map(|lock| lock.session.0).collect::<Vec<_>>(), [3]);
    locks.end_session(SessionId(3));
    assert_eq!(locks.held(FILE).map(|lock| lock.session.0).collect::<Vec<_>>(), [4]);
}

#[test]
fn a_grant_that_downgrades_a_range_unblocks_earlier_waiters() {
    let mut locks = Locks::default();
    locks.lock(FILE, posix(1, 0, 5, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(2, 6, 9, Exclusive), WAIT).unwrap();
    assert_eq!(locks.lock(FILE, posix(3, 0, 3, Shared), WAIT), Ok(Reply::Waiting));
    assert_eq!(locks.lock(FILE, posix(1, 0, 9, Shared), WAIT), Ok(Reply::Waiting));
    // This grants the request of session 1, which makes bytes 0 to 5 shared, and so unblocks session 3.
    locks.lock(FILE, posix(2, 6, 9, Unlock), WAIT).unwrap();
    assert_eq!(locks.waiting(FILE).count(), 0);
    assert_eq!(
        locks.held(FILE).map(|lock| (lock.session.0, lock.mode)).collect::<Vec<_>>(),
        [(1, Shared), (3, Shared)]
    );
}

#[test]
fn the_fencing_token_rises_with_exclusive_grants_and_outlives_the_locks() {
    let mut locks = Locks::default();
    assert_eq!(locks.lock(FILE, flock(1, Exclusive), WAIT), Ok(Reply::Locked { generation: 1 }));
    locks.lock(FILE, flock(2, Exclusive), WAIT).unwrap();
    locks.end_session(SessionId(1));
    let status = locks.standing(FILE, SessionId(2), LockOwner::Flock(1), LockRange { start: 0, end: u64::MAX });
    assert_eq!(status, LockStatus::Held { generation: 2 });
    // A cancellation that comes after the grant returns the token.
    assert_eq!(
        locks.cancel(FILE, SessionId(2), LockOwner::Flock(1), LockRange { start: 0, end: 0 }),
        Ok(Reply::Locked { generation: 2 })
    );
    locks.release_owner(FILE, SessionId(2), LockOwner::Flock(1));
    assert_eq!(locks.generation(FILE), 2);
    assert_eq!(reimported(&locks).lock(FILE, flock(3, Exclusive), NO_WAIT), Ok(Reply::Locked { generation: 3 }));
    locks.forget(FILE);
    assert_eq!(locks.generation(FILE), 0);
}

#[test]
fn locks_beyond_the_limit_and_reversed_ranges_are_refused() {
    let mut locks = Locks::default();
    assert_eq!(locks.lock(FILE, posix(1, 9, 8, Shared), WAIT), Err(Refusal::Invalid));

    // Session 1 holds one lock fewer than the limit: the bytes 0 to 2, 4 to 6, and so on.
    let limit = keelfs_base::limits::LOCKS_PER_INODE_MAX as u64;
    let next_token = 0; // Shared grants ignore this argument.
    let mut full = InodeLocks::default();
    for n in 0..limit - 1 {
        full.grant(&posix(1, n * 4, n * 4 + 2, Shared), next_token);
    }
    locks.change(FILE, |empty| *empty = full);

    // A new lock needs space for two ranges, because it may split another lock. Unlocking the middle of a range needs
    // space for one, and unlocking a whole range needs none.
    assert_eq!(locks.lock(FILE, posix(2, 0, 0, Shared), WAIT), Err(Refusal::TooManyLocks));
    assert_eq!(locks.lock(FILE, posix(1, 1, 1, Unlock), WAIT), Ok(Reply::Done), "there is space for one more range");
    assert_eq!(locks.lock(FILE, posix(1, 5, 5, Unlock), WAIT), Err(Refusal::TooManyLocks));
    assert_eq!(locks.lock(FILE, posix(1, 4, 6, Unlock), WAIT), Ok(Reply::Done));
}
