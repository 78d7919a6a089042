//! Recalls the delegations that are in the way of a command.
//!
//! For example, mount A has borrowed a file, and mount B sends a `Write` to that file:
//!
//! 1. The state machine refuses the write as `Delegated`, and marks A's delegation as recalled.
//! 2. A sends the rest of its queued changes, and returns the delegation.
//! 3. B's node waits until the delegation has ended. B then sends the write again, and now it is executed.
//!
//! If a client waits, as B does, the delegation is *awaited*, and a borrower that stays silent loses it.
//!
//! The [courtesy](super::courtesy) of a silent mount is recalled like a delegation, with the session's id as its id.

use crate::interface::description::Operand;
use crate::state::State;
use crate::state::delegations::Delegation;
use crate::state::inode::Inode;
use crate::state::outages::Courtesy;
use crate::{
    Blocked, Cause, ClusterTime, Command, Ino, LogIndex, NodeCommand, Outcome, Refusal, Reply, SessionId,
    SnapshotCommand,
};
use std::collections::BTreeSet;

/// An expiry waits this long after its deadline before it recalls a delegation, so that one recall serves many files.
const EXPIRY_RECALL_DELAY_NS: u64 = 400_000_000;
const LATE_EXPIRY_NS: u64 = 2_000_000_000;

/// What the leader does about an inode whose deadline has passed.
enum ExpiryPlan {
    Execute,
    /// Propose the expiry, which will be refused, but recalls this delegation and any others in its way.
    Recall {
        delegation: LogIndex,
    },
    /// Propose nothing: it is too early for a recall, or all delegations in the way are being recalled anyway.
    Wait,
}

impl State {
    /// Whether a client waits for the end of the delegation or the courtesy with this id. `None` if that has ended, or
    /// has not begun yet. A recall for an expiry or for the stop of a node gives `Some(false)`.
    pub fn is_recalled(&self, delegation: LogIndex) -> Option<bool> {
        match self.delegations.find(delegation) {
            Some((_, found)) => Some(found.is_awaited()),
            None => {
                let courtesy = self.courtesy_if_overdue(SessionId(delegation.0))?;
                Some(courtesy == Courtesy::Withdrawn)
            }
        }
    }

    /// A recall with this cause for each delegation that has borrowed this inode, or something below it.
    pub fn delegations_below(&self, ino: Ino, cause: Cause) -> Vec<Blocked> {
        // A borrowed file without a name has no directory above it, so for the root every delegation counts.
        let is_below = |session| ino == Ino::ROOT || self.delegations.shares.contains(&(ino, session));
        let below = self.delegations.active.iter().filter(|(session, _)| is_below(**session));
        below.map(|(_, delegation)| Blocked { delegation: delegation.id, cause }).collect()
    }

    /// An id names either a delegation or a courtesy, so both are tried. If a client already waits, the earlier cause
    /// stays.
    pub(super) fn recall(&mut self, Blocked { delegation, cause }: Blocked) {
        if let Some((session, found)) = self.delegations.find(delegation).filter(|(_, found)| !found.is_awaited()) {
            self.delegations.active.insert(session, Delegation { recalled: Some(cause), ..found.clone() });
        }
        self.withdraw_courtesy(SessionId(delegation.0));
    }

    /// All conflicts are recalled at once, because the first borrower would otherwise borrow again before the last one
    /// has returned its delegation.
    pub(super) fn recall_and_refuse_if_any(&mut self, conflicts: Vec<Blocked>) -> Result<(), Refusal> {
        let Some(&first) = conflicts.first() else { return Ok(()) };
        for blocked in conflicts {
            self.recall(blocked);
        }
        Err(Refusal::Delegated(first))
    }

    /// The delegations that must end before this command can be executed.
    pub(super) fn conflicts(&self, command: &Command) -> Vec<Blocked> {
        if !self.has_delegations() {
            return Vec::new();
        }
        let mut found = self.conflicts_beyond_operands(command);
        for operand in command.describe().operands {
            self.add_conflicts_of(operand, &mut found);
        }
        if self.is_expiry_that_can_wait(command) {
            for blocked in &mut found {
                blocked.cause = Cause::Expiry;
            }
        }
        found
    }

    fn conflicts_beyond_operands(&self, command: &Command) -> Vec<Blocked> {
        match command {
            Command::Node(NodeCommand::Raise { .. }) => self.delegations_below(Ino::ROOT, Cause::Upgrade),
            Command::Snapshot(SnapshotCommand::Create { .. }) => self.delegations_below(Ino::ROOT, Cause::View),
            // After this command, the directory may no longer be a folder for temporary files. Files that are queued
            // below it were created while it still was one, so they must arrive first.
            Command::SetDefaultTtl { ino, .. } if self.is_folder(*ino) => {
                self.delegations_below(*ino, Cause::Inode(*ino))
            }
            // Quotas do not refuse the steps that build a restored tree, so a restore could take the reserves on which
            // queued changes rely.
            Command::Restore(_) => self.reserves_above(command),
            _ => Vec::new(),
        }
    }

    fn add_conflicts_of(&self, operand: Operand, found: &mut Vec<Blocked>) {
        // A rename or a new quota affects all that is below a directory.
        let affected_subtree = match operand {
            Operand::Released(_) | Operand::Mentioned(_) | Operand::Granted(_) => return,
            Operand::Tree(ino) => Some(ino),
            Operand::Name(parent, name) => self.dentry(parent, name).map(|dentry| dentry.ino),
            Operand::Inode(_) | Operand::WithDirectories(_) | Operand::Read(_) | Operand::CheckedName(..) => None,
        };
        let blocked_by_borrower = |ino| self.delegations.blocked(self.delegations.borrower(ino)?, Cause::Inode(ino));
        found.extend(self.inodes_of(operand).filter_map(blocked_by_borrower));
        if let Some(top) = affected_subtree {
            found.extend(self.delegations_below(top, Cause::Inode(top)));
        }
    }

    /// An expiry that is not urgent recalls with [`Cause::Expiry`]: the borrower may borrow again at once, and loses
    /// nothing while it is silent.
    ///
    /// An expiry becomes urgent once it is late, because a program may have set the deadline to remove a secret in
    /// time. A folder deadline never becomes urgent.
    fn is_expiry_that_can_wait(&self, command: &Command) -> bool {
        let Command::Expire { ino, deadline } = command else { return false };
        let is_late = self.cluster.0.saturating_sub(deadline.0) > LATE_EXPIRY_NS;
        let is_in_folder = || self.inodes.get(ino).is_some_and(Inode::expires_inside);
        self.rules().has_expiry_cause() && (is_in_folder() || !is_late)
    }

    /// The expiries that a leader should propose now.
    pub(super) fn due_expiries(&self, now: ClusterTime) -> impl Iterator<Item = Command> {
        let mut to_be_recalled = BTreeSet::new();
        let expired = self.derived.deadlines.iter().take_while(move |(deadline, _)| *deadline <= now);
        expired.filter(|(_, ino)| !self.waits_for_unlock(*ino)).filter_map(move |&(deadline, ino)| {
            let expiry = Command::Expire { ino, deadline };
            let late_ns = now.0.saturating_sub(deadline.0);
            match self.plan_expiry(&expiry, late_ns, &to_be_recalled) {
                ExpiryPlan::Execute => Some(expiry),
                ExpiryPlan::Recall { delegation } => {
                    to_be_recalled.insert(delegation);
                    Some(expiry)
                }
                ExpiryPlan::Wait => None,
            }
        })
    }

    /// `to_be_recalled` are delegations that earlier expiries of the same list will recall.
    fn plan_expiry(&self, expiry: &Command, late_ns: u64, to_be_recalled: &BTreeSet<LogIndex>) -> ExpiryPlan {
        let conflicts = self.conflicts(expiry);
        if conflicts.is_empty() {
            return ExpiryPlan::Execute;
        }
        if late_ns < EXPIRY_RECALL_DELAY_NS {
            return ExpiryPlan::Wait;
        }
        let needs_recall =
            |blocked: &Blocked| self.is_new_recall(*blocked) && !to_be_recalled.contains(&blocked.delegation);
        match conflicts.into_iter().find(needs_recall) {
            Some(Blocked { delegation, .. }) => ExpiryPlan::Recall { delegation },
            None => ExpiryPlan::Wait,
        }
    }

    /// Whether this recall would tell the borrower something new. All causes but [`Cause::Expiry`] also say that a
    /// client waits.
    fn is_new_recall(&self, Blocked { delegation, cause }: Blocked) -> bool {
        let Some((_, found)) = self.delegations.find(delegation) else { return false };
        if cause == Cause::Expiry { found.recalled.is_none() } else { !found.is_awaited() }
    }

    /// If a quota has refused this command, the delegations whose reserves may be the reason.
    pub(super) fn reserves_in_the_way(&self, command: &Command, outcome: &Outcome) -> Vec<Blocked> {
        let (Err(why) | Ok(Reply::Aborted { why, .. })) = outcome else { return Vec::new() };
        if *why == Refusal::QuotaExceeded && self.has_delegations() { self.reserves_above(command) } else { Vec::new() }
    }

    /// The delegations below each quota that is at or above an inode of this command.
    fn reserves_above(&self, command: &Command) -> Vec<Blocked> {
        let at_and_above = |ino: Ino| self.derived.directories_above(ino).into_keys().chain([ino]);
        let with_quota = self.uses(command).into_iter().flat_map(at_and_above).filter(|at| self.quotas.contains(at));
        with_quota.flat_map(|at| self.delegations_below(at, Cause::Space)).collect()
    }
}
