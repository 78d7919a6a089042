//! What a client knows of its delegation, and which entries it sends next. This is plain data under one lock: nothing
//! here waits or sends.
//!
//! A client has at most one delegation, and is its *holder*. A *grant* is a log entry that delegates inodes to the
//! client, which has then *borrowed* them. The client executes commands on the *shadow*, a state with copies of these
//! inodes, and queues the changes. The *return* gives all inodes back. Another client that needs one of the inodes
//! *recalls* the delegation, which asks for the return.
//!
//! A task, the *sender*, sends grants, changes and the return through the same [`Queue`]. The cluster *confirms* each
//! request with a *status* ([`DelegationStatus`]), which describes the delegation after the request. For example:
//!
//! 1. A command needs the inode 5. Its caller adds 5 to [`Holder::wanted`], and waits.
//! 2. The sender calls [`Holder::next_request`], which queues a grant for 5, and for inodes that will probably be
//!    needed.
//! 3. [`Holder::confirm`] gets the status. That begins the [`Delegation`], and copies the granted inodes into its
//!    shadow. The waiting command now runs on the shadow. Later grants add inodes to the same delegation.
//! 4. The delegation is recalled, or the client becomes idle. `next_request` queues the return.
//! 5. The status of the return names no delegation, so `confirm` drops the shadow.
//!
//! Invariants:
//!
//! * At most one grant is queued or in flight.
//! * No change is queued after the return, because the cluster would refuse it.
//! * The shadow is used only for `SHADOW_VALID_TIME` after the last confirmed request was first sent. The cluster waits
//!   longer than that for a silent holder, so no other client can have changed the inodes meanwhile.

use super::clock::LeaderClock;
use super::policy::{Policy, Reason};
use super::queue::{Batch, Queue};
use super::walk::Walk;
use crate::client::changes::Touch;
use keelfs_base::limits::QUEUED_ITEMS_MAX;
use keelfs_base::timing::{DELEGATION_HOLD_TIME, SHADOW_VALID_TIME};
use keelfs_base::uptime::since_boot;
use keelfs_fs::{
    Attributes, CLOCK_AHEAD_NS_MAX, Cause, DelegationStatus, FORMAT, Grant, Ino, LogIndex, Queued, QueuedStep,
    SessionId, Shadow, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How far [`Delegation::time_max`] is ahead of the leader's clock in the last status. This is a quarter below the
/// cluster's own limit, as a margin.
const AHEAD_NS_MAX: u64 = CLOCK_AHEAD_NS_MAX / 4 * 3;

/// The state of write-behind in one client. It outlasts each single delegation.
#[derive(Default)]
pub struct Holder {
    pub delegation: Option<Delegation>,
    pub queue: Queue,
    /// Decides when to borrow, and which inodes to avoid because other clients use them.
    pub policy: Policy,
    /// Follows a program that goes through a whole tree, such as `rm -r`.
    pub walk: Walk,
    /// The inodes that the program which `walk` follows will probably reach next. The next grant asks for them too.
    pub predicted: Vec<Ino>,
    /// The inodes that waiting commands need. `None`: no command waits for a grant. An empty set asks for a grant too:
    /// each grant also supplies the numbers for new inodes.
    pub wanted: Option<BTreeSet<Ino>>,
    /// The wanted inodes for which the unconfirmed grant asks. `None`: there is no such grant.
    requested: Option<Vec<Ino>>,
    /// The latest time that a program has seen in the attributes of a file. Later changes must get later times.
    latest_seen_time: Timestamp,
    /// The proxy is being closed, so no more commands are queued.
    pub is_closing: bool,
    /// How many changes were lost so far. A change of this number shows that there was a new loss.
    pub lost_changes: usize,
    /// How many delegations were recalled so far.
    pub recalls: u64,
    /// How many changes were sent directly instead of being queued, for each reason.
    pub synchronous: BTreeMap<Reason, u64>,
}

/// The client's right to change some inodes without asking the cluster, from the first grant to the return.
pub struct Delegation {
    /// The log index of the first grant.
    pub id: LogIndex,
    /// The borrowed inodes, with all queued changes applied.
    pub shadow: Shadow,
    phase: Phase,
    is_recalled: bool,
    /// Whether several requests may be in flight. The cluster executes queued entries only in their order. So if one
    /// request is lost, the cluster refuses the requests behind it, and they still cost the disks as much as if they
    /// had been executed. Therefore this becomes `false` as soon as one request has to be repeated.
    pub may_stream: bool,
    begun: Instant,
    /// Until when the shadow may be used. This is a time since the boot, so that a sleep of the machine counts.
    valid_until: Duration,
    /// An estimate of the leader's wall clock, from which queued changes get their times.
    clock: LeaderClock,
    /// The upper limit for the times that are taken from `clock`.
    ///
    /// The cluster moves its wall time forward to the time of each queued change, so that later changes get later
    /// times. But it does not follow a time that is more than `CLOCK_AHEAD_NS_MAX` ahead of the leader's clock, and
    /// before format 13 it refuses a change with such a time. This limit keeps the estimate below that point.
    time_max: Timestamp,
}

/// When a request was first sent, by two clocks.
#[derive(Clone, Copy)]
pub struct SendTime {
    pub at: Instant,
    /// Unlike `at`, this clock continues while the machine sleeps.
    pub since_boot: Duration,
}

/// The phases of a delegation, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// The shadow executes commands and answers queries.
    InUse,
    /// The shadow is no longer used, and the sender is to queue the return.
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

    /// Whether the delegation must be returned, however busy the client is.
    fn must_be_returned(&self, now: Instant) -> bool {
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
    fn time(&self) -> Timestamp {
        self.clock.now().min(self.time_max)
    }
}

impl Holder {
    /// Whether the sender has nothing to do.
    pub fn is_idle(&self) -> bool {
        self.delegation.is_none() && self.wanted.is_none() && !self.queue.has_unsent()
    }

    /// Whether this inode is borrowed, even if the delegation is no longer usable.
    pub fn holds(&self, ino: Ino) -> bool {
        self.delegation.as_ref().is_some_and(|delegation| delegation.shadow.holds(ino))
    }

    pub fn delegation_id(&self) -> Option<LogIndex> {
        self.delegation.as_ref().map(|delegation| delegation.id)
    }

    /// The id of the delegation, if it holds this inode and is usable.
    pub fn usable_for(&self, ino: Ino) -> Option<LogIndex> {
        let delegation = self.delegation.as_ref()?;
        if delegation.shadow.holds(ino) && delegation.is_usable() { Some(delegation.id) } else { None }
    }

    // --- the times of queued changes

    /// Note that a program has got these attributes. Its later changes must get later times than it has seen here,
    /// because `make` compares the times of files.
    pub fn note_seen(&mut self, inode: &Attributes) {
        if inode.ctime <= self.latest_seen_time {
            return;
        }
        // The time to remember is normally the ctime. But a file that was changed while a clock was far ahead keeps
        // that ctime, because a ctime never decreases. Such a time must not spread to other files, so the mtime is
        // taken instead, or nothing if the mtime is far ahead too. Without a delegation, the leader's time is unknown,
        // and any time counts as plausible here; `next_time` checks it later.
        let now = self.delegation.as_ref().map(Delegation::time);
        let is_plausible = |time: &Timestamp| now.is_none_or(|now| !time.is_far_ahead_of(now));
        if let Some(time) = [inode.ctime, inode.mtime].into_iter().find(is_plausible) {
            self.latest_seen_time = self.latest_seen_time.max(time);
        }
    }

    /// The earliest time for the next queued change. `None`: there is no delegation.
    pub fn next_time(&mut self) -> Option<Timestamp> {
        let now = self.delegation.as_ref()?.time();
        // A time far in the future comes from a wrong clock, and must not spread to further files.
        if self.latest_seen_time.is_far_ahead_of(now) {
            self.latest_seen_time = Timestamp::default();
        }
        let one_nanosecond_later = self.latest_seen_time.after(1);
        Some(now.max(one_nanosecond_later))
    }

    // --- requests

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
        // The policy pauses the inodes that another client has needed recently.
        let may_request = |ino: &Ino| !self.holds(*ino) && !self.policy.is_paused(*ino, now);
        let requested: Vec<Ino> = wanted.into_iter().filter(may_request).take(QUEUED_ITEMS_MAX).collect();
        // Even a grant without inodes is useful if the shadow has run out of numbers for new inodes.
        let lacks_numbers = self.delegation.as_ref().is_some_and(|delegation| !delegation.shadow.has_numbers());
        if requested.is_empty() && !lacks_numbers {
            return;
        }

        // Each grant takes a round of replication. So fill it up with the inodes that will probably be changed next:
        // those in the same listing as a requested inode, those ahead of the walk, and those that similar bursts of
        // changes have used before.
        let listed_together = requested.iter().flat_map(|ino| self.policy.listed_with(*ino, now));
        let expected_in_burst = self.policy.bursts.expected(now).unwrap_or_default();
        let mut inodes = requested.clone();
        for ino in listed_together.chain(&predicted).chain(expected_in_burst) {
            let has_room = inodes.len() < QUEUED_ITEMS_MAX;
            if has_room && may_request(ino) && !inodes.contains(ino) {
                inodes.push(*ino);
            }
        }

        // If the client has a scoped certificate, its node fills in `within`.
        let grant = Grant { inodes, format: FORMAT, lifetime_ns: lifetime.as_nanos() as u64, within: None };
        self.queue.push(QueuedStep::Grant(grant));
        self.requested = Some(requested);
    }

    // --- responses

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

    /// Drop the queue and the delegation. Returns what the unsent entries have touched.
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
