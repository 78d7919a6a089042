//! A model of the kernel's cache of names drives the real [`NameGrants`], in random orders.
//!
//! One directory moves between two parents. Three threads walk to it, and can stall before each step for any time. So
//! a change does not wait here: that wait has a limit, and only spares the paths theirs.

use super::grants::NameGrants;
use crate::callers::threads::Progress;
use keelfs_fs::{Attributes, Ino, LogIndex, Name, Object};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

const DIRECTORY: Ino = Ino(9);
const TICK: Duration = Duration::from_millis(4);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    /// The reply with a parent's attributes waits until its changed names have expired.
    WaitInParent,
    /// So it does after a change of its permissions.
    WaitAfterChmod,
    /// Without a lease, all names in a changed parent count as changed.
    DoubtWithoutLease,
    /// The time of a name counts from when its reply is known to be processed.
    CountFromProof,
    /// The mount records a grant first, and then checks that the name is still right.
    CheckAfterRecording,
    /// The reply to a rename waits until the old name has expired.
    WaitBeforeRename,
    /// So does the reply to a lookup that has found the directory elsewhere.
    WaitBeforeMove,
    /// A directory that has moved gets no grant.
    OnlyStableNames,
}

/// What a thread, or the mount on its behalf, does next.
#[derive(Clone, Copy, Default)]
enum Step {
    #[default]
    AskForParent,
    UseName,
    LookUp,
    Reply,
    Process {
        grant: Option<u64>,
    },
    FinishRename,
}

#[derive(Clone, Default)]
struct Thread {
    step: Step,
    /// The mount makes the next step wait until these grants have expired.
    awaited: Vec<u64>,
    parent: usize,
    /// The mode of the parent when the call began. Each change raises it.
    least_mode: u32,
    /// The directory was in the parent at some time during the call.
    may_find: bool,
    /// The kernel had the name, and only checks it. Otherwise the reply moves the directory there.
    revalidates: bool,
}

struct World {
    without: Option<Rule>,
    now: Duration,
    /// The cluster: the parents, and the one that has the directory.
    parents: [Attributes; 2],
    place: usize,
    /// The mount.
    grants: NameGrants,
    has_lease: bool,
    has_moved: bool,
    modes_at_grant: Vec<u32>,
    /// The kernel: where it has the directory, and the last tick and the grant of that name.
    kernel_place: usize,
    cached: Option<(Duration, u64)>,
    threads: [Thread; 3],
}

fn name() -> Name {
    Name::new(b"d").unwrap()
}

impl World {
    fn new(without: Option<Rule>) -> World {
        World {
            without,
            now: Duration::ZERO,
            parents: [2, 3].map(|ino| Attributes { ino: Ino(ino), ..crate::tests::attributes() }),
            place: 0,
            grants: NameGrants::new(2 * TICK),
            has_lease: true,
            has_moved: false,
            modes_at_grant: vec![0],
            kernel_place: 0,
            cached: None,
            threads: Default::default(),
        }
    }

    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// `false`: a wrong result.
    fn step(&mut self, choice: usize) -> bool {
        let (kind, at, parent) = (choice % 23, choice / 23 % 3, choice / 69 % 2);
        match kind {
            0..=1 => {
                self.now += TICK;
                self.grants.expire(self.now);
            }
            2..=3 => self.move_in_cluster(),
            4 => self.parents[parent].mode += 1,
            5 => self.rename(at),
            6 if self.has_lease => self.has_lease = false,
            6 => {
                self.grants.touch(None);
                self.has_lease = true;
            }
            _ => return self.advance(at, parent),
        }
        true
    }

    fn move_in_cluster(&mut self) {
        if self.has_lease {
            let names = self.parents.map(|parent| Object::Name(parent.ino, name()));
            self.grants.touch(Some(&names));
        }
        self.place = 1 - self.place;
        for parent in &mut self.parents {
            parent.change = LogIndex(parent.change.0 + 1);
        }
        for thread in &mut self.threads {
            thread.may_find = true;
        }
    }

    fn rename(&mut self, at: usize) {
        if !matches!(self.threads[at].step, Step::AskForParent) || self.kernel_place != self.place {
            return;
        }
        self.grants.note_request(at as u32, self.now);
        self.move_in_cluster();
        self.has_moved = true;
        self.threads[at] = Thread { step: Step::FinishRename, parent: self.place, ..Thread::default() };
        if self.has(Rule::WaitBeforeRename) {
            self.threads[at].awaited = self.grants.of_directory(DIRECTORY);
        }
    }

    fn advance(&mut self, at: usize, next_parent: usize) -> bool {
        let Thread { step, awaited, parent, least_mode, may_find, revalidates } = self.threads[at].clone();
        if awaited.into_iter().any(|number| self.grants.stage(number).is_some()) {
            return true;
        }
        self.threads[at].step = match step {
            Step::AskForParent => self.ask_for_parent(at, next_parent),
            Step::UseName => match self.cached {
                Some((last_tick, grant)) if self.kernel_place == parent && self.now <= last_tick => {
                    self.threads[at] = Thread::default();
                    return may_find && self.modes_at_grant[grant as usize] >= least_mode;
                }
                _ => {
                    self.threads[at].revalidates = self.kernel_place == parent;
                    Step::LookUp
                }
            },
            Step::LookUp if self.place != parent => Step::AskForParent,
            Step::LookUp => {
                self.has_moved |= parent != 0;
                if self.has_moved && self.has(Rule::WaitBeforeMove) {
                    self.threads[at].awaited = self.grants.of_directory(DIRECTORY);
                }
                Step::Reply
            }
            Step::Reply => Step::Process { grant: self.grant(at, parent) },
            Step::Process { grant } => {
                if !revalidates {
                    self.kernel_place = parent;
                }
                self.cached = grant.map(|number| (self.now + TICK, number));
                Step::AskForParent
            }
            Step::FinishRename => {
                self.kernel_place = parent;
                Step::AskForParent
            }
        };
        true
    }

    fn ask_for_parent(&mut self, at: usize, parent: usize) -> Step {
        self.grants.note_request(at as u32, self.now);
        let attributes = self.parents[parent];
        let may_find = self.place == parent;
        let trusts_lease = self.has_lease || !self.has(Rule::DoubtWithoutLease);
        let rule = if may_find { Rule::WaitAfterChmod } else { Rule::WaitInParent };
        let awaited = if self.has(rule) { self.grants.outdated(&attributes, trusts_lease) } else { Vec::new() };
        self.threads[at] = Thread { awaited, parent, least_mode: attributes.mode, may_find, ..Thread::default() };
        Step::UseName
    }

    fn grant(&mut self, at: usize, parent: usize) -> Option<u64> {
        if self.has_moved && self.has(Rule::OnlyStableNames) {
            return None;
        }
        let number = self.grants.add(self.parents[parent], name(), DIRECTORY, Progress::of_model(at as u32))?;
        self.modes_at_grant.push(self.parents[parent].mode);
        if self.place != parent && self.has(Rule::CheckAfterRecording) {
            self.grants.withdraw(number);
            return None;
        }
        self.grants.note_sent(number);
        if !self.has(Rule::CountFromProof) {
            self.grants.note_processed(number, self.now);
        }
        Some(number)
    }
}

/// The first seed with a wrong result.
fn search(without: Option<Rule>) -> Option<usize> {
    (0..100_000).find(|seed| {
        let mut world = World::new(without);
        !(0..60).all(|step| world.step(BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, step)) as usize))
    })
}

/// Holds [V1].
#[test]
fn no_path_uses_an_old_name_and_every_rule_is_needed() {
    use Rule::*;
    assert_eq!(search(None), None);
    let rules = [
        WaitInParent,
        WaitAfterChmod,
        DoubtWithoutLease,
        CountFromProof,
        CheckAfterRecording,
        WaitBeforeRename,
        WaitBeforeMove,
        OnlyStableNames,
    ];
    for rule in rules {
        assert!(search(Some(rule)).is_some(), "without {rule:?}");
    }
}
