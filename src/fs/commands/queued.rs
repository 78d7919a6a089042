//! Applies the changes that a borrower has already made in its shadow.
//!
//! The borrower sends its work as a *queue* of numbered log entries. It sends several entries at once, and repeats them
//! after a failure. For example, the state expects number 8. A repeated number 7 is confirmed without an effect, number
//! 8 is executed, and a number 9 that has overtaken number 8 is refused. So the state always has a prefix of the
//! client's changes.
//!
//! Each change has succeeded in the shadow, so a change that fails here is a [`Defect`] of the client. The queue is
//! then *broken*: the delegation ends, and the session can queue nothing more.

use super::grants::NAMES_MAX;
use crate::interface::description::Operand;
use crate::interface::queueing::{Exception, Versions};
use crate::state::delegations::{Queue, Share};
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{
    CLOCK_AHEAD_NS_MAX, COURTESY_NS, Cause, Change, Command, Defect, Ino, LossCause, NANOS_PER_SECOND, Outcome, Queued,
    QueuedStep, Refusal, Reply, Request, SessionId, Timestamp,
};
use itertools::Either;
use keelfs_base::limits::{QUEUE_CHANGES_MAX, QUEUED_ITEMS_MAX};
use std::cmp::Ordering;

/// Which times a queued change may have. The client chooses the time of each change by its own clock. Mounts recognize
/// newer attributes by their ctime, so each change must raise the ctimes of its inodes.
#[derive(Clone, Copy)]
enum TimeRule {
    /// Before `CORRECTED_CLOCK_FORMAT`: the time must be after those ctimes, and not after `latest`.
    Ordered { latest: Timestamp },
    /// Since that format, a clock that is set back does not make a change fail (see [`Entry::next_ctime`]).
    Unordered,
}

impl TimeRule {
    /// An equal time would not raise the ctime.
    fn allows_with_ctime(self, time: Timestamp, ctime: Timestamp) -> bool {
        match self {
            TimeRule::Ordered { .. } => time > ctime,
            TimeRule::Unordered => time != ctime,
        }
    }

    fn is_too_late(self, time: Timestamp) -> bool {
        match self {
            TimeRule::Ordered { latest } => time > latest,
            // From the last possible second, a ctime could not rise.
            TimeRule::Unordered => time.seconds == i64::MAX,
        }
    }
}

impl Queue {
    /// After a failed change, or if the numbers of entries have run out.
    fn is_broken(&self) -> bool {
        self.next.is_none()
    }

    fn mark_broken(&mut self) {
        self.next = None;
    }

    /// An inode that the change creates must have the next reserved number.
    fn consume_inode_number(&mut self, change: &Change) -> Result<(), Defect> {
        let expected = if change.command.creates() { Some(self.numbers.next().ok_or(Defect::Number)?) } else { None };
        if change.made == expected.map(Ino) { Ok(()) } else { Err(Defect::Number) }
    }
}

impl State {
    pub(super) fn apply_queued(&mut self, entry: &Entry, Queued { number, step }: &Queued) -> Outcome {
        // The first entry of a session may have any number. It is a grant, which the client sends alone, so no later
        // entry can have overtaken it.
        let new_queue = Queue { next: Some(*number), numbers: 0..0, clock: entry.clock };
        let mut queue = self.delegations.queues.get(&entry.session).cloned().unwrap_or(new_queue);
        let expected = queue.next.ok_or(Refusal::BROKEN_QUEUE)?;
        match number.cmp(&expected) {
            Ordering::Less => return Ok(Reply::Done),
            // The client will send the entry again.
            Ordering::Greater => return Err(Refusal::Raced),
            Ordering::Equal => {}
        }

        queue.next = number.checked_add(1);
        queue.clock = if self.rules().follows_corrected_clock() { entry.clock } else { queue.clock.max(entry.clock) };
        match step {
            QueuedStep::Grant(grant) => self.grant(entry, grant, &mut queue),
            QueuedStep::Return => self.end_delegation(entry.session),
            QueuedStep::Changes(changes) => self.apply_changes(entry, changes, &mut queue),
        }

        let is_broken = queue.is_broken();
        self.delegations.queues.insert(entry.session, queue);
        if is_broken {
            self.end_delegation(entry.session);
            return Err(Refusal::BROKEN_QUEUE);
        }
        Ok(Reply::Done)
    }

    fn apply_changes(&mut self, entry: &Entry, changes: &[Change], queue: &mut Queue) {
        // The checks of quotas count reserves as used. Without the delegations in the state, they cannot deny these
        // changes the space that was reserved for them.
        let active = std::mem::take(&mut self.delegations.active);
        let shares_before = self.delegations.shares.len();
        let executed = self.execute_changes(*entry, changes, queue);
        self.delegations.active = active;

        // `execute_changes` has added a share for each new inode.
        let new_inodes = self.delegations.shares.len().saturating_sub(shares_before);
        self.update_delegation(entry.session, new_inodes);
        if let Err(defect) = executed {
            queue.mark_broken();
            self.revoke_delegation(entry.session, LossCause::Refused(defect));
        }
    }

    /// Execute changes up to the first one that is refused.
    fn execute_changes(&mut self, mut entry: Entry, changes: &[Change], queue: &mut Queue) -> Result<(), Defect> {
        if changes.len() > QUEUED_ITEMS_MAX {
            return Err(Defect::TooManyChanges);
        }
        let latest = self.latest_wall_time(queue);
        let time_rule =
            if !self.rules().follows_corrected_clock() { TimeRule::Ordered { latest } } else { TimeRule::Unordered };
        // The entry may give a new version to only one file.
        let mut versioned_file = None;

        for change in changes {
            let Change { credentials, time, made, command } = change;
            self.check_change(entry.session, change, time_rule)?;
            queue.consume_inode_number(change)?;
            if let Some(file) = self.file_with_new_version(command, *made) {
                if versioned_file.is_some_and(|first| first != file) {
                    return Err(Defect::SecondFile);
                }
                versioned_file = Some(file);
            }

            let as_queued = Entry { credentials: *credentials, wall: *time, made: *made, ..entry };
            self.execute(&as_queued, command).map_err(Defect::Failed)?;

            if let Some(ino) = made {
                self.delegations.shares.insert((*ino, entry.session), Share::Held);
            }
            // `TimeRule::Unordered` accepts a time after `latest`, but the state's wall time must not follow it.
            if *time <= latest {
                self.wall = self.wall.max(*time);
            }
            entry.body_offset = entry.body_offset.saturating_add(command.body_length() as u32);
        }
        Ok(())
    }

    /// The state's wall time advances to the time of each queued change, so that later changes of other clients get
    /// later times. This is the limit, because a client whose clock is far ahead must not take the wall time with it.
    fn latest_wall_time(&self, queue: &Queue) -> Timestamp {
        let near_leader_clock = queue.clock.after(CLOCK_AHEAD_NS_MAX);
        // The wall time may be beyond `near_leader_clock` already. The limit must still leave room for a full queue, in
        // which each change is a nanosecond later than the previous one.
        let after_full_queue = self.wall.after(QUEUE_CHANGES_MAX as u64);
        near_leader_clock.max(after_full_queue)
    }

    fn check_change(&self, session: SessionId, change: &Change, time_rule: TimeRule) -> Result<(), Defect> {
        if !self.may_be_queued(&change.command) {
            return Err(Defect::Command);
        }
        for ino in self.uses(&change.command) {
            if !self.delegations.holds(session, ino) {
                return Err(Defect::NotHeld(ino));
            }
            let ctime = self.inode(ino).map_err(Defect::Failed)?.ctime;
            if !time_rule.allows_with_ctime(change.time, ctime) {
                return Err(Defect::Time);
            }
        }
        if time_rule.is_too_late(change.time) || change.time.nanos >= NANOS_PER_SECOND {
            return Err(Defect::Time);
        }
        Ok(())
    }

    /// Update a delegation after its queued changes. If they have filled a quota, recall the delegations below it:
    /// borrowers do not check quotas, so further changes would use up the reserves, and then fail.
    fn update_delegation(&mut self, session: SessionId, new_inodes: usize) {
        let Some(mut delegation) = self.delegations.active.get(&session).cloned() else { return };
        let fits_another_file = |directory: Ino| self.quota_allows(directory, Total::file(1), Total::ZERO);
        let nearly_full = delegation.quotas.iter().filter(|at| !fits_another_file(**at));
        let recalls: Vec<_> = nearly_full.flat_map(|at| self.delegations_below(*at, Cause::Space)).collect();

        delegation.shares = delegation.shares.saturating_add(new_inodes as u32);
        self.delegations.active.insert(session, delegation);
        for blocked in recalls {
            self.recall(blocked);
        }
    }

    /// The inodes that a command reads or changes.
    pub(crate) fn uses(&self, command: &Command) -> Vec<Ino> {
        command.describe().operands.into_iter().flat_map(|operand| self.inodes_of(operand)).collect()
    }

    /// The inodes that an operand stands for in this state.
    pub(super) fn inodes_of(&self, operand: Operand) -> impl Iterator<Item = Ino> + use<'_> {
        let (ino, name) = match operand {
            Operand::Name(parent, name) | Operand::CheckedName(parent, name) => (parent, Some(name)),
            Operand::Inode(ino)
            | Operand::WithDirectories(ino)
            | Operand::Tree(ino)
            | Operand::Read(ino)
            | Operand::Released(ino)
            | Operand::Mentioned(ino)
            | Operand::Granted(ino) => (ino, None),
        };
        let at_name = name.and_then(|name| self.dentry(ino, name)).map(|dentry| dentry.ino);
        let parents = match operand {
            Operand::WithDirectories(_) => Either::Left(self.derived.parents(ino)),
            _ => Either::Right(std::iter::empty()),
        };
        [ino].into_iter().chain(at_name).chain(parents)
    }

    /// Whether a command may be queued in this state: the inodes that it uses must be enough to predict its result.
    pub(crate) fn may_be_queued(&self, command: &Command) -> bool {
        let Some(queueing) = command.queueing() else { return false };
        match queueing.exception {
            Some(Exception::Directory(at)) => {
                self.dentry(at.parent, &at.name).is_none_or(|moved| self.directory(moved.ino).is_err())
            }
            Some(Exception::ManyNames(ino)) => self.inodes.get(&ino).is_none_or(|inode| inode.nlink < NAMES_MAX),
            // A client that breaks the rule for scoped certificates harms only itself, so the state need not check it.
            Some(Exception::ScopedCertificate) | None => true,
        }
    }

    /// `made` is the inode that the command creates.
    pub(crate) fn file_with_new_version(&self, command: &Command, made: Option<Ino>) -> Option<Ino> {
        match command.queueing()?.versions {
            Versions::Nothing => None,
            Versions::NewFile => made,
            Versions::Content(ino) => Some(ino),
            Versions::Replacement { from, to } => {
                let replaces = self.dentry(to.parent, &to.name).is_some();
                let moved = self.dentry(from.parent, &from.name)?;
                replaces.then_some(moved.ino)
            }
        }
    }

    /// Whether a request extends the life of its session. While other clients wait for its delegation, the borrower
    /// must be sending its queue. Otherwise it could keep them waiting forever.
    pub(crate) fn renews(&self, Request { session, command, .. }: &Request) -> bool {
        let awaited = self.delegations.active.get(session).filter(|delegation| delegation.is_awaited());
        let Some(delegation) = awaited else { return true };
        // A client with a scoped certificate can keep others waiting only for the lifetime of its delegation.
        let is_scoped = delegation.within.is_some();
        if is_scoped {
            return false;
        }

        let Some(queue) = self.delegations.queues.get(session) else { return false };
        let is_next_entry = matches!(command, Command::Queued(queued) if Some(queued.number) == queue.next);
        // The next entry may take long on a slow link, so any request counts for a while after the previous entry.
        let may_be_sending = self.rules().has_courtesy() && self.clock < queue.clock.after(COURTESY_NS);
        is_next_entry || may_be_sending
    }
}
