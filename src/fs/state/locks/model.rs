//! Locks, checked against a model that handles each byte separately, and single tests of rules that the model does not
//! show.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Number of bytes of a file in the model. The last one stands for the rest of the file.
const BYTES: usize = 10;

type Owned = BTreeMap<Claimant, LockMode>;

/// The locks of one inode, byte by byte.
#[derive(Clone, Default)]
struct ModelInode {
    bytes: [Owned; BYTES],
    waiting: Vec<LockHolder>,
    generation: u64,
}

#[derive(Default)]
struct Model {
    inodes: BTreeMap<Ino, ModelInode>,
}

fn spots(range: LockRange) -> std::ops::Range<usize> {
    (range.start as usize).min(BYTES - 1)..(range.end.min(BYTES as u64 - 1) as usize) + 1
}

fn clash(a: (Claimant, LockMode), b: (Claimant, LockMode)) -> bool {
    let flock = |h: Claimant| matches!(h.owner, LockOwner::Flock(_));
    a.0 != b.0 && flock(a.0) == flock(b.0) && (a.1 == LockMode::Exclusive || b.1 == LockMode::Exclusive)
}

fn waiters_clash(a: &LockHolder, b: &LockHolder) -> bool {
    let shared_spot = spots(a.range).any(|spot| spots(b.range).contains(&spot));
    shared_spot && clash((Claimant::of(a), a.mode), (Claimant::of(b), b.mode))
}

impl ModelInode {
    fn holders_against(&self, r: &LockHolder) -> Vec<Claimant> {
        let all = spots(r.range).flat_map(|spot| self.bytes[spot].iter());
        all.filter(|(h, m)| clash((**h, **m), (Claimant::of(r), r.mode))).map(|(h, _)| *h).collect()
    }

    fn clear(&mut self, claimant: Claimant, range: LockRange) {
        spots(range).for_each(|spot| {
            self.bytes[spot].remove(&claimant);
        });
    }

    fn give(&mut self, r: &LockHolder) {
        self.generation += (r.mode == LockMode::Exclusive) as u64;
        spots(r.range).for_each(|spot| {
            self.bytes[spot].insert(Claimant::of(r), r.mode);
        });
    }

    fn earlier_against(&self, location: usize, r: &LockHolder) -> Vec<Claimant> {
        self.waiting[..location].iter().filter(|w| waiters_clash(w, r)).map(Claimant::of).collect()
    }

    fn settle(&mut self) {
        let free = |inode: &ModelInode, location: usize| {
            let w = &inode.waiting[location];
            inode.holders_against(w).is_empty() && inode.earlier_against(location, w).is_empty()
        };
        while let Some(location) = (0..self.waiting.len()).find(|location| free(self, *location)) {
            let granted = self.waiting.remove(location);
            self.give(&granted);
        }
    }
}

impl Model {
    /// All edges of the wait-for graph.
    fn edges(&self) -> Vec<(Claimant, Claimant)> {
        let mut edges = Vec::new();
        for inode in self.inodes.values() {
            for (location, w) in inode.waiting.iter().enumerate() {
                let blockers = inode.holders_against(w).into_iter().chain(inode.earlier_against(location, w));
                edges.extend(blockers.map(|b| (Claimant::of(w), b)));
            }
        }
        edges.retain(|(a, _)| matches!(a.owner, LockOwner::Posix(_)));
        edges
    }

    fn reaches(&self, from: &[Claimant], target: Claimant) -> bool {
        let (edges, mut reached) = (self.edges(), from.to_vec());
        loop {
            let more = edges.iter().find(|(a, b)| reached.contains(a) && !reached.contains(b));
            let Some((_, b)) = more else { return reached.contains(&target) };
            reached.push(*b);
        }
    }

    fn lock(&mut self, ino: Ino, r: LockHolder, wait: bool) -> Outcome {
        let claimant = Claimant::of(&r);
        if r.mode == LockMode::Unlock {
            let inode = self.inodes.entry(ino).or_default();
            inode.clear(claimant, r.range);
            inode.settle();
            return Ok(Reply::Done);
        }
        let inode = self.inodes.entry(ino).or_default().clone();
        let against = inode.holders_against(&r);
        if !against.is_empty() && !wait {
            return Err(Refusal::LockConflict);
        }
        let against = [against, inode.earlier_against(inode.waiting.len(), &r)].concat();
        let blocked = !inode.holders_against(&r).is_empty();
        if blocked && matches!(r.owner, LockOwner::Posix(_)) && self.reaches(&against, claimant) {
            return Err(Refusal::Deadlock);
        }
        let inode = self.inodes.entry(ino).or_default();
        let reply = if blocked {
            if matches!(r.owner, LockOwner::Flock(_)) {
                inode.clear(claimant, r.range);
            }
            if !inode.waiting.contains(&r) {
                inode.waiting.push(r);
            }
            Reply::Waiting
        } else {
            inode.give(&r);
            Reply::Locked { generation: inode.generation }
        };
        inode.settle();
        Ok(reply)
    }

    fn drop_where(&mut self, ino: Ino, held: impl Fn(Claimant) -> bool, waits: impl Fn(&LockHolder) -> bool) {
        let inode = self.inodes.entry(ino).or_default();
        inode.bytes.iter_mut().for_each(|owned| owned.retain(|h, _| !held(*h)));
        inode.waiting.retain(|w| !waits(w));
        inode.settle();
    }
}

#[derive(Clone, Debug)]
enum Act {
    Lock { ino: u64, lock: LockHolder, wait: bool },
    Cancel { pick: usize },
    Release { ino: u64, claimant: (u64, LockOwner) },
    End { session: u64 },
    Forget { ino: u64 },
}

fn owner() -> impl Strategy<Value = LockOwner> {
    prop_oneof![4 => (0..2u64).prop_map(LockOwner::Posix), 2 => (0..2u64).prop_map(LockOwner::Flock)]
}

fn lock() -> impl Strategy<Value = LockHolder> {
    let mode = prop_oneof![2 => Just(Shared), 3 => Just(Exclusive), 2 => Just(Unlock)];
    let end = prop_oneof![5 => 0..BYTES as u64 - 1, 1 => Just(u64::MAX)];
    (1..4u64, owner(), 0..BYTES as u64 - 1, end, mode).prop_map(|(session, owner, a, b, mode)| LockHolder {
        session: SessionId(session),
        owner,
        range: match owner {
            LockOwner::Posix(_) => LockRange { start: a.min(b), end: a.max(b) },
            LockOwner::Flock(_) => LockRange { start: 0, end: u64::MAX },
        },
        mode,
        pid: 7,
    })
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        40 => (1..3u64, lock(), prop::bool::weighted(0.8)).prop_map(|(ino, lock, wait)| Act::Lock { ino, lock, wait }),
        3 => any::<usize>().prop_map(|pick| Act::Cancel { pick }),
        3 => (1..3u64, (1..4u64, owner())).prop_map(|(ino, claimant)| Act::Release { ino, claimant }),
        1 => (1..4u64).prop_map(|session| Act::End { session }),
        1 => (1..3u64).prop_map(|ino| Act::Forget { ino }),
    ]
}

fn step(locks: &mut Locks, model: &mut Model, act: &Act, threads: bool) {
    match act {
        Act::Lock { lock, .. }
            if !threads && model.inodes.values().any(|i| i.waiting.iter().any(|w| same(w, lock))) => {}
        Act::Lock { ino, lock, wait } => {
            assert_eq!(locks.lock(Ino(*ino), *lock, *wait), model.lock(Ino(*ino), *lock, *wait));
        }
        Act::Cancel { pick } => {
            let waits: Vec<_> = model.inodes.iter().flat_map(|(i, m)| m.waiting.iter().map(|w| (*i, *w))).collect();
            let Some((ino, w)) = waits.get(pick % waits.len().max(1)) else { return };
            assert_eq!(locks.cancel(*ino, w.session, w.owner, w.range), Ok(Reply::Done));
            model.drop_where(*ino, |_| false, |other| same(other, w) && other.range == w.range);
        }
        Act::Release { ino, claimant } => {
            let claimant = Claimant { session: SessionId(claimant.0), owner: claimant.1 };
            locks.release_owner(Ino(*ino), claimant.session, claimant.owner);
            let flock = matches!(claimant.owner, LockOwner::Flock(_));
            model.drop_where(Ino(*ino), |h| h == claimant, |w| flock && Claimant::of(w) == claimant);
        }
        Act::End { session } => {
            locks.end_session(SessionId(*session));
            for ino in [Ino(1), Ino(2)] {
                model.drop_where(ino, |h| h.session.0 == *session, |w| w.session.0 == *session);
            }
        }
        Act::Forget { ino } => {
            locks.forget(Ino(*ino));
            model.inodes.remove(&Ino(*ino));
        }
    }
}

fn same(a: &LockHolder, b: &LockHolder) -> bool {
    Claimant::of(a) == Claimant::of(b)
}

fn compare(locks: &Locks, model: &Model) {
    for ino in [Ino(1), Ino(2)] {
        let expected = model.inodes.get(&ino).cloned().unwrap_or_default();
        let mut bytes: [Owned; BYTES] = Default::default();
        for held in locks.held(ino) {
            spots(held.range).for_each(|spot| {
                bytes[spot].insert(Claimant::of(&held), held.mode);
            });
        }
        assert_eq!(bytes, expected.bytes, "held on {ino:?}");
        assert_eq!(locks.waiting(ino).collect::<Vec<_>>(), expected.waiting, "waiting on {ino:?}");
        assert_eq!(locks.generation(ino), expected.generation);
        for w in &expected.waiting {
            assert_eq!(locks.standing(ino, w.session, w.owner, w.range), LockStatus::Waiting);
        }
    }
}

fn copy(locks: &Locks) -> Locks {
    let mut copy = Locks::default();
    locks.export().for_each(|(ino, l)| copy.import(ino, l.clone()).unwrap());
    copy
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Replies, holders of each byte and queues agree with the model. All invariants hold, also after an export and
    /// import.
    #[test]
    fn agrees_with_the_byte_model(acts in prop::collection::vec(act(), 1..100), threads in any::<bool>()) {
        let (mut locks, mut model) = (Locks::default(), Model::default());
        for act in &acts {
            step(&mut locks, &mut model, act, threads);
            compare(&locks, &model);
            locks.check().unwrap();
            prop_assert_eq!(copy(&locks).hash(), locks.hash());
            // Without concurrent requests by threads of one owner, there is never a cycle of waiters.
            let circle = model.edges().iter().any(|(a, b)| model.reaches(&[*b], *a));
            prop_assert!(threads || !circle);
        }
        for session in 1..4 {
            locks.end_session(SessionId(session));
        }
        prop_assert!([Ino(1), Ino(2)].iter().all(|ino| locks.held(*ino).chain(locks.waiting(*ino)).count() == 0));
        [Ino(1), Ino(2)].iter().for_each(|ino| locks.forget(*ino));
        prop_assert_eq!(locks.hash(), 0);
    }
}

fn posix(session: u64, start: u64, end: u64, mode: LockMode) -> LockHolder {
    LockHolder {
        session: SessionId(session),
        owner: LockOwner::Posix(1),
        range: LockRange { start, end },
        mode,
        pid: 1,
    }
}

fn flock(session: u64, mode: LockMode) -> LockHolder {
    LockHolder { owner: LockOwner::Flock(1), ..posix(session, 3, 4, mode) }
}

use LockMode::{Exclusive, Shared, Unlock};

const FILE: Ino = Ino(7);
const WAIT: bool = true;

#[test]
fn unlocking_the_middle_splits_a_range_and_locking_it_again_merges_it() {
    let mut locks = Locks::default();
    let ranges = |locks: &Locks| locks.held(FILE).map(|l| (l.range.start, l.range.end)).collect::<Vec<_>>();
    locks.lock(FILE, posix(1, 0, u64::MAX, Exclusive), false).unwrap();
    locks.lock(FILE, posix(1, 10, 19, Unlock), false).unwrap();
    assert_eq!(ranges(&locks), [(0, 9), (20, u64::MAX)]);
    assert_eq!(
        locks.standing(FILE, SessionId(1), LockOwner::Posix(1), LockRange { start: 5, end: 25 }),
        LockStatus::Gone
    );
    locks.lock(FILE, posix(1, 10, 19, Exclusive), false).unwrap();
    assert_eq!(ranges(&locks), [(0, u64::MAX)]);
}

#[test]
fn a_flock_that_waits_to_become_exclusive_is_no_longer_held() {
    let mut locks = Locks::default();
    locks.lock(FILE, flock(1, Shared), WAIT).unwrap();
    locks.lock(FILE, flock(2, Shared), WAIT).unwrap();
    assert_eq!(locks.lock(FILE, flock(1, Exclusive), false), Err(Refusal::LockConflict));
    assert_eq!(locks.held(FILE).count(), 2, "a refusal changes nothing");
    assert_eq!(locks.lock(FILE, flock(1, Exclusive), WAIT), Ok(Reply::Waiting));
    assert_eq!(locks.held(FILE).map(|l| l.session.0).collect::<Vec<_>>(), [2]);
    // The other owner now has the only lock and converts it at once; the first one waits for it.
    assert_eq!(locks.lock(FILE, flock(2, Exclusive), WAIT), Ok(Reply::Locked { generation: 1 }));
    locks.lock(FILE, flock(2, Unlock), WAIT).unwrap();
    assert_eq!(locks.held(FILE).map(|l| (l.session.0, l.mode)).collect::<Vec<_>>(), [(1, Exclusive)]);
}

#[test]
fn a_deadlock_of_two_processes_is_refused() {
    let (mut locks, other) = (Locks::default(), Ino(8));
    locks.lock(FILE, posix(1, 0, 9, Exclusive), WAIT).unwrap();
    locks.lock(other, posix(2, 0, 9, Exclusive), WAIT).unwrap();
    assert_eq!(locks.lock(other, posix(1, 5, 5, Shared), WAIT), Ok(Reply::Waiting));
    assert_eq!(locks.lock(FILE, posix(2, 9, 9, Shared), WAIT), Err(Refusal::Deadlock));
    locks.end_session(SessionId(2));
    assert_eq!(locks.held(other).map(|l| l.session.0).collect::<Vec<_>>(), [1]);
}

#[test]
fn a_deadlock_is_found_behind_a_waiter_that_covers_part_of_the_range() {
    let (mut locks, other) = (Locks::default(), Ino(8));
    locks.lock(other, posix(1, 0, 0, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(2, 4, 4, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(3, 5, 5, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(4, 5, 5, Exclusive), WAIT).unwrap();
    assert_eq!(locks.lock(other, posix(2, 0, 0, Exclusive), WAIT), Ok(Reply::Waiting));
    assert_eq!(locks.lock(FILE, posix(1, 4, 5, Exclusive), WAIT), Err(Refusal::Deadlock));
}

/// Linux would let the last request wait, because the holder of the lock waits for nobody.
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
    locks.end_session(SessionId(2));
    assert_eq!(locks.waiting(FILE).map(|w| w.session.0).collect::<Vec<_>>(), [3, 4]);
    locks.end_session(SessionId(1));
    assert_eq!(locks.held(FILE).map(|l| l.session.0).collect::<Vec<_>>(), [3]);
    locks.end_session(SessionId(3));
    assert_eq!(locks.held(FILE).map(|l| l.session.0).collect::<Vec<_>>(), [4]);
}

#[test]
fn a_grant_that_downgrades_a_range_unblocks_earlier_waiters() {
    let mut locks = Locks::default();
    locks.lock(FILE, posix(1, 0, 5, Exclusive), WAIT).unwrap();
    locks.lock(FILE, posix(2, 6, 9, Exclusive), WAIT).unwrap();
    assert_eq!(locks.lock(FILE, posix(3, 0, 3, Shared), WAIT), Ok(Reply::Waiting));
    assert_eq!(locks.lock(FILE, posix(1, 0, 9, Shared), WAIT), Ok(Reply::Waiting));
    locks.lock(FILE, posix(2, 6, 9, Unlock), WAIT).unwrap();
    assert_eq!(locks.waiting(FILE).count(), 0);
    assert_eq!(locks.held(FILE).map(|l| (l.session.0, l.mode)).collect::<Vec<_>>(), [(1, Shared), (3, Shared)]);
}

#[test]
fn the_fencing_token_rises_with_exclusive_grants_and_outlives_the_locks() {
    let mut locks = Locks::default();
    assert_eq!(locks.lock(FILE, flock(1, Exclusive), WAIT), Ok(Reply::Locked { generation: 1 }));
    locks.lock(FILE, flock(2, Exclusive), WAIT).unwrap();
    locks.end_session(SessionId(1));
    let token = locks.standing(FILE, SessionId(2), LockOwner::Flock(1), LockRange { start: 0, end: u64::MAX });
    assert_eq!(token, LockStatus::Held { generation: 2 });
    assert_eq!(
        locks.cancel(FILE, SessionId(2), LockOwner::Flock(1), LockRange { start: 0, end: 0 }),
        Ok(Reply::Locked { generation: 2 })
    );
    locks.release_owner(FILE, SessionId(2), LockOwner::Flock(1));
    assert_eq!(locks.generation(FILE), 2);
    assert_eq!(copy(&locks).lock(FILE, flock(3, Exclusive), false), Ok(Reply::Locked { generation: 3 }));
    locks.forget(FILE);
    assert_eq!(locks.generation(FILE), 0);
}

#[test]
fn locks_beyond_the_limit_and_reversed_ranges_are_refused() {
    let mut locks = Locks::default();
    assert_eq!(locks.lock(FILE, posix(1, 9, 8, Shared), WAIT), Err(Refusal::Invalid));
    let limit = keelfs_base::limits::LOCKS_PER_INODE_MAX as u64;
    let crowd = (0..limit - 1).map(|n| (n * 4, n * 4 + 2)).collect::<Vec<_>>();
    let mut full = InodeLocks::default();
    crowd.iter().for_each(|(start, end)| {
        full.grant(&posix(1, *start, *end, Shared), 0);
    });
    locks.change(FILE, |empty| *empty = full);
    assert_eq!(locks.lock(FILE, posix(2, 0, 0, Shared), WAIT), Err(Refusal::TooManyLocks));
    assert_eq!(locks.lock(FILE, posix(1, 1, 1, Unlock), WAIT), Ok(Reply::Done), "there is space for one more range");
    assert_eq!(locks.lock(FILE, posix(1, 5, 5, Unlock), WAIT), Err(Refusal::TooManyLocks));
    assert_eq!(locks.lock(FILE, posix(1, 4, 6, Unlock), WAIT), Ok(Reply::Done));
}
