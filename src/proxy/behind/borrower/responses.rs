//! Updates a client's *delegation* from the cluster's responses.
//!
//! With write-behind, a client changes inodes in memory, and sends the changes later. It must first borrow these
//! inodes, and that loan is the delegation. The cluster *confirms* each request with a *status*, which says whether the
//! client has a delegation now. The client sends three kinds of entries:
//!
//! 1. A *grant* asks for inodes. Its status brings copies of them, the *shadow*. The first grant begins the delegation.
//! 2. Further entries change the inodes. Each status renews the delegation.
//! 3. The *return* gives all inodes back. Its status ends the delegation.
//!
//! A status may also report a *recall*, which asks for the return, usually because another client needs an inode. The
//! [parent](super) has an example.

use super::delegation::{Delegation, Phase};
use super::state::Borrower;
use crate::behind::clock::LeaderClock;
use crate::behind::policy::Conflict;
use crate::client::changes::Touch;
use keelfs_base::timing::SHADOW_VALID_TIME;
use keelfs_fs::{CLOCK_AHEAD_NS_MAX, Cause, DelegationStatus, Ino, LogIndex, Queued, QueuedStep, SessionId, Shadow};
use std::time::{Duration, Instant};

/// How far the file times of queued changes may run ahead of the leader's clock in the last status. The client chooses
/// these times itself, from an estimate of that clock. Three quarters of the cluster's limit leave a margin.
const AHEAD_NS_MAX: u64 = CLOCK_AHEAD_NS_MAX / 4 * 3;

/// When a request was first sent, by two clocks.
#[derive(Clone, Copy)]
pub struct SendTime {
    pub at: Instant,
    /// Unlike `at`, this clock continues while the machine sleeps.
    pub since_boot: Duration,
}

impl Borrower {
    /// Update the delegation from the status with which the cluster has confirmed these entries.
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

    /// Do not ask again for a while for the inodes that were not granted. Another client probably uses them.
    fn pause_ungranted(&mut self, requested: &[Ino], now: Instant) {
        for &ino in requested {
            if !self.holds(ino) {
                self.policy.pause(ino, now);
            }
        }
    }

    /// Begin the delegation that a status names, or extend its validity. Newly granted inodes go into the shadow.
    fn begin_or_renew(
        &mut self,
        id: LogIndex,
        session: SessionId,
        status: DelegationStatus,
        sent: SendTime,
        now: Instant,
    ) {
        // The cluster waits for a silent client only for a limited time after the client's last request. Any try of
        // this request may be the one that was executed, so the safe start of the validity is the first try.
        let valid_until = sent.since_boot + SHADOW_VALID_TIME;
        let time_max = status.clock.after(AHEAD_NS_MAX);
        // A status has two readings of the leader's clock: `clock` from when the leader stamped the entry, and
        // `answered` from when it responded. A leader of an earlier release sends only `clock`.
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
        // Renew a delegation that existed before. A new delegation has these values already.
        delegation.valid_until = valid_until;
        // Each measurement gives bounds for the leader's clock. Combined with the earlier bounds, they become tighter.
        delegation.clock = clock.narrowed_by(delegation.clock);
        delegation.time_max = time_max;
        // Copy the granted inodes from the status into the shadow.
        delegation.shadow.take(status);
    }

    /// Handle a recall: end the delegation, if there is one, and stop asking for grants for a while. The commands that
    /// wait for a grant are then sent directly. Further recalls of the same delegation are ignored.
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

    /// Drop the queue and the delegation, when the queued changes are lost. Returns what the unsent entries have
    /// touched, so that the caller can tell the cache that these changes are no longer pending.
    pub(crate) fn discard_queue_and_delegation(&mut self) -> Vec<Touch> {
        self.forget_delegation();
        self.queue.discard_all()
    }

    /// Drop the delegation with its shadow, and the plans for further grants.
    fn forget_delegation(&mut self) {
        // After a recall, this client borrows nothing for a while, to give the other client a turn. That client can go
        // on only now, so let the pause begin again.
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
