//! A model of the kernel (docs/kernel.md) drives the real type, in random orders. Time passes only while no reply is
//! unprocessed. `tests/models/kernel.rs` searches all orders, with the rules alone.

use super::*;
use keelfs_fs::{Attributes, FileKind, LogIndex};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

/// What the mount does because the type says so.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Notify,
    Extend,
    DropPagesFirst,
    AwaitUnconditional,
    Refresh,
    CheckAgain,
}

/// What each change does. The file, and the kernel's copy, are the number of these changes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Grow,
    Shrink,
    Chown,
}

#[derive(Clone, Copy)]
struct Request {
    caller: Caller,
    least: u64,
    /// And whether the kernel may cache it.
    reply: Option<(u64, bool)>,
    is_invalidated: bool,
}

struct World {
    change: Change,
    without: Option<Rule>,
    inode: KernelInode,
    file: u64,
    copy: u64,
    is_cached: bool,
    page: Option<u64>,
    unconditional: Option<u64>,
    threads: [Option<Request>; 2],
}

fn attributes(change: Change, count: u64) -> Attributes {
    let (size, uid, version) = match change {
        Change::Grow => (count, 0, count),
        Change::Shrink => (1000 - count, 0, count),
        Change::Chown => (0, count as u32, 0),
    };
    Attributes {
        kind: FileKind::File,
        size,
        uid,
        version: LogIndex(version),
        change: LogIndex(count),
        ..crate::tests::attributes()
    }
}

impl World {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn set_copy(&mut self, copy: u64, is_cached: bool) {
        (self.copy, self.is_cached) = (copy, is_cached);
        self.threads.iter_mut().flatten().for_each(|request| request.is_invalidated = true);
    }

    fn notify(&mut self, update: Option<Update>) {
        let Some(update) = update else { return };
        self.page = self.page.filter(|_| update.drop_from.is_none() || !self.has(Rule::DropPagesFirst));
        let size = update.extend_to.filter(|_| self.change == Change::Grow && self.has(Rule::Extend)).unwrap_or(0);
        if update.drop_from.is_some() || update.discards || size > self.copy {
            self.set_copy(self.copy.max(size), false);
        }
    }

    fn reply(&mut self, caller: Caller) -> Option<(u64, bool)> {
        let found = attributes(self.change, self.file);
        self.inode.learn(&found);
        if self.has(Rule::Refresh) && self.inode.may_seem_longer() {
            self.inode.begin_refresh();
            self.set_copy(self.file, false);
            self.inode.end_refresh(true, caller);
        }
        (!self.has(Rule::AwaitUnconditional) || !self.inode.would_lose_growth(caller)).then_some(())?;
        let update =
            self.inode.update(caller, true, Purpose::SeekEnd).inspect(|it| self.inode.note_update(*it, caller));
        self.inode.note_reply(caller, update.is_some());
        self.notify(update);
        let grants = self.inode.settle(&found, true, caller);
        grants.then(|| self.inode.note_grant(caller.arrived));
        Some((self.file, grants))
    }

    /// Whether a call that has begun after so many changes ends with a right result.
    fn is_right(&mut self, least: u64) -> bool {
        self.copy >= least || self.change == Change::Chown && self.has(Rule::CheckAgain) && self.inode.needs_recheck()
    }

    /// `false`: a wrong result.
    fn step(&mut self, choice: usize) -> bool {
        let (at, now, grows) = (choice % 2, self.inode.now, self.change == Change::Grow);
        let caller = |tid| Caller { tid, arrived: now };
        match (choice % 13, self.threads[at]) {
            (0, _) => {
                self.file += 1;
                if self.inode.caching.granted.take().is_some() && self.has(Rule::Notify) {
                    self.set_copy(self.copy, false);
                }
            }
            (1..=2, _) if self.unconditional.is_none() && self.threads.iter().all(Option::is_none) => {
                self.inode.at(now + Duration::from_secs(2));
            }
            (3, _) if grows && self.page.is_none() => {
                self.inode.note_page_read(caller(3));
                self.page = Some(self.file);
            }
            (4, _) if grows => match self.unconditional.take() {
                Some(size) => {
                    self.set_copy(size, false);
                    self.inode.end_unconditional(4);
                }
                None => {
                    let found = attributes(self.change, self.file);
                    self.inode.learn(&found);
                    let update = self.inode.prepare_unconditional(&found, caller(4), true);
                    self.notify(update);
                    self.unconditional = Some(self.file);
                }
            },
            (_, None) if self.is_cached => return self.is_right(self.file),
            (_, None) => {
                self.threads[at] = Some(Request {
                    caller: caller(at as u32 + 1),
                    least: self.file,
                    reply: None,
                    is_invalidated: false,
                })
            }
            (_, Some(Request { caller, reply: None, .. })) => {
                let reply = self.reply(caller);
                self.threads[at] = self.threads[at].map(|request| Request { reply, ..request });
            }
            (_, Some(Request { reply: Some((value, grants)), is_invalidated, least, .. })) => {
                self.threads[at] = None;
                if !is_invalidated {
                    self.set_copy(value, grants);
                }
                return self.is_right(least);
            }
        }
        self.page.is_none_or(|page| page >= self.copy)
    }
}

/// The first seed with a wrong result.
fn search(without: Option<Rule>) -> Option<usize> {
    (0..30_000).find(|seed| {
        let change = [Change::Grow, Change::Shrink, Change::Chown][seed % 3];
        let (file, copy, is_cached, page, unconditional, threads) = Default::default();
        let inode = KernelInode::new(&attributes(change, 0), Instant::now());
        let mut world = World { change, without, inode, file, copy, is_cached, page, unconditional, threads };
        !(0..80).all(|step| world.step(BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, step)) as usize))
    })
}

#[test]
fn no_call_uses_an_old_value_unless_the_mount_ignores_a_result() {
    use Rule::*;
    assert_eq!(search(None), None);
    for rule in [Notify, Extend, DropPagesFirst, AwaitUnconditional, Refresh, CheckAgain] {
        assert!(search(Some(rule)).is_some(), "without {rule:?}");
    }
}
