//! When a client asks for inodes, and for which. This decides only the speed.

use super::bursts::Bursts;
use keelfs_base::limits::QUEUED_ITEMS_MAX;
use keelfs_fs::{Cause, DirectoryEntry, FileKind, Ino};
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// A client asks after so many changes in a row that could have been queued. So grants that do not pay add at most a
/// fifth to its rounds.
const STREAK: u32 = 4;
/// Queued changes can be lost, so a client borrows only if that saves it much time. Each change earns it a credit, which
/// runs out while it does not wait for the cluster. So twenty changes a second are too few.
const CHANGE_CREDIT: Duration = Duration::from_millis(50);
/// A sync waits as a change would, so syncing every change earns nothing. Syncing every second change does.
const SYNC_COST: Duration = Duration::from_millis(70);
/// With this credit a client is busy.
const BUSY_CREDIT: Duration = Duration::from_millis(160);
/// A client is idle when it has not been busy for this time. It is also the highest credit.
pub const IDLE_TIME: Duration = Duration::from_millis(500);
/// What was refused or recalled is not asked for during this time, which doubles up to the longest.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Nothing is asked for so long after a recall: whoever waits may have to recall other clients too.
const YIELD_TIME: Duration = Duration::from_millis(100);
const PAUSES_MAX: usize = 16_384;
const PAGES_MAX: usize = 1024;

/// Why a change is synchronous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Idle,
    Command,
    Mapped,
    Root,
    Shared,
    Space,
    Upgrade,
}

impl Reason {
    pub fn name(self) -> &'static str {
        match self {
            Reason::Idle => "idle",
            Reason::Command => "command",
            Reason::Mapped => "mapped",
            Reason::Root => "root",
            Reason::Shared => "shared",
            Reason::Space => "space",
            Reason::Upgrade => "upgrade",
        }
    }
}

#[derive(Default)]
pub struct Policy {
    pub bursts: Bursts,
    streak: u32,
    credit: Duration,
    /// The times of the last change, and of the last one that found the client busy, plus the waits since.
    last_active: Option<Instant>,
    last_busy: Option<Instant>,
    has_changed_since_sync: bool,
    /// The end and the length of each pause.
    pauses: HashMap<Ino, (Instant, Duration)>,
    /// Since when nothing is asked for, how long, and why.
    stop: Option<(Instant, Duration, Reason)>,
    /// The latest pages of listings: the time, and the files followed by their directory.
    pages: VecDeque<(Instant, Vec<Ino>)>,
}

impl Policy {
    pub fn is_idle(&self, now: Instant) -> bool {
        self.last_busy.is_none_or(|last| now > last + IDLE_TIME) && self.bursts.expected(now).is_none()
    }

    /// `reason`: why the change was not queued.
    pub fn note_change(&mut self, reason: Option<Reason>, now: Instant) {
        let pause = self.last_active.map_or(Duration::MAX, |last| now.saturating_duration_since(last));
        let before = if pause > IDLE_TIME { 0 } else { self.streak };
        if matches!(reason, None | Some(Reason::Idle)) {
            self.streak = STREAK.min(before + 1);
            self.bursts.note_change(pause, now);
        } else {
            self.streak = 0;
            self.bursts.spoil(now);
        }
        self.credit = IDLE_TIME.min(self.credit.saturating_sub(pause) + CHANGE_CREDIT);
        self.has_changed_since_sync = true;
        self.last_active = Some(now);
        if self.credit >= BUSY_CREDIT {
            self.last_busy = Some(now);
        }
    }

    pub fn note_sync(&mut self, now: Instant) {
        self.bursts.spoil(now);
        if self.has_changed_since_sync {
            self.credit = self.credit.saturating_sub(SYNC_COST);
        }
        self.has_changed_since_sync = false;
    }

    /// A change or a sync has waited so long for the cluster. That was no pause of its program.
    pub fn note_waited(&mut self, time: Duration, now: Instant) {
        self.bursts.note_waited(time, now);
        for last in [&mut self.last_active, &mut self.last_busy].into_iter().flatten() {
            *last = now.min(*last + time);
        }
    }

    pub fn note_return(&mut self, was_recalled: bool, now: Instant) {
        // Whoever waits can go on only now.
        if was_recalled && let Some((since, ..)) = &mut self.stop {
            *since = now;
        }
        self.streak = 0;
    }

    pub fn may_ask(&mut self, inodes: &[Ino], now: Instant) -> Result<(), Reason> {
        match self.stop {
            Some((since, time, reason)) if now < since + time => Err(reason),
            _ if inodes.contains(&Ino::ROOT) => Err(Reason::Root),
            _ if inodes.iter().any(|ino| self.is_paused(*ino, now)) => Err(Reason::Shared),
            _ if self.streak < STREAK || self.is_idle(now) => self.may_ask_while_idle(inodes, now),
            _ => Ok(()),
        }
    }

    fn may_ask_while_idle(&mut self, inodes: &[Ino], now: Instant) -> Result<(), Reason> {
        for ino in inodes {
            self.bursts.begin(*ino, now);
            self.bursts.note_used(*ino, now);
        }
        if self.bursts.expected(now).is_some() { Ok(()) } else { Err(Reason::Idle) }
    }

    pub fn is_paused(&self, ino: Ino, now: Instant) -> bool {
        self.pauses.get(&ino).is_some_and(|(until, _)| now < *until)
    }

    /// Returns for how long.
    pub fn pause(&mut self, ino: Ino, now: Instant) -> Duration {
        if self.pauses.len() >= PAUSES_MAX {
            self.pauses.clear();
        }
        let recent = self.pauses.get(&ino).filter(|(until, _)| now < *until + PAUSE_MAX);
        let time = recent.map_or(PAUSE_MIN, |(_, time)| PAUSE_MAX.min(*time * 2));
        self.pauses.insert(ino, (now + time, time));
        time
    }

    /// `is_above`: the cause is a directory above what was borrowed. Pausing only that would not keep it free.
    pub fn note_recall(&mut self, cause: Cause, is_above: bool, now: Instant) {
        self.bursts.spoil(now);
        self.stop = Some(match cause {
            Cause::Inode(ino) => {
                let pause = self.pause(ino, now);
                (now, if is_above { pause } else { YIELD_TIME }, Reason::Shared)
            }
            Cause::View | Cause::Expiry => (now, YIELD_TIME, Reason::Shared),
            Cause::Space => (now, PAUSE_MIN, Reason::Space),
            Cause::Upgrade | Cause::Shutdown => (now, 5 * PAUSE_MIN, Reason::Upgrade),
        });
    }

    pub fn note_listed(&mut self, directory: Ino, entries: &[DirectoryEntry], now: Instant) {
        let files = entries.iter().map(|entry| entry.attributes).filter(|found| found.kind != FileKind::Directory);
        self.pages.push_front((now, files.map(|found| found.ino).take(QUEUED_ITEMS_MAX).chain([directory]).collect()));
        self.pages.truncate(PAGES_MAX);
    }

    /// The files that were listed with this one, and their directory: `rm -r` and `chown -R` change them next.
    pub fn beside(&self, ino: Ino, now: Instant) -> &[Ino] {
        let mut recent = self.pages.iter().take_while(|(listed, ..)| now < *listed + PAUSE_MAX);
        match recent.find(|(_, page)| page[..page.len() - 1].contains(&ino)) {
            Some((_, page)) if !page.iter().any(|ino| self.is_paused(*ino, now)) => page,
            _ => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a program borrows that repeats so many changes, perhaps a sync, and a pause, on a slow cluster.
    fn borrows(changes: u32, syncs: bool, pause_ms: u64) -> bool {
        let round = Duration::from_millis(80);
        let mut policy = Policy::default();
        let mut now = Instant::now();
        for _ in 0..100 {
            for _ in 0..changes {
                let Err(reason) = policy.may_ask(&[Ino(2)], now) else { return true };
                policy.note_change(Some(reason), now);
                now += round;
                policy.note_waited(round, now);
            }
            if syncs {
                policy.note_sync(now);
            }
            now += Duration::from_millis(pause_ms);
        }
        false
    }

    #[test]
    fn only_a_writer_that_gains_time_borrows() {
        assert!(borrows(1, false, 20), "a busy logger");
        assert!(borrows(5, false, 2000), "bursts");
        assert!(borrows(2, true, 1), "a database");
        assert!(!borrows(1, false, 200), "five lines a second");
        assert!(!borrows(1, true, 0), "each line is synced");
    }

    /// After a rest, a program makes so many changes of these inodes. Returns whether it borrows at the first one.
    fn visit(policy: &mut Policy, now: &mut Instant, changes: usize, inodes: &[Ino]) -> bool {
        let round = Duration::from_millis(200);
        *now += Duration::from_secs(100);
        let borrows = policy.may_ask(inodes, *now).is_ok();
        for _ in 0..changes {
            policy.note_change(Some(Reason::Idle), *now);
            *now += round;
            policy.note_waited(round, *now);
        }
        borrows
    }

    #[test]
    fn a_burst_borrows_at_once_where_the_last_one_has_paid() {
        let (policy, now) = (&mut Policy::default(), &mut Instant::now());
        let here = &[Ino(2)];
        assert!(!visit(policy, now, 5, here));
        assert!(!visit(policy, now, 5, &[Ino(3)]), "another place");
        assert!(visit(policy, now, 1, here));
        assert!(!policy.is_idle(*now) && policy.is_idle(*now + 2 * IDLE_TIME));
        assert!(!visit(policy, now, 5, here), "one change has not paid");
        policy.note_sync(*now);
        assert!(!visit(policy, now, 5, here), "after a sync");
        policy.note_recall(Cause::Inode(Ino(2)), false, *now);
        assert!(!visit(policy, now, 5, here), "after a recall");
        *now += Duration::from_secs(3600);
        assert!(!visit(policy, now, 5, here), "too long ago");
    }

    #[test]
    fn a_burst_borrows_ahead_what_the_last_two_have_used() {
        let (policy, now) = (&mut Policy::default(), &mut Instant::now());
        for session in 10..13 {
            visit(policy, now, 5, &[Ino(2), Ino(session), Ino(3)]);
        }
        assert_eq!(policy.bursts.expected(*now), Some(&[Ino(2), Ino(3)][..]));
    }
}
