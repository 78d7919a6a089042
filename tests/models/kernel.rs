//! A model of the kernel's copy of one inode (docs/kernel.md) and of the mount's rules for it
//! (`src/fuse/operations/coherence.rs` and `src/fuse/kernel_cache`), searched for a call that uses an old value.
//!
//! The inode has one value that only grows: its size, the bytes that were cut off, or the number of changes of its
//! mode. Two threads use it. With all rules, the search finds nothing. Without any one of them, it finds a wrong
//! result, and prints the steps that lead to it. Whoever changes a rule should change it here first.
//!
//! Absent: access lists, links, and files that shrink and grow in turn. The test of real mounts covers them.

use std::collections::HashSet;

const VALUE_MAX: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// The kernel drops the attributes that it may cache before they change.
    Notify,
    /// It is not notified of other attributes.
    NotifyOnlyIfGranted,
    /// Nor after the lease has ended.
    NotifyOnlyWithinLease,
    /// It may cache only attributes that it has had for some time.
    GrantOnlyIfSettled,
    /// That time counts from a reply that nothing can have overtaken.
    SettleOnlyUndisturbed,
    /// A notification raises the size.
    Extend,
    /// The pages are dropped before that.
    DropPagesFirst,
    /// And threads that have found one of them look at the size before that.
    AwaitReaders,
    /// A larger size waits until the reply to a change of attributes is processed.
    AwaitForced,
    /// The refresher brings a smaller size before the reply.
    Refresh,
    /// It asks again if the copy differs from its reply.
    CompareCopy,
    /// Replies to writes give way to replies with new permissions.
    GiveWay,
    /// The mount checks the permissions of an open again.
    CheckAgain,
}

const RULES: [Rule; 13] = {
    use Rule::*;
    [
        Notify,
        NotifyOnlyIfGranted,
        NotifyOnlyWithinLease,
        GrantOnlyIfSettled,
        SettleOnlyUndisturbed,
        Extend,
        DropPagesFirst,
        AwaitReaders,
        AwaitForced,
        Refresh,
        CompareCopy,
        GiveWay,
        CheckAgain,
    ]
};

/// What the threads do with the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    SeekEnd,
    /// The same in a file that shrinks.
    SeekBack,
    Open,
    /// A check of permissions after one request, as of a working directory.
    AccessByHandle,
    /// The same after two requests: the lookup, and the attributes.
    AccessByPath,
}

#[derive(Clone, Copy, Debug)]
struct Setting {
    call: Call,
    /// A third thread of the mount writes to the file.
    has_writer: bool,
    /// A thread processes its reply before the next change completes.
    is_prompt: bool,
}

/// What is promised. V13 names the rest: the checks of the kernel alone, if a thread is late or a writer is busy.
const SETTINGS: [Setting; 7] = [
    Setting { call: Call::SeekEnd, has_writer: false, is_prompt: false },
    Setting { call: Call::SeekEnd, has_writer: true, is_prompt: false },
    Setting { call: Call::SeekBack, has_writer: false, is_prompt: false },
    Setting { call: Call::Open, has_writer: true, is_prompt: false },
    Setting { call: Call::AccessByHandle, has_writer: false, is_prompt: true },
    Setting { call: Call::AccessByPath, has_writer: false, is_prompt: true },
    Setting { call: Call::AccessByPath, has_writer: true, is_prompt: true },
];

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Thread {
    /// The requests that its call still needs. 0: it makes no call.
    requests: u8,
    /// The value when the call began.
    least: u8,
    /// The value, and whether the kernel may cache it.
    reply: Option<(u8, bool)>,
    /// The kernel's copy was updated since the request began.
    is_overtaken: bool,
    is_protected: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct World {
    value: u8,
    /// The mount has heard of the next change.
    is_heard: bool,
    has_no_lease: bool,
    /// The newest value in a reply, whether the time for settling on it runs, and whether it is over.
    sent: u8,
    is_settling: bool,
    is_settled: bool,
    is_granted: bool,
    /// The kernel's copy, and whether it uses that without asking.
    copy: u8,
    is_cached: bool,
    /// The size that the file had when its last page was read.
    page: Option<u8>,
    /// The same for a page that a reader has found. It looks at the size next, also if the page is dropped meanwhile.
    held: Option<u8>,
    has_write_reply: bool,
    /// The size in a reply to a change of attributes, which the kernel never discards.
    forced: Option<u8>,
    threads: [Thread; 2],
    /// The value in the reply to the refresher, and whether the copy was updated since it asked.
    refreshing: Option<(u8, bool)>,
    refreshed: u8,
    is_wrong: bool,
}

impl World {
    fn overtake(&mut self) {
        self.threads.iter_mut().for_each(|thread| thread.is_overtaken = thread.requests > 0);
        self.refreshing = self.refreshing.map(|(value, _)| (value, true));
    }

    fn notify(&mut self) {
        self.overtake();
        self.is_cached = false;
    }

    fn has_replies(&self) -> bool {
        self.threads.iter().any(|thread| thread.reply.is_some())
    }
}

struct Model {
    setting: Setting,
    without: Option<Rule>,
}

impl Model {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn steps(&self, world: World) -> Vec<(String, World)> {
        let mut steps = Vec::new();
        let mut step = |is_possible: bool, what: &str, change: &dyn Fn(&mut World)| {
            if is_possible {
                let mut next = world;
                change(&mut next);
                next.is_wrong |= [next.page, next.held].into_iter().flatten().any(|page| page < next.copy);
                steps.push((what.to_owned(), next));
            }
        };
        let Setting { call, has_writer, is_prompt } = self.setting;
        let may_change = world.value < VALUE_MAX;
        step(may_change && !world.is_heard && !world.has_no_lease, "the mount hears of a change", &|next| {
            next.is_heard = true;
            if (std::mem::take(&mut next.is_granted) || !self.has(Rule::NotifyOnlyIfGranted)) && self.has(Rule::Notify)
            {
                next.notify();
            }
        });
        let is_awaited = !(world.is_heard || world.has_no_lease) || (is_prompt && world.has_replies());
        step(may_change && !is_awaited, "the change completes", &|next| {
            (next.value, next.is_heard) = (next.value + 1, false);
        });
        // The time of a grant ends well before the lease.
        let has_grant_in_flight = world.threads.iter().any(|thread| matches!(thread.reply, Some((_, true))));
        step(!has_grant_in_flight, "the lease ends", &|next| (next.has_no_lease, next.is_cached) = (true, false));
        step(world.has_no_lease, "a new lease begins", &|next| {
            next.has_no_lease = false;
            if std::mem::take(&mut next.is_granted) && !self.has(Rule::NotifyOnlyWithinLease) {
                next.notify();
            }
        });
        step(world.is_settling && !has_writer && !world.has_replies(), "time passes", &|next| next.is_settled = true);
        step(call == Call::SeekEnd, "the last page is read", &|next| next.page = next.page.or(Some(next.value)));
        step(world.held.is_none(), "a reader finds it", &|next| next.held = next.page);
        step(world.held.is_some(), "the reader looks at the size", &|next| next.held = None);
        let awaits_reader = self.has(Rule::AwaitReaders) && world.held.is_some() && world.sent != world.value;
        let is_protected = world.threads.iter().any(|thread| thread.is_protected);
        step(has_writer && !is_protected, "the mount replies to a write", &|next| next.has_write_reply = true);
        step(world.has_write_reply, "the writer processes its reply", &|next| {
            next.has_write_reply = false;
            next.notify();
        });
        let may_force = call == Call::SeekEnd && !has_writer && world.forced.is_none() && !awaits_reader;
        step(may_force, "the mount replies to a change of attributes", &|next| {
            self.prepare(next);
            next.forced = Some(next.value);
        });
        step(world.forced.is_some(), "that reply is processed", &|next| {
            next.copy = next.forced.take().unwrap_or(next.copy);
            next.notify();
        });
        let awaits_forced = self.has(Rule::AwaitForced) && world.forced.is_some_and(|size| size < world.value);
        let needs_refresh = call == Call::SeekBack && self.has(Rule::Refresh) && world.refreshed < world.value;
        step(needs_refresh && world.refreshing.is_none(), "the refresher asks", &|next| {
            next.refreshing = Some((next.value, false));
        });
        step(world.refreshing.is_some(), "the refresher processes its reply", &|next| self.refresh(next));
        for (at, thread) in world.threads.into_iter().enumerate() {
            step(thread.requests == 0, &format!("{at} begins"), &|next| self.begin(next, at));
            // A protected reply waits until the writer has processed its own.
            let waits = (self.protects(&world) && world.has_write_reply) || awaits_forced || needs_refresh;
            let may_reply = thread.requests > 0 && thread.reply.is_none() && !waits && !awaits_reader;
            step(may_reply, &format!("the mount replies to {at}"), &|next| self.reply(next, at));
            step(thread.reply.is_some(), &format!("{at} processes its reply"), &|next| self.process(next, at));
        }
        steps
    }

    fn protects(&self, world: &World) -> bool {
        self.has(Rule::GiveWay) && self.setting.call == Call::AccessByPath && world.copy != world.value
    }

    fn begin(&self, world: &mut World, at: usize) {
        let requests = if self.setting.call == Call::AccessByPath { 2 } else { 1 };
        world.threads[at] = Thread { requests, least: world.value, ..Thread::default() };
        if world.is_cached && requests == 1 {
            self.end(world, at);
        }
    }

    fn prepare(&self, world: &mut World) {
        if world.sent != world.value {
            (world.sent, world.is_settling, world.is_settled) = (world.value, false, false);
            if self.setting.call == Call::SeekEnd && self.has(Rule::DropPagesFirst) {
                world.page = None;
            }
            if self.setting.call == Call::SeekEnd && self.has(Rule::Extend) {
                world.copy = world.value;
                world.notify();
            }
        }
    }

    fn reply(&self, world: &mut World, at: usize) {
        world.threads[at].is_protected |= self.protects(world);
        self.prepare(world);
        let is_disturbed = world.threads[at].is_overtaken || world.has_replies();
        world.is_settling |= !is_disturbed || !self.has(Rule::SettleOnlyUndisturbed);
        let grants =
            !world.has_no_lease && !world.is_heard && (world.is_settled || !self.has(Rule::GrantOnlyIfSettled));
        world.is_granted |= grants;
        world.threads[at].reply = Some((world.value, grants));
    }

    fn process(&self, world: &mut World, at: usize) {
        let Thread { reply, is_overtaken, requests, .. } = world.threads[at];
        if let Some((value, grants)) = reply.filter(|_| !is_overtaken) {
            (world.copy, world.is_cached) = (value, grants);
            world.overtake();
        }
        world.threads[at] = Thread { requests: requests - 1, reply: None, is_overtaken: false, ..world.threads[at] };
        if requests == 1 || world.is_cached {
            self.end(world, at);
        }
    }

    fn refresh(&self, world: &mut World) {
        let Some((value, is_overtaken)) = world.refreshing.take() else { return };
        if !is_overtaken {
            world.copy = value;
            world.notify();
        }
        if world.copy == value || !self.has(Rule::CompareCopy) {
            world.refreshed = value;
        }
    }

    fn end(&self, world: &mut World, at: usize) {
        let is_checked = self.setting.call == Call::Open && self.has(Rule::CheckAgain);
        world.is_wrong = if is_checked { world.value } else { world.copy } < world.threads[at].least;
        world.threads[at] = Thread::default();
    }

    /// The shortest way to a wrong result, or else the number of worlds.
    fn search(&self) -> Result<usize, Vec<String>> {
        let mut worlds = vec![(World::default(), 0, format!("{:?}", self.setting))];
        let mut known = HashSet::from([World::default()]);
        for at in 0.. {
            let Some(&(world, ..)) = worlds.get(at) else { break };
            if world.is_wrong {
                let way = std::iter::successors(Some(at), |at| (*at > 0).then(|| worlds[*at].1));
                return Err(Vec::from_iter(way).into_iter().rev().map(|at| worlds[at].2.clone()).collect());
            }
            let new = self.steps(world).into_iter().filter(|(_, next)| known.insert(*next));
            worlds.extend(new.map(|(what, next)| (next, at, what)));
        }
        Ok(worlds.len())
    }
}

#[test]
fn no_call_uses_an_old_value_and_every_rule_is_needed() {
    let search = |without| SETTINGS.into_iter().map(|setting| Model { setting, without }.search()).sum();
    let worlds: Result<usize, _> = search(None);
    println!("{} worlds: no wrong result", worlds.expect("no wrong result while all rules hold"));
    for rule in RULES {
        let way: Vec<_> = search(Some(rule)).expect_err(&format!("a wrong result without {rule:?}"));
        println!("without {rule:?}:\n  {}", way.join("\n  "));
    }
}
