//! The client's side of one delegation.
//!
//! The cluster ends the delegation of a client that stays silent, and that client may not learn of it. So the shadow is
//! *usable* only for a short time, which each status extends.

use crate::behind::clock::LeaderClock;
use keelfs_base::timing::DELEGATION_HOLD_TIME;
use keelfs_base::uptime::since_boot;
use keelfs_fs::{LogIndex, Shadow, Timestamp};
use std::time::{Duration, Instant};

pub struct Delegation {
    /// The log index of the first grant.
    pub id: LogIndex,
    pub shadow: Shadow,
    pub(super) phase: Phase,
    pub(super) is_recalled: bool,
    /// Whether several requests may be in flight. If one is lost, the cluster refuses those behind it, and they still
    /// cost the disks as much as if they had been executed. So this becomes `false` as soon as one request has to be
    /// repeated.
    pub may_stream: bool,
    pub(super) begun: Instant,
    /// Until when the shadow may be used. This is a time since the boot, so that a sleep of the machine counts.
    pub(super) valid_until: Duration,
    pub(super) clock: LeaderClock,
    /// The latest time that is taken from `clock`, because that estimate may run ahead.
    ///
    /// The cluster moves its wall time forward to the time of each queued change, but only up to `CLOCK_AHEAD_NS_MAX`
    /// ahead of the leader's wall clock. Before format 13, it even refuses a change that is further ahead.
    pub(super) time_max: Timestamp,
}

/// The phases of a delegation, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    InUse,
    /// The shadow is no longer used, but the return is not queued yet.
    Ending,
    /// The return is queued or in flight.
    ReturnQueued,
}

impl Delegation {
    pub fn is_usable(&self) -> bool {
        self.phase == Phase::InUse && since_boot() < self.valid_until
    }

    pub fn usable_time(&self) -> Duration {
        self.valid_until.saturating_sub(since_boot())
    }

    /// This holds however busy the client is. The limit of the age ensures that a client which dies blocks only the
    /// inodes that it has just used.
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

    /// The leader's wall clock, as far as the client knows it.
    pub(super) fn time(&self) -> Timestamp {
        self.clock.now().min(self.time_max)
    }
}
