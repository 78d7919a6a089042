//! Applying the entries of a client that writes behind.
//!
//! Such a client, the *holder* of a delegation, executes its changes on its own copy of the borrowed inodes, the
//! *shadow*. It then sends them in a *queue* of log entries. An entry borrows inodes (`Grant`), carries changes
//! (`Changes`), or ends the delegation (`Return`).
//!
//! The client numbers the entries of its queue; these numbers are not log indexes. It sends several entries at once,
//! and repeats them after a failure. For example, the state expects number 8. A repeated number 7 is confirmed without
//! an effect, number 8 is executed, and a number 9 that has overtaken number 8 is refused. So the state always has a
//! prefix of the client's changes.
//!
//! Each change has succeeded in the shadow, so a change that fails here is a [`Defect`] of the client. The queue is
//! then *broken*: the delegation ends, and the session can queue nothing more. The [record of the loss](super::losses)
//! keeps the reason.
//!
//! The state keeps a [`Queue`] for each such session. Its `next` is the number of the expected entry, or `None` if the
//! queue is broken. Its `numbers` are something else: the inode numbers that are reserved for the client's new inodes.

use super::grants::NAMES_MAX;
use crate::interface::description::Operand;
use crate::interface::queueing::{Exception, Versions};
use crate::state::delegations::{Queue, Share};
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{
    CLOCK_AHEAD_NS_MAX, CORRECTED_CLOCK_FORMAT, COURTESY_FORMAT, COURTESY_NS, Cause, Change, Command, Defect, Ino,
    LossCause, NANOS_PER_SECOND, Outcome, Queued, QueuedStep, Refusal, Reply, Request, SessionId, Timestamp,
};
use itertools::Either;
use keelfs_base::limits::{QUEUE_CHANGES_MAX, QUEUED_ITEMS_MAX};

impl State {
    /// Execute an entry of a queue if its number is the next one.
    pub(super) fn apply_queued(&mut self, entry: &Entry, Queued { number, step }: &Queued) -> Outcome {
        // The first entry of a session may have any number. It is a grant, which the client sends alone, so no later
        // entry can have overtaken it.
        let new_queue = Queue { next: Some(*number), numbers: 0..0, clock: entry.clock };
        let mut queue = self.delegations.queues.get(&entry.session).cloned().unwrap_or(new_queue);
        let next = queue.next.ok_or(Refusal::BROKEN_QUEUE)?;
        if *number < next {
            return Ok(Reply::Done);
        }
        if *number > next {
            // This entry has overtaken an earlier one. The client will send it again.
            return Err(Refusal::Raced);
        }

        queue.next = number.checked_add(1);
        // The leader's clock at the queue's latest entry. In older formats it does not follow a clock that is set back.
        queue.clock = if self.format >= CORRECTED_CLOCK_FORMAT { entry.clock } else { queue.clock.max(entry.clock) };
        match step {
            QueuedStep::Grant(grant) => self.grant(entry, grant, &mut queue),
            QueuedStep::Return => self.put_delegation(entry.session, None),
            QueuedStep::Changes(changes) => self.apply_changes(entry, changes, &mut queue),
        }

        // The queue is broken after a failed change, and when the number of its entries has overflowed.
        let may_continue = queue.next.is_some();
        self.delegations.queues.insert(entry.session, queue);
        if !may_continue {
            self.put_delegation(entry.session, None);
            return Err(Refusal::BROKEN_QUEUE);
        }
        Ok(Reply::Done)
    }

    /// Execute the changes of one entry. If a change fails, the queue is broken, and the delegation ends.
    fn apply_changes(&mut self, entry: &Entry, changes: &[Change], queue: &mut Queue) {
        // The checks of quotas count the space that delegations have reserved as used. But that space is reserved for
        // queued changes such as these. So the delegations are taken out of the state while the changes run.
        let active = std::mem::take(&mut self.delegations.active);
        let shares_before = self.delegations.shares.len();
        let executed = self.execute_changes(*entry, changes, queue);
        self.delegations.active = active;

        // `shares` has got one item for each inode that the changes have created.
        let new_inodes = self.delegations.shares.len().saturating_sub(shares_before);
        self.update_delegation(entry.session, new_inodes);
        if let Err(defect) = executed {
            queue.next = None;
            self.revoke_delegation(entry.session, LossCause::Refused(defect));
        }
    }

    /// Execute changes up to the first one that is refused.
    fn execute_changes(&mut self, mut entry: Entry, changes: &[Change], queue: &mut Queue) -> Result<(), Defect> {
        if changes.len() > QUEUED_ITEMS_MAX {
            return Err(Defect::TooManyChanges);
        }
        // The client chooses the time of each change by its own clock. The state's wall time advances to that time, so
        // that later changes of other clients get later times. But a client whose clock is far ahead must not take the
        // wall time with it. So the wall time advances at most to `latest`, a little after the leader's clock.
        let near_leader_clock = queue.clock.after(CLOCK_AHEAD_NS_MAX);
        // The wall time may be beyond that point already. Each change still needs a later time of its own, so `latest`
        // leaves a nanosecond for each change of a full queue.
        let after_full_queue = self.wall.after(QUEUE_CHANGES_MAX as u64);
        let latest = near_leader_clock.max(after_full_queue);
        // A changed file gets the index of this entry as its version, and no two files may have the same version. So
        // all changes of the entry may give a new version to only one file, which is remembered here.
        let mut versioned_file = None;

        for change in changes {
            let Change { credentials, time, made, command } = change;
            self.check_change(entry.session, change, latest)?;
            // `made` is the inode that the client has created with this change. It must have the next reserved number.
            let expected = if command.creates() { Some(queue.numbers.next().ok_or(Defect::Number)?) } else { None };
            if *made != expected.map(Ino) {
                return Err(Defect::Number);
            }
            if let Some(file) = self.file_with_new_version(command, *made) {
                if versioned_file.is_some_and(|first| first != file) {
                    return Err(Defect::SecondFile);
                }
                versioned_file = Some(file);
            }

            let as_queued = Entry { credentials: *credentials, wall: *time, made: *made, ..entry };
            self.execute(&as_queued, command).map_err(Defect::Failed)?;

            // A new inode belongs to the delegation.
            if let Some(ino) = made {
                self.delegations.shares.insert((*ino, entry.session), Share::Held);
            }
            // Since `CORRECTED_CLOCK_FORMAT`, `check_change` accepts a time after `latest`. Only the changed inodes get
            // such a time.
            if *time <= latest {
                self.wall = self.wall.max(*time);
            }
            // The body of the entry has the data of all changes, one after the other.
            entry.body_offset = entry.body_offset.saturating_add(command.body_length() as u32);
        }
        Ok(())
    }

    /// Check that a change may be queued, that it uses only inodes that its session has borrowed, and that its time is
    /// acceptable.
    ///
    /// Mounts recognize newer attributes by their ctime, so each change must raise the ctimes of its inodes. A time
    /// that equals a ctime would not, and is always refused. The other rules depend on the format:
    ///
    /// * Before [`CORRECTED_CLOCK_FORMAT`], the time must be after the ctimes, and not after `latest`.
    /// * Since that format, neither is demanded, because a clock that is set back must not make a queued change fail.
    ///   If the time is before a ctime, that ctime rises by a nanosecond instead ([`Entry::next_ctime`]).
    fn check_change(&self, session: SessionId, change: &Change, latest: Timestamp) -> Result<(), Defect> {
        if !self.may_be_queued(&change.command) {
            return Err(Defect::Command);
        }
        let demands_order = self.format < CORRECTED_CLOCK_FORMAT;
        for ino in self.uses(&change.command) {
            if !self.delegations.holds(session, ino) {
                return Err(Defect::NotHeld(ino));
            }
            let ctime = self.inode(ino).map_err(Defect::Failed)?.ctime;
            if change.time == ctime || (demands_order && change.time < ctime) {
                return Err(Defect::Time);
            }
        }
        // In newer formats, a time is too late only in the last possible second, from which a ctime could not rise.
        let is_late = if demands_order { change.time > latest } else { change.time.seconds == i64::MAX };
        if is_late || change.time.nanos >= NANOS_PER_SECOND {
            return Err(Defect::Time);
        }
        Ok(())
    }

    /// Update a delegation after its queued changes, and count the inodes that they have created.
    ///
    /// Holders do not check quotas, but rely on the space that their delegations have reserved. If the changes have
    /// filled a quota up to that reserved space, further queued changes would use it up, and then fail. So all
    /// delegations below such a quota are *recalled*, which asks their holders to return them.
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

    /// The inodes that an operand of a command stands for in this state. A name stands for its directory and for the
    /// inode at the name. `WithDirectories` stands for an inode and for the directories in which it has names.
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
            // A rename must not move a directory: the shadow lacks the directories above, so it could not refuse a
            // cycle.
            Some(Exception::Directory(at)) => {
                self.dentry(at.parent, &at.name).is_none_or(|moved| self.directory(moved.ino).is_err())
            }
            // A link must not give a file more names than a borrowed file may have.
            Some(Exception::ManyNames(ino)) => self.inodes.get(&ino).is_none_or(|inode| inode.nlink < NAMES_MAX),
            // This exception is checked only by the client. With a scoped certificate, a client may read a file without
            // a name only if its node has seen it use the file, and the node does not see a queued creation. A client
            // that queues the creation nevertheless harms only itself.
            Some(Exception::ScopedCertificate) | None => true,
        }
    }

    /// The file that may get a new version from a queued command. `made` is the inode that the command creates.
    pub(crate) fn file_with_new_version(&self, command: &Command, made: Option<Ino>) -> Option<Ino> {
        match command.queueing()?.versions {
            Versions::Nothing => None,
            Versions::NewFile => made,
            Versions::Content(ino) => Some(ino),
            // A renamed file gets a new version only if it replaces another one.
            Versions::Replacement { from, to } => {
                let replaces = self.dentry(to.parent, &to.name).is_some();
                let moved = self.dentry(from.parent, &from.name)?;
                replaces.then_some(moved.ino)
            }
        }
    }

    /// Whether a request renews its session. Every request does, unless other clients wait for the session's
    /// delegation. A holder must not keep them waiting just by staying alive, so then only these requests count:
    ///
    /// * The next entry of the holder's queue, because it is progress.
    /// * Any request within [`COURTESY_NS`] of the queue's last entry, because the next entry may take long on a slow
    ///   link.
    ///
    /// If the holder has a scoped certificate (`within` is set), not even these requests count. So such a client can
    /// keep others waiting only for the lifetime of its delegation.
    pub(crate) fn renews(&self, Request { session, command, .. }: &Request) -> bool {
        let Some(delegation) = self.delegations.active.get(session).filter(|found| found.is_awaited()) else {
            return true;
        };
        let Some(queue) = self.delegations.queues.get(session) else { return false };
        let is_progress = matches!(command, Command::Queued(queued) if Some(queued.number) == queue.next);
        let may_be_sending = self.format >= COURTESY_FORMAT && self.clock < queue.clock.after(COURTESY_NS);
        delegation.within.is_none() && (is_progress || may_be_sending)
    }
}
