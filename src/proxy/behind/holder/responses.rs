//! How a delegation begins, is renewed, and ends, as the statuses from the cluster say.
//!
//! A client with write-behind sends a queue of entries. A *grant* asks the cluster to delegate inodes, of which the
//! client then keeps copies, the *shadow*. Further entries change these inodes, and the *return* gives them all back.
//! The cluster *confirms* each request with a *status*, which describes the delegation after the request. The status
//! also reports a *recall*: another client waits for the return. The [parent](super) has an example.

use super::delegation::{Delegation, Phase};
use super::state::Holder;
use crate::behind::clock::LeaderClock;
use crate::client::changes::Touch;
use keelfs_base::timing::SHADOW_VALID_TIME;
use keelfs_fs::{CLOCK_AHEAD_NS_MAX, Cause, DelegationStatus, LogIndex, Queued, QueuedStep, SessionId, Shadow};
use std::time::{Duration, Instant};

/// The client gives its queued changes their file times itself, from an estimate of the leader's clock. These times may
/// be so far ahead of the leader's clock in the last status. That is a quarter below the cluster's limit, as a margin.
const AHEAD_NS_MAX: u64 = CLOCK_AHEAD_NS_MAX / 4 * 3;

/// When a request was first sent, by two clocks.
#[derive(Clone, Copy)]
pub struct SendTime {
    pub at: Instant,
    /// Unlike `at`, this clock continues while the machine sleeps.
    pub since_boot: Duration,
}

impl Holder {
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

        // A requested inode that was not granted is probably in use by another client. So *pause* it: do not ask for it
        // again for a while. The exception is a status with a recall. The cluster grants nothing at all during a
        // recall, so a missing inode then says nothing about that inode.
        let has_grant = entries.iter().any(|entry| matches!(entry.step, QueuedStep::Grant(_)));
        if has_grant {
            for ino in self.requested.take().unwrap_or_default() {
                if !self.holds(ino) && recalled.is_none() {
                    self.policy.pause(ino, now);
                }
            }
        }

        if let Some(cause) = recalled {
            self.recall(cause, now);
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
        // The cause names the inode that the other client needs. Usually that inode is borrowed. Otherwise it is a
        // directory above the borrowed inodes, which the other client wants to rename, for example. The policy must
        // know which, because any new grant below that directory would be in the other client's way again.
        let is_above = matches!(cause, Cause::Inode(ino) if !self.holds(ino));
        self.policy.note_recall(cause, is_above, now);
        self.wanted = None;
    }

    /// Drop the queue and the delegation, when the queued changes are lost. Returns what the unsent entries have
    /// touched, so that the caller can tell the cache that these changes are no longer pending.
    pub fn clear(&mut self) -> Vec<Touch> {
        self.forget_delegation();
        self.queue.clear()
    }

    /// Drop the delegation with its shadow, and the plans for further grants.
    fn forget_delegation(&mut self) {
        let was_recalled = self.delegation.as_ref().is_some_and(|delegation| delegation.is_recalled);
        self.policy.note_return(was_recalled, Instant::now());
        self.delegation = None;
        self.wanted = None;
        self.requested = None;
        self.predicted.clear();
    }
}
