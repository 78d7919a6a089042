//! Which entries of write-behind's queue are sent next.
//!
//! The queue has three kinds of entries. A *grant* asks the cluster to delegate inodes to this client, which then keeps
//! copies of them, the *shadow*. *Changes* modify these inodes. The *return* gives them all back. Programs queue their
//! changes themselves. A grant and the return are queued here, when they are due and no request is in flight. The
//! caller is the *sender*, the task that sends the queue; the [parent](super) has an example.

use super::delegation::Phase;
use super::state::Holder;
use crate::behind::queue::Batch;
use keelfs_base::limits::QUEUED_ITEMS_MAX;
use keelfs_fs::{FORMAT, Grant, Ino, QueuedStep};
use std::time::{Duration, Instant};

impl Holder {
    /// The entries of the next request, when no request is in flight. This first queues the return or a grant, if one
    /// is due. `lifetime` is how long the cluster is to wait for this client if it falls silent.
    pub fn next_request(&mut self, lifetime: Duration, now: Instant) -> Batch {
        match &mut self.delegation {
            // Nothing may follow the return.
            Some(delegation) if delegation.phase == Phase::ReturnQueued => {}
            Some(delegation) if delegation.must_be_returned(now) || self.policy.is_idle(now) => {
                delegation.phase = Phase::ReturnQueued;
                self.queue.push(QueuedStep::Return);
            }
            _ if self.requested.is_none() => self.queue_grant(lifetime, now),
            // The previous grant is not confirmed yet.
            _ => {}
        }
        self.queue.take()
    }

    /// The entries of a request that may be sent while others are in flight. `None`: the queue has too little data for
    /// that, or a grant or the return is due. Those are sent only when no other request is in flight.
    pub fn further_request(&mut self, now: Instant) -> Option<Batch> {
        let delegation = self.delegation.as_ref()?;
        if !delegation.may_stream || delegation.must_be_returned(now) {
            return None;
        }
        let is_grant_due = self.wanted.is_some();
        if !is_grant_due && self.queue.has_stream() { Some(self.queue.take()) } else { None }
    }

    /// Queue a grant, if waiting commands need one.
    fn queue_grant(&mut self, lifetime: Duration, now: Instant) {
        let Some(wanted) = self.wanted.take() else { return };
        let predicted = std::mem::take(&mut self.predicted);
        // An inode that another client has needed recently is *paused*: this client does not ask for it for a while.
        let may_request = |ino: &Ino| !self.holds(*ino) && !self.policy.is_paused(*ino, now);
        let requested: Vec<Ino> = wanted.into_iter().filter(may_request).take(QUEUED_ITEMS_MAX).collect();
        // Each grant also supplies inode numbers for the files that the client will create. So if the shadow has used
        // up its numbers, even a grant without inodes is useful.
        let lacks_numbers = self.delegation.as_ref().is_some_and(|delegation| !delegation.shadow.has_numbers());
        if requested.is_empty() && !lacks_numbers {
            return;
        }

        // Each grant takes a round of replication. So fill it up with the inodes that will probably be changed next:
        // * those that a program has seen in the same listing as a requested inode;
        // * `predicted`: those that a program which walks through a tree, such as `rm -r`, will reach next;
        // * those that earlier *bursts* have used, short runs of changes that began at the same inode as this one.
        let listed_together = requested.iter().flat_map(|ino| self.policy.listed_with(*ino, now));
        let expected_in_burst = self.policy.bursts.expected(now).unwrap_or_default();
        let mut inodes = requested.clone();
        for ino in listed_together.chain(&predicted).chain(expected_in_burst) {
            let has_room = inodes.len() < QUEUED_ITEMS_MAX;
            if has_room && may_request(ino) && !inodes.contains(ino) {
                inodes.push(*ino);
            }
        }

        // The client must predict the results of its changes, so it gets nothing if the state has a newer format than
        // this build's `FORMAT`. If the client has a scoped certificate, its node fills in the directory as `within`.
        let grant = Grant { inodes, format: FORMAT, lifetime_ns: lifetime.as_nanos() as u64, within: None };
        self.queue.push(QueuedStep::Grant(grant));
        self.requested = Some(requested);
    }
}
