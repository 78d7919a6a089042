//! One *delegation*: the right of a client with write-behind to change some inodes without asking the cluster.
//!
//! The client executes commands on its own copies of these inodes, the *shadow*, and queues the changes for the
//! cluster. The delegation begins with a log entry, the *grant*, and ends with another, the *return*. If another client
//! needs one of the inodes, it *recalls* the delegation, which asks for the return.
//!
//! The cluster also ends the delegation of a client that stays silent, and that client may not learn of it. So the
//! shadow is valid only for a short time. Each *status*, the cluster's response to queued entries, extends that time.

use crate::behind::clock::LeaderClock;
use keelfs_base::timing::DELEGATION_HOLD_TIME;
use keelfs_base::uptime::since_boot;
use keelfs_fs::{LogIndex, Shadow, Timestamp};
use std::time::{Duration, Instant};

/// The client's right to change some inodes without asking the cluster, from the first grant to the return.
pub struct Delegation {
    /// The log index of the first grant.
    pub id: LogIndex,
    /// The delegated inodes, with all queued changes applied.
    pub shadow: Shadow,
    pub(super) phase: Phase,
    pub(super) is_recalled: bool,
    /// Whether several requests may be in flight. The cluster executes queued entries only in their order. So if one
    /// request is lost, the cluster refuses the requests behind it, and they still cost the disks as much as if they
    /// had been executed. Therefore this becomes `false` as soon as one request has to be repeated.
    pub may_stream: bool,
    pub(super) begun: Instant,
    /// Until when the shadow may be used. This is a time since the boot, so that a sleep of the machine counts.
    pub(super) valid_until: Duration,
    /// An estimate of the leader's wall clock, from which queued changes get their times.
    pub(super) clock: LeaderClock,
    /// The latest time that is taken from `clock`, because that estimate may run ahead of the leader's real clock.
    ///
    /// The cluster moves its wall time forward to the time of each queued change, so that later changes get later
    /// times. But it goes only up to `CLOCK_AHEAD_NS_MAX` ahead of the leader's clock. Before format 13, the cluster
    /// even refuses a change that is further ahead.
    pub(super) time_max: Timestamp,
}

/// The phases of a delegation, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// The shadow executes commands and answers queries.
    InUse,
    /// The shadow is no longer used. The *sender*, the task that sends the queue, has yet to queue the return.
    Ending,
    /// The return is queued or in flight.
    ReturnQueued,
}

impl Delegation {
    /// Whether the shadow may execute commands and answer queries now.
    pub fn is_usable(&self) -> bool {
        self.phase == Phase::InUse && since_boot() < self.valid_until
    }

    /// How long the shadow stays valid without another status.
    pub fn usable_time(&self) -> Duration {
        self.valid_until.saturating_sub(since_boot())
    }

    /// Whether the delegation must be returned, however busy the client is. Its size and its age are limited. The limit
    /// of the age ensures that a client which dies blocks only the inodes that it has just used.
    pub(super) fn must_be_returned(&self, now: Instant) -> bool {
        let is_too_old = now > self.begun + DELEGATION_HOLD_TIME;
        !self.is_usable() || self.shadow.is_full() || is_too_old
    }

    /// Stop using the shadow. The sender then queues the return.
    pub fn end(&mut self) {
        if self.phase == Phase::InUse {
            self.phase = Phase::Ending;
        }
    }

    /// The leader's wall time, as far as the client knows it.
    pub(super) fn time(&self) -> Timestamp {
        self.clock.now().min(self.time_max)
    }
}
