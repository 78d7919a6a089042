//! Decides when write-behind is worthwhile for a client, and for which inodes. This affects only the speed.
//!
//! A grant costs a round of replication, makes other clients wait, and puts the queued changes at risk of a loss. So a
//! client borrows only if it is likely to gain:
//!
//! * The client is *busy*: it makes changes in quick succession. Each change earns 50 ms of *credit*, the time between
//!   two changes uses credit up, and enough credit makes the client busy. For example, a logger that writes every 20 ms
//!   gains 30 ms with each line, and is soon busy.
//! * Its last few changes in a row, the *streak*, could all have been queued.
//!
//! A [burst](super::bursts) that is expected to pay needs neither.
//!
//! In both cases, the client gives way to other clients:
//!
//! * An inode that was recalled or not granted is *paused*: it is not borrowed for a while.
//! * After a recall, the client is *suspended*: it borrows nothing at all for a moment.

use super::bursts::Bursts;
use keelfs_base::limits::GRANT_INODES_MAX;
use keelfs_fs::{Cause, DirectoryEntry, FileKind, Ino};
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// If the grant turns out to be useless, it has only added a fifth round of replication to the four of these changes.
const STREAK: u32 = 4;
/// A client with twenty changes a second, or fewer, never becomes busy.
const CHANGE_CREDIT: Duration = Duration::from_millis(50);
/// A program that syncs every change gains nothing from a grant, but one that syncs every second change does. So a sync
/// costs more than the credit of one change, and less than that of two.
const SYNC_COST: Duration = Duration::from_millis(70);
const BUSY_CREDIT: Duration = Duration::from_millis(160);
/// A client is idle when it has not been busy for this time.
pub const IDLE_TIME: Duration = Duration::from_millis(500);
/// A gap of `IDLE_TIME` between two changes uses up any credit.
const CREDIT_MAX: Duration = IDLE_TIME;
/// The length of an inode's first pause. It doubles if the next pause begins within `PAUSE_MAX` after its end.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The shortest suspension after a recall. The recalling client may have to wait for the delegations of further clients
/// too, and this client must not borrow the inodes again meanwhile.
const YIELD_TIME: Duration = Duration::from_millis(100);
const PAUSES_MAX: usize = 16_384;
const PAGES_MAX: usize = 1024;

/// Why a change is synchronous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The client is not busy, or its streak is too short.
    Idle,
    /// The command cannot be queued.
    Command,
    /// The front end needs the real version of the file, for example because the file is mapped.
    Mapped,
    /// The command needs the root directory, which is never delegated.
    Root,
    /// Another client has recently needed the inode, or has recalled the delegation.
    Shared,
    /// A quota or the disks are nearly full.
    Space,
    /// The cluster is being upgraded, or a node is stopping.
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

#[derive(PartialEq, Eq)]
pub enum Decision {
    Borrow,
    StaySynchronous(Reason),
}

/// What a client that has caused a recall needs.
#[derive(Clone, Copy)]
pub enum Conflict {
    /// Only inodes that are borrowed now.
    BorrowedInodes,
    /// A directory above the borrowed inodes, for example to rename it. Any new grant below that directory would block
    /// that client again.
    WholeSubtree,
}

#[derive(Default)]
pub struct Policy {
    pub bursts: Bursts,
    streak: u32,
    credit: Duration,
    /// The time of the last change, moved forward by the waits for the cluster since then.
    last_active: Option<Instant>,
    /// The time of the last change that found the client busy, moved forward in the same way.
    last_busy: Option<Instant>,
    has_changed_since_sync: bool,
    /// The latest pause of each inode, which may have ended.
    pauses: HashMap<Ino, Pause>,
    /// The latest suspension, which may have ended.
    suspension: Option<Suspension>,
    /// The pages of listings that programs have read, the newest first.
    pages: VecDeque<ListedPage>,
}

struct Pause {
    end: Instant,
    length: Duration,
}

struct Suspension {
    start: Instant,
    length: Duration,
    reason: Reason,
}

struct ListedPage {
    listed: Instant,
    /// The entries that are not directories, and at the end the listed directory itself.
    inodes: Vec<Ino>,
}

impl ListedPage {
    fn has_file(&self, ino: Ino) -> bool {
        let files = &self.inodes[..self.inodes.len() - 1];
        files.contains(&ino)
    }
}

impl Policy {
    /// Whether the client has no use for a delegation.
    pub fn is_idle(&self, now: Instant) -> bool {
        self.last_busy.is_none_or(|last| now > last + IDLE_TIME) && self.bursts.expected(now).is_none()
    }

    pub(crate) fn count_queued_change(&mut self, now: Instant) {
        let gap = self.gap_since_last_change(now);
        let streak_before = if gap > IDLE_TIME { 0 } else { self.streak };
        self.streak = STREAK.min(streak_before + 1);
        self.bursts.count_change(gap, now);
        self.earn_credit(now);
    }

    pub(crate) fn count_synchronous_change(&mut self, reason: Reason, now: Instant) {
        let could_be_queued = reason == Reason::Idle;
        if could_be_queued {
            self.count_queued_change(now);
        } else {
            self.reset_streak();
            self.bursts.spoil(now);
            self.earn_credit(now);
        }
    }

    fn gap_since_last_change(&self, now: Instant) -> Duration {
        self.last_active.map_or(Duration::MAX, |last| now.saturating_duration_since(last))
    }

    fn earn_credit(&mut self, now: Instant) {
        let left = self.credit.saturating_sub(self.gap_since_last_change(now));
        self.credit = CREDIT_MAX.min(left + CHANGE_CREDIT);
        self.has_changed_since_sync = true;
        self.last_active = Some(now);
        if self.credit >= BUSY_CREDIT {
            self.last_busy = Some(now);
        }
    }

    pub(crate) fn charge_for_sync(&mut self, now: Instant) {
        self.bursts.spoil(now);
        if self.has_changed_since_sync {
            self.credit = self.credit.saturating_sub(SYNC_COST);
        }
        self.has_changed_since_sync = false;
    }

    /// A call has just waited `time` for the cluster. The program has not chosen that gap, so it uses up no credit.
    pub(crate) fn exclude_wait(&mut self, time: Duration, now: Instant) {
        self.bursts.extend_by_wait(time, now);
        let move_forward = |last: Instant| now.min(last + time);
        self.last_active = self.last_active.map(move_forward);
        self.last_busy = self.last_busy.map(move_forward);
    }

    pub(crate) fn reset_streak(&mut self) {
        self.streak = 0;
    }

    pub(crate) fn restart_suspension(&mut self, now: Instant) {
        if let Some(suspension) = &mut self.suspension {
            suspension.start = now;
        }
    }

    /// If the client is idle, this may begin a burst.
    pub(crate) fn decide_grant(&mut self, inodes: &[Ino], now: Instant) -> Decision {
        if let Some(suspension) = &self.suspension
            && now < suspension.start + suspension.length
        {
            return Decision::StaySynchronous(suspension.reason);
        }
        if inodes.contains(&Ino::ROOT) {
            return Decision::StaySynchronous(Reason::Root);
        }
        if inodes.iter().any(|ino| self.is_paused(*ino, now)) {
            return Decision::StaySynchronous(Reason::Shared);
        }
        if self.streak < STREAK || self.is_idle(now) {
            return self.decide_by_burst(inodes, now);
        }
        Decision::Borrow
    }

    fn decide_by_burst(&mut self, inodes: &[Ino], now: Instant) -> Decision {
        for ino in inodes {
            // At most the first inode begins a burst.
            self.bursts.begin(*ino, now);
            self.bursts.add_used_inode(*ino, now);
        }
        if self.bursts.expected(now).is_some() { Decision::Borrow } else { Decision::StaySynchronous(Reason::Idle) }
    }

    pub fn is_paused(&self, ino: Ino, now: Instant) -> bool {
        self.pauses.get(&ino).is_some_and(|pause| now < pause.end)
    }

    /// Returns the length of the pause.
    pub fn pause(&mut self, ino: Ino, now: Instant) -> Duration {
        // Forgetting all pauses costs only speed.
        if self.pauses.len() >= PAUSES_MAX {
            self.pauses.clear();
        }
        let length = match self.pauses.get(&ino) {
            Some(previous) if now < previous.end + PAUSE_MAX => PAUSE_MAX.min(previous.length * 2),
            _ => PAUSE_MIN,
        };
        self.pauses.insert(ino, Pause { end: now + length, length });
        length
    }

    pub(crate) fn suspend(&mut self, cause: Cause, conflict: Conflict, now: Instant) {
        self.bursts.spoil(now);
        let (length, reason) = match cause {
            Cause::Inode(ino) => {
                let pause = self.pause(ino, now);
                match conflict {
                    Conflict::BorrowedInodes => (YIELD_TIME, Reason::Shared),
                    Conflict::WholeSubtree => (pause, Reason::Shared),
                }
            }
            Cause::View | Cause::Expiry => (YIELD_TIME, Reason::Shared),
            Cause::Space => (PAUSE_MIN, Reason::Space),
            Cause::Upgrade | Cause::Shutdown => (5 * PAUSE_MIN, Reason::Upgrade),
        };
        self.suspension = Some(Suspension { start: now, length, reason });
    }

    pub(crate) fn remember_page(&mut self, directory: Ino, entries: &[DirectoryEntry], now: Instant) {
        let files = entries.iter().map(|entry| entry.attributes).filter(|found| found.kind != FileKind::Directory);
        let inodes = files.map(|found| found.ino).take(GRANT_INODES_MAX).chain([directory]).collect();
        self.pages.push_front(ListedPage { listed: now, inodes });
        self.pages.truncate(PAGES_MAX);
    }

    /// The files that were recently listed together with this file, and their directory: `rm -r` and `chown -R` change
    /// them next.
    pub(crate) fn listed_with(&self, ino: Ino, now: Instant) -> &[Ino] {
        let mut recent = self.pages.iter().take_while(|page| now < page.listed + PAUSE_MAX);
        let Some(page) = recent.find(|page| page.has_file(ino)) else { return &[] };
        let is_shared = page.inodes.iter().any(|listed| self.is_paused(*listed, now));
        if is_shared { &[] } else { &page.inodes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a program borrows that repeats so many changes, perhaps a sync, and a sleep, on a slow cluster.
    fn borrows(changes: u32, syncs: bool, pause_ms: u64) -> bool {
        let round = Duration::from_millis(80);
        let mut policy = Policy::default();
        let mut now = Instant::now();
        for _ in 0..100 {
            for _ in 0..changes {
                let Decision::StaySynchronous(reason) = policy.decide_grant(&[Ino(2)], now) else { return true };
                policy.count_synchronous_change(reason, now);
                now += round;
                policy.exclude_wait(round, now);
            }
            if syncs {
                policy.charge_for_sync(now);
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

    /// After an idle time, a program makes so many changes of these inodes. Returns whether it borrows at the first
    /// one.
    fn visit(policy: &mut Policy, now: &mut Instant, changes: usize, inodes: &[Ino]) -> bool {
        let round = Duration::from_millis(200);
        *now += Duration::from_secs(100);
        let borrows = policy.decide_grant(inodes, *now) == Decision::Borrow;
        for _ in 0..changes {
            policy.count_synchronous_change(Reason::Idle, *now);
            *now += round;
            policy.exclude_wait(round, *now);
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
        policy.charge_for_sync(*now);
        assert!(!visit(policy, now, 5, here), "after a sync");
        policy.suspend(Cause::Inode(Ino(2)), Conflict::BorrowedInodes, *now);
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
