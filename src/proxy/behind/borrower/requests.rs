//! Which entries of the queue are sent next.
//!
//! Programs queue their changes themselves. A grant and the return are queued here, when they are due and no request is
//! in flight.

use super::delegation::Phase;
use super::state::Borrower;
use crate::behind::queue::Batch;
use keelfs_base::limits::GRANT_INODES_MAX;
use keelfs_fs::{FORMAT, Grant, Ino, QueuedStep};
use std::time::{Duration, Instant};

impl Borrower {
    /// The entries of the next request, when no request is in flight.
    pub fn next_request(&mut self, lifetime: Duration, now: Instant) -> Batch {
        match &mut self.delegation {
            Some(delegation) if delegation.phase == Phase::ReturnQueued => {}
            Some(delegation) if delegation.must_be_returned(now) || self.policy.is_idle(now) => {
                delegation.phase = Phase::ReturnQueued;
                self.queue.push(QueuedStep::Return);
            }
            _ if self.unconfirmed_grant.is_some() => {}
            _ => self.queue_grant(lifetime, now),
        }
        self.queue.take_batch()
    }

    /// The entries of a request that may be sent while others are in flight.
    pub(crate) fn further_request(&mut self, now: Instant) -> Option<Batch> {
        let delegation = self.delegation.as_ref()?;
        let is_grant_or_return_due = delegation.must_be_returned(now) || self.next_grant.is_some();
        if is_grant_or_return_due {
            return None;
        }
        if delegation.may_stream && self.queue.is_worth_streaming() { Some(self.queue.take_batch()) } else { None }
    }

    fn queue_grant(&mut self, lifetime: Duration, now: Instant) {
        let Some(wanted) = self.next_grant.take() else { return };
        let predicted = std::mem::take(&mut self.predicted);
        let needed: Vec<Ino> =
            wanted.into_iter().filter(|ino| self.may_request(*ino, now)).take(GRANT_INODES_MAX).collect();
        // Each grant also supplies inode numbers for the files that the client will create.
        let lacks_numbers = self.delegation.as_ref().is_some_and(|delegation| !delegation.shadow.has_numbers());
        let is_useful = lacks_numbers || !needed.is_empty();
        if !is_useful {
            return;
        }

        let inodes = self.with_likely_inodes(&needed, &predicted, now);
        // The client must predict the results of its changes, so it gets nothing if the state has a newer format than
        // `FORMAT`. For a scoped client, the node fills in `within`.
        let grant = Grant { inodes, format: FORMAT, lifetime_ns: lifetime.as_nanos() as u64, within: None };
        self.queue.push(QueuedStep::Grant(grant));
        self.unconfirmed_grant = Some(needed);
    }

    /// Each grant takes a round of replication, so it is filled up with the inodes that will probably be changed next.
    fn with_likely_inodes(&self, needed: &[Ino], predicted: &[Ino], now: Instant) -> Vec<Ino> {
        let listed_together = needed.iter().flat_map(|ino| self.policy.listed_with(*ino, now));
        let expected_in_burst = self.policy.bursts.expected(now).unwrap_or_default();
        let mut inodes = needed.to_vec();
        for ino in listed_together.chain(predicted).chain(expected_in_burst) {
            if inodes.len() >= GRANT_INODES_MAX {
                break;
            }
            if self.may_request(*ino, now) && !inodes.contains(ino) {
                inodes.push(*ino);
            }
        }
        inodes
    }

    fn may_request(&self, ino: Ino, now: Instant) -> bool {
        !self.holds(ino) && !self.policy.is_paused(ino, now)
    }
}
