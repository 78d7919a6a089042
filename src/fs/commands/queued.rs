//! The entries of a client that writes behind.
//!
//! Apply executes the next number, confirms a lower one, and refuses a higher one. So the state has a prefix of the
//! client's changes. A change that fails is a defect of the client: its delegation ends, and it can queue nothing more.
//! The [record of the loss](super::losses) keeps the reason.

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
use keelfs_base::limits::{QUEUE_CHANGES_MAX, QUEUED_ITEMS_MAX};

impl State {
    pub(super) fn apply_queued(&mut self, entry: &Entry, Queued { number, step }: &Queued) -> Outcome {
        let first = Queue { next: Some(*number), numbers: 0..0, clock: entry.clock };
        let mut queue = self.delegations.queues.get(&entry.session).cloned().unwrap_or(first);
        let next = queue.next.ok_or(Refusal::BROKEN_QUEUE)?;
        if *number < next {
            return Ok(Reply::Done);
        }
        if *number > next {
            return Err(Refusal::Raced);
        }
        queue.next = number.checked_add(1);
        queue.clock = if self.format >= CORRECTED_CLOCK_FORMAT { entry.clock } else { queue.clock.max(entry.clock) };
        match step {
            QueuedStep::Grant(grant) => self.grant(entry, grant, &mut queue),
            QueuedStep::Return => self.put_delegation(entry.session, None),
            QueuedStep::Changes(changes) => {
                // Without the delegations, quotas have no reserves.
                let active = std::mem::take(&mut self.delegations.active);
                let shares_before = self.delegations.shares.len();
                let applied = self.apply_changes(*entry, changes, &mut queue);
                self.delegations.active = active;
                self.account(entry.session, self.delegations.shares.len().saturating_sub(shares_before));
                if let Err(defect) = applied {
                    queue.next = None;
                    self.revoke_delegation(entry.session, LossCause::Refused(defect));
                }
            }
        }
        let may_continue = queue.next.is_some();
        self.delegations.queues.insert(entry.session, queue);
        if !may_continue {
            self.put_delegation(entry.session, None);
            return Err(Refusal::BROKEN_QUEUE);
        }
        Ok(Reply::Done)
    }

    /// Execute changes up to the first one that is refused.
    fn apply_changes(&mut self, mut entry: Entry, changes: &[Change], queue: &mut Queue) -> Result<(), Defect> {
        if changes.len() > QUEUED_ITEMS_MAX {
            return Err(Defect::TooManyChanges);
        }
        // Each change takes a nanosecond, also while the wall time is ahead of the clock.
        let latest = queue.clock.after(CLOCK_AHEAD_NS_MAX).max(self.wall.after(QUEUE_CHANGES_MAX as u64));
        let mut file = None;
        for change in changes {
            let Change { credentials, time, made, command } = change;
            self.check_change(entry.session, change, latest)?;
            let number = if command.creates() { Some(queue.numbers.next().ok_or(Defect::Number)?) } else { None };
            if *made != number.map(Ino) {
                return Err(Defect::Number);
            }
            if let Some(versioned) = self.versioned(command, *made) {
                if file.is_some_and(|first| first != versioned) {
                    return Err(Defect::SecondFile);
                }
                file = Some(versioned);
            }
            let as_queued = Entry { credentials: *credentials, wall: *time, made: *made, ..entry };
            self.execute(&as_queued, command).map_err(Defect::Failed)?;
            if let Some(ino) = made {
                self.delegations.shares.insert((*ino, entry.session), Share::Held);
            }
            if *time <= latest {
                self.wall = self.wall.max(*time);
            }
            entry.body_offset = entry.body_offset.saturating_add(command.body_length() as u32);
        }
        Ok(())
    }

    /// A change may use only what its session holds, and must change the ctime of that.
    ///
    /// The clock may have been set back since the change was queued, or since the last change of an inode. Neither may
    /// lose the change, so only older formats demand a time between that ctime and `latest`.
    fn check_change(&self, session: SessionId, change: &Change, latest: Timestamp) -> Result<(), Defect> {
        if !self.may_be_queued(&change.command) {
            return Err(Defect::Command);
        }
        let is_bounded = self.format < CORRECTED_CLOCK_FORMAT;
        for ino in self.uses(&change.command) {
            if !self.delegations.holds(session, ino) {
                return Err(Defect::NotHeld(ino));
            }
            let ctime = self.inode(ino).map_err(Defect::Failed)?.ctime;
            if change.time == ctime || (is_bounded && change.time < ctime) {
                return Err(Defect::Time);
            }
        }
        // After the last second, a ctime could not rise.
        let is_late = if is_bounded { change.time > latest } else { change.time.seconds == i64::MAX };
        if is_late || change.time.nanos >= NANOS_PER_SECOND {
            return Err(Defect::Time);
        }
        Ok(())
    }

    /// Count the inodes that queued changes have made, and recall the delegations whose reserve they have entered.
    fn account(&mut self, session: SessionId, made: usize) {
        let Some(mut delegation) = self.delegations.active.get(&session).cloned() else { return };
        let entered = delegation.quotas.iter().filter(|at| !self.allows(**at, Total::file(1), Total::ZERO));
        let recalls: Vec<_> = entered.flat_map(|at| self.delegations_below(*at, Cause::Space)).collect();
        delegation.shares = delegation.shares.saturating_add(made as u32);
        self.delegations.active.insert(session, delegation);
        recalls.into_iter().for_each(|blocked| _ = self.recall(blocked));
    }

    /// The inodes that a command reads or changes.
    pub(crate) fn uses(&self, command: &Command) -> Vec<Ino> {
        command.describe().operands.into_iter().flat_map(|operand| self.inodes_of(operand)).collect()
    }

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
        let parents = matches!(operand, Operand::WithDirectories(_)).then(|| self.derived.parents_from(ino, Ino(0)));
        [ino]
            .into_iter()
            .chain(name.and_then(|name| Some(self.dentry(ino, name)?.ino)))
            .chain(parents.into_iter().flatten())
    }

    /// Whether the inodes that a command uses are enough to predict its result.
    pub(crate) fn may_be_queued(&self, command: &Command) -> bool {
        let Some(queueing) = command.queueing() else { return false };
        match queueing.exception {
            Some(Exception::Directory(at)) => {
                self.dentry(at.parent, &at.name).is_none_or(|moved| self.directory(moved.ino).is_err())
            }
            Some(Exception::ManyNames(ino)) => self.inodes.get(&ino).is_none_or(|inode| inode.nlink < NAMES_MAX),
            // Only the client itself would suffer, so its shadow checks this.
            Some(Exception::ScopedCertificate) | None => true,
        }
    }

    /// The file that may get a new version from a queued command.
    pub(crate) fn versioned(&self, command: &Command, made: Option<Ino>) -> Option<Ino> {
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

    /// Whether a request renews its session. While others wait for a delegation, its holder must make progress. One
    /// entry may take long on a slow link. A scoped certificate cannot keep others waiting at all.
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
