//! Updates a client's delegation from each status.

use super::delegation::{Delegation, Phase};
use super::state::Borrower;
use crate::behind::clock::LeaderClock;
use crate::behind::policy::Conflict;
use crate::client::changes::Touch;
use keelfs_base::timing::SHADOW_VALID_TIME;
use keelfs_fs::{CLOCK_AHEAD_NS_MAX, Cause, DelegationStatus, Ino, LogIndex, Queued, QueuedStep, SessionId, Shadow};
use std::time::{Duration, Instant};

/// How far the times of queued changes may run ahead of the leader's wall clock in the last status. Three quarters of
/// the cluster's limit leave a margin.
const AHEAD_NS_MAX: u64 = CLOCK_AHEAD_NS_MAX / 4 * 3;

/// When a request was first sent, by two clocks.
#[derive(Clone, Copy)]
pub struct SendTime {
    pub at: Instant,
    /// Unlike `at`, this clock continues while the machine sleeps.
    pub since_boot: Duration,
}

impl Borrower {
    pub fn confirm(
        &mut self,
        session: SessionId,
        entries: &[Queued],
        status: DelegationStatus,
        sent: SendTime,
        now: Instant,
    ) {
        let recalled = status.recalled;
        if let Some(id) = status.delegation {
            self.begin_or_renew(id, session, status, sent, now);
        } else if entries.iter().any(|entry| entry.step == QueuedStep::Return) {
            self.forget_delegation();
        } else if let Some(delegation) = &mut self.delegation {
            // The delegation is gone without a return, so the session has ended after these entries. The cluster will
            // refuse the next request, and the sender then finds out what was lost.
            delegation.end();
        }

        let has_grant = entries.iter().any(|entry| matches!(entry.step, QueuedStep::Grant(_)));
        let requested = if has_grant { self.unconfirmed_grant.take().unwrap_or_default() } else { Vec::new() };
        match recalled {
            // During a recall the cluster grants no inode at all, so there is no reason to pause particular inodes.
            Some(cause) => self.recall(cause, now),
            None => self.pause_ungranted(&requested, now),
        }
    }

    /// Another client probably uses the inodes that were not granted.
    fn pause_ungranted(&mut self, requested: &[Ino], now: Instant) {
        for &ino in requested {
            if !self.holds(ino) {
                self.policy.pause(ino, now);
            }
        }
    }

    fn begin_or_renew(
        &mut self,
        id: LogIndex,
        session: SessionId,
        status: DelegationStatus,
        sent: SendTime,
        now: Instant,
    ) {
        // Any try of this request may be the one that was executed, so the validity starts at the first try.
        let valid_until = sent.since_boot + SHADOW_VALID_TIME;
        let time_max = status.clock.after(AHEAD_NS_MAX);
        // A leader of an earlier release sends only `clock`.
        let answered = status.answered.unwrap_or(status.clock);
        let clock = LeaderClock::measured(sent.at, status.clock, answered, now);

        let delegation = self.delegation.get_or_insert_with(|| Delegation {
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
        delegation.shadow.take(status);
    }

    /// The commands that wait for a grant become synchronous. Further recalls of the same delegation are ignored.
    pub fn recall(&mut self, cause: Cause, now: Instant) {
        if let Some(delegation) = &mut self.delegation {
            if delegation.is_recalled {
                return;
            }
            delegation.is_recalled = true;
            delegation.end();
            self.recalls += 1;
        }
        let conflict = match cause {
            // If the inode that the other client needs is not borrowed, it is a directory above the borrowed ones.
            Cause::Inode(ino) if !self.holds(ino) => Conflict::WholeSubtree,
            _ => Conflict::BorrowedInodes,
        };
        self.policy.suspend(cause, conflict, now);
        self.next_grant = None;
    }

    /// Returns what the unsent entries have touched.
    pub(crate) fn discard_queue_and_delegation(&mut self) -> Vec<Touch> {
        self.forget_delegation();
        self.queue.discard_all()
    }

    fn forget_delegation(&mut self) {
        // The recalling client can go on only now, so let the suspension begin again.
        if self.delegation.as_ref().is_some_and(|delegation| delegation.is_recalled) {
            self.policy.restart_suspension(Instant::now());
        }
        // The changes under the ended delegation do not count towards the next grant.
        self.policy.reset_streak();
        self.delegation = None;
        self.next_grant = None;
        self.unconfirmed_grant = None;
        self.predicted.clear();
    }
}
