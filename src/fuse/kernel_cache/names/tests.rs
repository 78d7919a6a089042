//! A model of the kernel's cache of names drives the real [`NameGrants`], in random orders.
//!
//! One inode moves between two parents, is removed and comes back, through this mount and through others. Three threads
//! walk to it, and can stall before each step for any time. So a change does not wait here: that wait has a limit, and
//! only spares the paths theirs.

use super::grants::{CachedName, GrantId, NameGrants, Requester};
use crate::callers::threads::Progress;
use keelfs_fs::{Ino, Location, Name};
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64;

const INODE: Ino = Ino(9);
const TICK: Duration = Duration::from_millis(4);

/// docs/kernel.md explains each.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    WaitInParent,
    AskWhileInDoubt,
    DoubtWithInode,
    DoubtWithoutLease,
    WaitAfterChmod,
    CountFromProof,
    CheckAfterRecording,
    EndOnlyWithProof,
    AwaitLookups,
    MoveWithRename,
    WaitBeforeMove,
    OnlyStableNames,
}

/// Which of the two parents has the inode.
type Place = Option<usize>;

/// What a thread, or the mount on its behalf, does next. `known`: the kernel checks a dentry that it has.
#[derive(Clone, Copy, Default)]
enum Step {
    #[default]
    Begin,
    ReplyWithParent,
    UseName,
    LookUp {
        known: Option<usize>,
    },
    ReplyToLookup {
        known: Option<usize>,
        is_found: bool,
    },
    ProcessLookup {
        known: Option<usize>,
        is_found: bool,
        may_cache: bool,
    },
    SetTime {
        dentry: usize,
        may_cache: bool,
    },
    FollowChange {
        from: Place,
        to: Place,
    },
    ProcessChange {
        from: Place,
        to: Place,
    },
}

#[derive(Clone, Default)]
struct Thread {
    step: Step,
    /// The mount makes the next step wait until these grants have ended.
    awaited: Vec<GrantId>,
    parent: usize,
    /// The thread has locked the parent against changes of this mount.
    holds_parent: bool,
    /// The mode of the parent and the owner of the inode that the thread has seen. Each change raises them.
    mode: u32,
    owner: u32,
    /// The name existed at some time during the call, or did not exist.
    may_find: bool,
    may_miss: bool,
}

/// A name in the kernel.
#[derive(Clone, Copy, Default)]
struct Dentry {
    is_found: bool,
    last_tick: Option<Duration>,
    /// The mode of the parent when the mount last saw a lookup.
    checked_mode: u32,
}

#[derive(Clone, Copy, Default)]
struct Parent {
    mode: u32,
    /// The mode that the kernel certainly has.
    known_mode: u32,
    has_cached_attributes: bool,
    dentry: Option<usize>,
}

#[derive(Default)]
struct World {
    without: Option<Rule>,
    is_directory: bool,
    now: Duration,
    parents: [Parent; 2],
    /// The cluster.
    place: Place,
    owner: u32,
    /// The mount.
    grants: NameGrants,
    has_lease: bool,
    has_moved: bool,
    /// The kernel.
    dentries: Vec<Dentry>,
    known_owner: u32,
    is_locked: bool,
    threads: [Thread; 3],
    is_wrong: bool,
}

fn location(parent: usize) -> Location {
    Location { parent: Ino(parent as u64), name: Name::new(b"name").unwrap() }
}

fn requester(thread: usize) -> Requester {
    Requester { thread: Progress::of_model(thread as u32), arrived: Instant::now() }
}

/// The cluster.
impl World {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn step(&mut self, choice: usize) {
        let (kind, thread, parent) = (choice % 47, choice / 47 % 3, choice / 141 % 2);
        match kind {
            0..=1 => {
                self.now += TICK;
                self.grants.expire(self.now);
            }
            2..=5 => self.change_name(Some(parent), self.has_lease),
            6 => self.change_name(None, self.has_lease),
            7..=10 => self.begin_own_change(thread, (self.place != Some(parent)).then_some(parent)),
            11 => {
                self.parents[parent].mode += 1;
                self.parents[parent].has_cached_attributes = false;
            }
            12 => self.change_owner(),
            13 => self.end_or_begin_lease(),
            _ => self.advance(thread, parent),
        }
    }

    fn change_name(&mut self, to: Place, is_reported: bool) {
        for parent in [self.place, to].into_iter().flatten().filter(|_| is_reported) {
            self.grants.put_in_doubt(&self.grants.of_name(Ino(parent as u64), &location(parent).name));
            self.parents[parent].has_cached_attributes = false;
        }
        self.place = to;
        for thread in &mut self.threads {
            thread.may_find |= to == Some(thread.parent);
            thread.may_miss |= to != Some(thread.parent);
        }
    }

    fn change_owner(&mut self) {
        self.owner += 1;
        if self.has_lease && self.has(Rule::DoubtWithInode) {
            for id in self.grants.of_inode(INODE) {
                self.grants.put_in_doubt(&[id]);
                self.parents[id.parent.0 as usize].has_cached_attributes = false;
            }
        }
    }

    /// A lease ends by the clock, without a report.
    fn end_or_begin_lease(&mut self) {
        self.has_lease = !self.has_lease;
        if self.has_lease {
            self.grants.put_in_doubt(&self.grants.all());
        }
        for parent in &mut self.parents {
            parent.has_cached_attributes = false;
        }
    }
}

/// The kernel.
impl World {
    fn advance(&mut self, thread: usize, next_parent: usize) {
        let Thread { step, parent, mode, .. } = self.threads[thread];
        if self.threads[thread].awaited.iter().any(|id| self.grants.get(*id).is_some()) {
            return;
        }
        self.threads[thread].step = match step {
            Step::Begin => self.begin_path(thread, next_parent),
            Step::ReplyWithParent => self.reply_with_parent(parent, mode),
            Step::UseName => self.use_name(thread),
            Step::LookUp { known } => Step::ReplyToLookup { known, is_found: self.look_up(thread) },
            Step::ReplyToLookup { known, is_found } => {
                Step::ProcessLookup { known, is_found, may_cache: self.grant(thread, is_found) }
            }
            Step::ProcessLookup { known: Some(_), is_found: false, .. } => Step::Begin,
            Step::ProcessLookup { known, is_found, may_cache } => {
                if is_found {
                    self.known_owner = self.known_owner.max(self.threads[thread].owner);
                }
                Step::SetTime { dentry: known.unwrap_or_else(|| self.attach(parent, is_found)), may_cache }
            }
            Step::SetTime { dentry, may_cache } => {
                self.dentries[dentry].last_tick = may_cache.then_some(self.now + TICK);
                self.dentries[dentry].checked_mode = mode;
                self.threads[thread].holds_parent = false;
                Step::Begin
            }
            Step::FollowChange { from, to } => self.follow_change(thread, from, to),
            Step::ProcessChange { from, to } => self.process_change(from, to, mode),
        };
    }

    fn begin_path(&mut self, thread: usize, parent: usize) -> Step {
        let may_find = self.place == Some(parent);
        let Parent { mode, has_cached_attributes, .. } = self.parents[parent];
        self.threads[thread] =
            Thread { parent, mode, owner: self.owner, may_find, may_miss: !may_find, ..Thread::default() };
        if has_cached_attributes {
            return Step::UseName;
        }
        self.grants.apply_last_reply(thread as u32, self.now);
        self.threads[thread].awaited = self.outdated_in(parent);
        Step::ReplyWithParent
    }

    fn use_name(&mut self, thread: usize) -> Step {
        let Thread { parent, mode, owner, may_find, may_miss, .. } = self.threads[thread];
        let dentry = self.parents[parent].dentry.map(|dentry| self.dentries[dentry]).unwrap_or_default();
        if dentry.last_tick >= Some(self.now) {
            let is_right = if dentry.is_found { may_find && self.known_owner >= owner } else { may_miss };
            self.is_wrong = !is_right || dentry.checked_mode < mode;
            return Step::Begin;
        }
        let known = self.found_in(parent);
        if known.is_none() && self.is_locked {
            return Step::UseName;
        }
        self.threads[thread].holds_parent = known.is_none();
        Step::LookUp { known }
    }

    fn found_in(&self, parent: usize) -> Option<usize> {
        self.parents[parent].dentry.filter(|dentry| self.dentries[*dentry].is_found)
    }

    /// A directory has only one dentry, which moves with its time.
    fn attach(&mut self, parent: usize, is_found: bool) -> usize {
        let old_parent = (0..2).find(|old| is_found && self.is_directory && self.found_in(*old).is_some());
        let dentry = old_parent.and_then(|old| self.parents[old].dentry.take()).unwrap_or(self.dentries.len());
        self.dentries.push(Dentry { is_found, ..Dentry::default() });
        self.parents[parent].dentry = Some(dentry);
        dentry
    }

    fn begin_own_change(&mut self, thread: usize, to: Place) {
        let from = self.place;
        let is_free = !self.is_locked && self.threads.iter().all(|thread| !thread.holds_parent);
        let knows_source = from.is_none_or(|from| self.found_in(from).is_some());
        if is_free && knows_source && matches!(self.threads[thread].step, Step::Begin) {
            self.is_locked = true;
            self.grants.apply_last_reply(thread as u32, self.now);
            self.change_name(to, true);
            self.threads[thread] = Thread { step: Step::FollowChange { from, to }, ..Thread::default() };
        }
    }

    fn process_change(&mut self, from: Place, to: Place, checked_mode: u32) -> Step {
        let moved = from.and_then(|from| self.parents[from].dentry.take());
        if let Some(to) = to {
            self.parents[to].dentry = moved;
        }
        if let Some(moved) = moved {
            self.dentries[moved].checked_mode = checked_mode;
        }
        self.is_locked = false;
        Step::Begin
    }
}

/// The mount, as in `operations::paths`.
impl World {
    fn outdated_in(&self, parent: usize) -> Vec<GrantId> {
        let all = self.grants.in_directory(Ino(parent as u64));
        if !self.has_known_mode(parent) && self.has(Rule::WaitAfterChmod) {
            return all;
        }
        let trusts_lease = self.has_lease || !self.has(Rule::DoubtWithoutLease);
        let mut doubted = if trusts_lease { self.grants.doubted_in(Ino(parent as u64)) } else { all };
        doubted.retain(|id| !self.is_right(*id) && self.has(Rule::WaitInParent));
        doubted
    }

    fn reply_with_parent(&mut self, parent: usize, mode: u32) -> Step {
        let is_in_doubt = !self.grants.doubted_in(Ino(parent as u64)).is_empty() && self.has(Rule::AskWhileInDoubt);
        self.parents[parent].known_mode = self.parents[parent].known_mode.max(mode);
        self.parents[parent].has_cached_attributes = self.has_lease && self.has_known_mode(parent) && !is_in_doubt;
        Step::UseName
    }

    fn look_up(&mut self, thread: usize) -> bool {
        self.grants.apply_last_reply(thread as u32, self.now);
        let parent = self.threads[thread].parent;
        let is_found = self.place == Some(parent);
        self.threads[thread].owner = self.owner;
        self.has_moved |= is_found && parent != 0;
        if is_found && self.is_directory && self.has(Rule::WaitBeforeMove) {
            self.threads[thread].awaited = self.grants.elsewhere(INODE, &location(parent));
        }
        is_found
    }

    fn grant(&mut self, thread: usize, is_found: bool) -> bool {
        if is_found && self.has_moved && self.has(Rule::OnlyStableNames) {
            return false;
        }
        let parent = self.threads[thread].parent;
        let name = CachedName { at: location(parent), found: is_found.then_some(INODE) };
        let id = self.grants.add(name, requester(thread)).unwrap();
        if !self.may_cache(id) {
            self.grants.remove(id);
            return false;
        }
        if !self.has(Rule::CountFromProof) {
            self.grants.apply_last_reply(thread as u32, self.now);
        }
        self.threads[thread].mode = self.parents[parent].mode;
        true
    }

    fn follow_change(&mut self, thread: usize, from: Place, to: Place) -> Step {
        self.has_moved |= from.is_some() && to.is_some();
        let grants_in =
            |place: Place| place.map(|parent| self.grants.in_directory(Ino(parent as u64))).unwrap_or_default();
        let moving = grants_in(from);
        let ids = [grants_in(to), moving.clone()].concat();
        if ids.iter().any(|id| self.grants.is_unprocessed(*id)) && self.has(Rule::AwaitLookups) {
            return Step::FollowChange { from, to };
        }
        if let Some(to) = to {
            self.threads[thread].mode = self.parents[to].mode;
            for id in moving.into_iter().filter(|_| self.without != Some(Rule::MoveWithRename)) {
                let outdated = self.grants.copy(id, &location(to)).filter(|moved| !self.may_cache(*moved));
                self.threads[thread].awaited.extend(outdated);
            }
        }
        self.grants.end_with_reply(ids, requester(thread));
        if !self.has(Rule::EndOnlyWithProof) {
            self.grants.apply_last_reply(thread as u32, self.now);
        }
        Step::ProcessChange { from, to }
    }

    fn may_cache(&self, id: GrantId) -> bool {
        let is_right = self.is_right(id) || !self.has(Rule::CheckAfterRecording);
        is_right && self.has_lease && self.has_known_mode(id.parent.0 as usize)
    }

    fn is_right(&self, id: GrantId) -> bool {
        let exists = self.place == Some(id.parent.0 as usize);
        let is_found = self.grants.get(id).is_some_and(|name| name.found.is_some());
        if is_found { exists && self.known_owner == self.owner } else { !exists }
    }

    fn has_known_mode(&self, parent: usize) -> bool {
        self.parents[parent].known_mode == self.parents[parent].mode
    }
}

/// The first seed with a wrong result.
fn search(without: Option<Rule>) -> Option<u64> {
    (0..200_000).find(|&seed: &u64| {
        let mut world = World {
            without,
            is_directory: seed % 2 == 0,
            place: Some(0),
            grants: NameGrants::new(2 * TICK),
            has_lease: true,
            ..World::default()
        };
        (0..120).any(|step: u64| {
            world.step(xxh3_64(&(seed << 8 | step).to_le_bytes()) as usize);
            world.is_wrong
        })
    })
}

/// Holds [V1].
#[test]
fn no_path_uses_an_old_name_and_every_rule_is_needed() {
    use Rule::*;
    assert_eq!(search(None), None);
    let rules = [
        WaitInParent,
        AskWhileInDoubt,
        DoubtWithInode,
        DoubtWithoutLease,
        WaitAfterChmod,
        CountFromProof,
        CheckAfterRecording,
        EndOnlyWithProof,
        AwaitLookups,
        MoveWithRename,
        WaitBeforeMove,
        OnlyStableNames,
    ];
    for rule in rules {
        let seed = search(Some(rule)).unwrap_or_else(|| panic!("no wrong result without {rule:?}"));
        println!("without {rule:?}, seed {seed} has a wrong result");
    }
}
