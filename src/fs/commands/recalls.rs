//! Recalls: how a command gets at an inode that a client has borrowed.
//!
//! For example, mount A has borrowed a file, and mount B sends a `Write` to that file. The state machine refuses the
//! write as `Delegated`, and marks A's delegation as recalled. A sends the rest of its queue, and returns the
//! delegation. B's request waits in its node meanwhile, and is executed when it arrives again.
//!
//! The [courtesy](super::courtesy) of an overdue mount is recalled in the same way.

use crate::interface::description::Operand;
use crate::state::State;
use crate::state::delegations::Delegation;
use crate::state::inode::Inode;
use crate::state::outages::Courtesy;
use crate::{
    Blocked, Cause, ClusterTime, Command, Ino, LogIndex, NodeCommand, Outcome, Refusal, Reply, SessionId,
    SnapshotCommand, UNCHANGED_FORMAT,
};
use std::collections::BTreeSet;

/// An expiry waits so long before it recalls a delegation, so that one recall serves many files.
const EXPIRY_RECALL_DELAY_NS: u64 = 400_000_000;
/// An expiry is late if its deadline has passed by more than this.
const LATE_EXPIRY_NS: u64 = 2_000_000_000;

impl State {
    /// Whether a client waits for the end of this delegation, or of the courtesy with this id. `None` if the delegation
    /// has ended, or has not begun in this state.
    pub fn is_recalled(&self, delegation: LogIndex) -> Option<bool> {
        match self.delegations.find(delegation) {
            Some((_, found)) => Some(found.is_awaited()),
            None => Some(self.courtesy_in_use(SessionId(delegation.0))? == Courtesy::Withdrawn),
        }
    }

    /// The delegations that have this inode, or something below it.
    pub fn delegations_below(&self, ino: Ino, cause: Cause) -> Vec<Blocked> {
        let is_below = |session| ino == Ino::ROOT || self.delegations.shares.contains(&(ino, session));
        let below = self.delegations.active.iter().filter(|(session, _)| is_below(**session));
        below.map(|(_, delegation)| Blocked { delegation: delegation.id, cause }).collect()
    }

    /// Mark a delegation as recalled, or withdraw the courtesy with this id. If a client already waits for the
    /// delegation, the earlier cause stays.
    pub(super) fn recall(&mut self, Blocked { delegation, cause }: Blocked) {
        if let Some((session, found)) = self.delegations.find(delegation).filter(|(_, found)| !found.is_awaited()) {
            self.delegations.active.insert(session, Delegation { recalled: Some(cause), ..found.clone() });
        }
        self.withdraw_courtesy(SessionId(delegation.0));
    }

    /// If there are conflicts, recall them, and fail with `Delegated`. All are recalled at once, because the first
    /// holder would otherwise borrow again before the last one has returned its delegation.
    pub(super) fn recall_and_refuse(&mut self, conflicts: Vec<Blocked>) -> Result<(), Refusal> {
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
        // Some commands conflict with more than their operands.
        let mut found = match command {
            Command::Node(NodeCommand::Raise { .. }) => self.delegations_below(Ino::ROOT, Cause::Upgrade),
            Command::Snapshot(SnapshotCommand::Create { .. }) => self.delegations_below(Ino::ROOT, Cause::View),
            // The command may end a folder for temporary files. Queued files below the folder were created before that
            // end, so they must arrive first.
            Command::SetDefaultTtl { ino, .. } if self.is_folder(*ino) => {
                self.delegations_below(*ino, Cause::Inode(*ino))
            }
            // No quota refuses these steps, so they could use up the reserve of a delegation.
            Command::Restore(_) => self.reserves_above(command),
            _ => Vec::new(),
        };

        let blocked_by_holder = |ino| self.delegations.blocked(self.delegations.holder(ino)?, Cause::Inode(ino));
        for operand in command.describe().operands {
            // The inode below which nothing may be borrowed either.
            let subtree = match operand {
                Operand::Released(_) | Operand::Mentioned(_) | Operand::Granted(_) => continue,
                Operand::Tree(ino) => Some(ino),
                Operand::Name(parent, name) => self.dentry(parent, name).map(|dentry| dentry.ino),
                Operand::Inode(_) | Operand::WithDirectories(_) | Operand::Read(_) | Operand::CheckedName(..) => None,
            };
            found.extend(self.inodes_of(operand).filter_map(blocked_by_holder));
            if let Some(top) = subtree {
                found.extend(self.delegations_below(top, Cause::Inode(top)));
            }
        }

        if self.is_expiry_that_can_wait(command) {
            for blocked in &mut found {
                blocked.cause = Cause::Expiry;
            }
        }
        found
    }

    /// Whether the command is an expiry that recalls with [`Cause::Expiry`], and so does not count as a waiting client.
    /// The holder may then borrow again at once, and loses nothing while it is silent.
    ///
    /// The expiry of a temporary file can always wait. But a deadline that was set on the file itself may guard a
    /// secret, so such an expiry counts as a waiting client once it is late.
    fn is_expiry_that_can_wait(&self, command: &Command) -> bool {
        let Command::Expire { ino, deadline } = command else { return false };
        let is_late = self.cluster.0.saturating_sub(deadline.0) > LATE_EXPIRY_NS;
        self.format >= UNCHANGED_FORMAT && (!is_late || self.inodes.get(ino).is_some_and(Inode::expires_inside))
    }

    /// The expiries that a leader should propose. Each of them either takes effect, or recalls a further delegation.
    pub(super) fn due_expiries(&self, now: ClusterTime) -> impl Iterator<Item = Command> {
        let mut recalled = BTreeSet::new();
        let expired = self.derived.deadlines.iter().take_while(move |(deadline, _)| *deadline <= now);
        expired.filter(|(_, ino)| !self.waits_for_unlock(*ino)).filter_map(move |&(deadline, ino)| {
            let expiry = Command::Expire { ino, deadline };
            let conflicts = self.conflicts(&expiry);
            if conflicts.is_empty() {
                return Some(expiry);
            }
            if now.0.saturating_sub(deadline.0) < EXPIRY_RECALL_DELAY_NS {
                return None;
            }
            let is_further =
                |blocked: &&Blocked| self.is_new_recall(**blocked) && !recalled.contains(&blocked.delegation);
            let further = conflicts.iter().find(is_further)?;
            recalled.insert(further.delegation);
            Some(expiry)
        })
    }

    /// Whether this recall would tell the holder something new: that the delegation is recalled, or that a client
    /// waits.
    fn is_new_recall(&self, Blocked { delegation, cause }: Blocked) -> bool {
        let Some((_, found)) = self.delegations.find(delegation) else { return false };
        if cause == Cause::Expiry { found.recalled.is_none() } else { !found.is_awaited() }
    }

    /// The delegations whose reserves may be the reason why a quota has refused this command.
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
