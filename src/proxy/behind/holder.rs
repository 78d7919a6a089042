//! A client's side of its delegation. Nothing here waits.
//!
//! A delegation begins with the receipt of a grant, and ends with the receipt of its return. At most one grant is on its
//! way, and no change is queued after the return.

use super::clock::LeaderClock;
use super::policy::{Policy, Reason};
use super::queue::{Payload, Queue};
use super::walk::Walk;
use crate::client::changes::Touch;
use keelfs_base::limits::QUEUED_ITEMS_MAX;
use keelfs_base::timing::{DELEGATION_HOLD_TIME, SHADOW_VALID_TIME};
use keelfs_base::uptime::since_boot;
use keelfs_fs::{
    Attributes, CLOCK_AHEAD_NS_MAX, Cause, FORMAT, Grant, Ino, LogIndex, Queued, QueuedStep, Receipt, SessionId,
    Shadow, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Holder {
    pub delegation: Option<Delegation>,
    pub queue: Queue,
    pub policy: Policy,
    pub walk: Walk,
    /// What the next grant asks for too, because the walk will get there.
    pub predicted: Vec<Ino>,
    /// What callers wait for, and what the grant on its way has of that.
    pub wanted: Option<BTreeSet<Ino>>,
    asked: Option<Vec<Ino>>,
    /// The latest time of a change that a program has seen. Later changes must get later times.
    seen: Timestamp,
    pub is_closing: bool,
    /// The changes of all losses so far.
    pub lost: usize,
    pub recalls: u64,
    pub synchronous: BTreeMap<Reason, u64>,
}

pub struct Delegation {
    pub id: LogIndex,
    pub shadow: Shadow,
    phase: Phase,
    is_recalled: bool,
    /// No request had to be repeated. One that overtakes another costs the disks as much as one that is executed.
    pub may_stream: bool,
    begun: Instant,
    /// Since the boot, so that sleep counts.
    valid_until: Duration,
    clock: LeaderClock,
    /// The cluster does not follow a much later time, and before format 13 refuses the change.
    time_max: Timestamp,
}

/// When a request was first sent.
#[derive(Clone, Copy)]
pub struct SendTime {
    pub at: Instant,
    pub since_boot: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    InUse,
    Ending,
    ReturnQueued,
}

impl Delegation {
    pub fn is_usable(&self) -> bool {
        self.phase == Phase::InUse && since_boot() < self.valid_until
    }

    pub fn usable_time(&self) -> Duration {
        self.valid_until.saturating_sub(since_boot())
    }

    /// Whether it must be returned, however busy the client is.
    fn is_due(&self, now: Instant) -> bool {
        !self.is_usable() || self.shadow.is_full() || now > self.begun + DELEGATION_HOLD_TIME
    }

    pub fn end(&mut self) {
        self.phase = self.phase.max(Phase::Ending);
    }

    fn time(&self) -> Timestamp {
        self.clock.now().min(self.time_max)
    }
}

impl Holder {
    pub fn is_idle(&self) -> bool {
        self.delegation.is_none() && self.wanted.is_none() && !self.queue.has_unsent()
    }

    pub fn holds(&self, ino: Ino) -> bool {
        self.delegation.as_ref().is_some_and(|delegation| delegation.shadow.holds(ino))
    }

    /// A program has got these attributes. The ctime of a file stays in the future after a clock was corrected, so then
    /// its mtime counts.
    pub fn note_seen(&mut self, inode: &Attributes) {
        if inode.ctime <= self.seen {
            return;
        }
        let now = self.delegation.as_ref().map(Delegation::time);
        let is_plausible = |time: &Timestamp| now.is_none_or(|now| !time.is_far_ahead_of(now));
        if let Some(time) = [inode.ctime, inode.mtime].into_iter().find(is_plausible) {
            self.seen = self.seen.max(time);
        }
    }

    /// The earliest time for the next change. `None`: there is no delegation.
    pub fn next_time(&mut self) -> Option<Timestamp> {
        let now = self.delegation.as_ref()?.time();
        if self.seen.is_far_ahead_of(now) {
            self.seen = Timestamp::default();
        }
        Some(now.max(self.seen.after(1)))
    }

    pub fn delegation_id(&self) -> Option<LogIndex> {
        self.delegation.as_ref().map(|delegation| delegation.id)
    }

    /// The delegation in which this inode can be changed now.
    pub fn usable_for(&self, ino: Ino) -> Option<LogIndex> {
        let delegation = self.delegation.as_ref()?;
        if delegation.shadow.holds(ino) && delegation.is_usable() { Some(delegation.id) } else { None }
    }

    /// The entries of the next request, with a grant or the return if one is due.
    pub fn next_request(&mut self, lifetime: Duration, now: Instant) -> (Vec<Queued>, Payload) {
        match &mut self.delegation {
            Some(delegation) if delegation.phase == Phase::ReturnQueued => {}
            Some(delegation) if delegation.is_due(now) || self.policy.is_idle(now) => {
                delegation.phase = Phase::ReturnQueued;
                self.queue.push(QueuedStep::Return);
            }
            _ if self.asked.is_none() => self.ask(lifetime, now),
            _ => {}
        }
        self.queue.take()
    }

    /// The entries of a request that need not wait for those in flight. `None` also if a grant or the return is due.
    pub fn further_request(&mut self, now: Instant) -> Option<(Vec<Queued>, Payload)> {
        let delegation = self.delegation.as_ref()?;
        let is_steady = delegation.may_stream && !delegation.is_due(now) && self.wanted.is_none();
        if is_steady && self.queue.has_stream() { Some(self.queue.take()) } else { None }
    }

    fn ask(&mut self, lifetime: Duration, now: Instant) {
        let Some(wanted) = self.wanted.take() else { return };
        let predicted = std::mem::take(&mut self.predicted);
        let is_new = |ino: &Ino| !self.holds(*ino) && !self.policy.is_paused(*ino, now);
        let asked: Vec<Ino> = wanted.into_iter().filter(is_new).take(QUEUED_ITEMS_MAX).collect();
        if asked.is_empty() && self.delegation.as_ref().is_none_or(|delegation| delegation.shadow.has_numbers()) {
            return;
        }
        let beside = asked.iter().flat_map(|ino| self.policy.beside(*ino, now));
        let expected = self.policy.bursts.expected(now).unwrap_or_default();
        let mut inodes = asked.clone();
        for ino in beside.chain(&predicted).chain(expected) {
            if inodes.len() < QUEUED_ITEMS_MAX && is_new(ino) && !inodes.contains(ino) {
                inodes.push(*ino);
            }
        }
        self.queue.push(QueuedStep::Grant(Grant {
            inodes,
            format: FORMAT,
            lifetime_ns: lifetime.as_nanos() as u64,
            within: None,
        }));
        self.asked = Some(asked);
    }

    /// The cluster has applied these entries.
    pub fn confirm(&mut self, session: SessionId, entries: &[Queued], receipt: Receipt, sent: SendTime, now: Instant) {
        let recalled = receipt.recalled;
        match (receipt.delegation, &mut self.delegation) {
            (Some(id), held) => {
                let valid_until = sent.since_boot + SHADOW_VALID_TIME;
                let time_max = receipt.clock.after(CLOCK_AHEAD_NS_MAX / 4 * 3);
                let clock =
                    LeaderClock::measured(sent.at, receipt.clock, receipt.answered.unwrap_or(receipt.clock), now);
                let delegation = held.get_or_insert_with(|| Delegation {
                    id,
                    shadow: Shadow::new(session),
                    phase: Phase::InUse,
                    is_recalled: false,
                    may_stream: true,
                    begun: now,
                    valid_until,
                    clock,
                    time_max,
                });
                delegation.valid_until = valid_until;
                delegation.clock = clock.narrowed_by(delegation.clock);
                delegation.time_max = time_max;
                delegation.shadow.take(receipt);
            }
            (None, _) if entries.iter().any(|entry| entry.step == QueuedStep::Return) => self.forget(),
            // The session has ended since. The next request finds out what that has lost.
            (None, Some(delegation)) => delegation.end(),
            (None, None) => {}
        }
        let has_grant = entries.iter().any(|entry| matches!(entry.step, QueuedStep::Grant(_)));
        if has_grant {
            for ino in self.asked.take().unwrap_or_default() {
                // Another client uses what was refused.
                if !self.holds(ino) && recalled.is_none() {
                    self.policy.pause(ino, now);
                }
            }
        }
        if let Some(cause) = recalled {
            self.recall(cause, now);
        }
    }

    pub fn recall(&mut self, cause: Cause, now: Instant) {
        if let Some(delegation) = &mut self.delegation {
            if delegation.is_recalled {
                return;
            }
            delegation.is_recalled = true;
            delegation.end();
            self.recalls += 1;
        }
        let is_above = matches!(cause, Cause::Inode(ino) if !self.holds(ino));
        self.policy.note_recall(cause, is_above, now);
        self.wanted = None;
    }

    /// Drop the queue and the delegation. Returns what the unsent entries have touched.
    pub fn clear(&mut self) -> Vec<Touch> {
        self.forget();
        self.queue.clear()
    }

    fn forget(&mut self) {
        let was_recalled = self.delegation.as_ref().is_some_and(|delegation| delegation.is_recalled);
        self.policy.note_return(was_recalled, Instant::now());
        self.delegation = None;
        self.wanted = None;
        self.asked = None;
        self.predicted.clear();
    }
}
