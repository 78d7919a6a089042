//! An ordinary command that needs a borrowed inode is refused, and recalls the delegation. The
//! [courtesy](super::courtesy) of an overdue mount is recalled in the same way.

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
const LATE_EXPIRY_NS: u64 = 2_000_000_000;

impl State {
    /// Whether a client waits for it. `None`: the delegation has ended, or has not begun in this state.
    pub fn is_recalled(&self, delegation: LogIndex) -> Option<bool> {
        match self.delegations.find(delegation) {
            Some((_, found)) => Some(found.is_awaited()),
            None => Some(self.courtesy_in_use(SessionId(delegation.0))? == Courtesy::Withdrawn),
        }
    }

    /// The delegations that have this inode, or something below it.
    pub fn delegations_below(&self, ino: Ino, cause: Cause) -> Vec<Blocked> {
        let all = self.delegations.active.iter();
        let is_below = |session| ino == Ino::ROOT || self.delegations.shares.contains(&(ino, session));
        all.filter(|(session, _)| is_below(**session)).map(|(_, it)| Blocked { delegation: it.id, cause }).collect()
    }

    pub(super) fn recall(&mut self, Blocked { delegation, cause }: Blocked) -> Outcome {
        if let Some((session, found)) = self.delegations.find(delegation).filter(|(_, found)| !found.is_awaited()) {
            self.delegations.active.insert(session, Delegation { recalled: Some(cause), ..found.clone() });
        }
        self.withdraw_courtesy(SessionId(delegation.0));
        Ok(Reply::Done)
    }

    /// Recalls all at once. Otherwise the first holder would borrow again before the last has returned.
    pub(super) fn refuse_for(&mut self, conflicts: Vec<Blocked>) -> Result<(), Refusal> {
        conflicts.iter().for_each(|blocked| _ = self.recall(*blocked));
        conflicts.first().map_or(Ok(()), |first| Err(Refusal::Delegated(*first)))
    }

    /// The delegations that must end before this command can be executed.
    pub(super) fn conflicts(&self, command: &Command) -> Vec<Blocked> {
        let mut found = match command {
            _ if !self.has_delegations() => return Vec::new(),
            Command::Node(NodeCommand::Raise { .. }) => self.delegations_below(Ino::ROOT, Cause::Upgrade),
            Command::Snapshot(SnapshotCommand::Create { .. }) => self.delegations_below(Ino::ROOT, Cause::View),
            // The files that are queued below a folder for temporary files were created before its end.
            Command::SetDefaultTtl { ino, .. } if self.is_folder(*ino) => {
                self.delegations_below(*ino, Cause::Inode(*ino))
            }
            // No quota refuses these steps, so they could use up a reserve.
            Command::Restore(_) => self.reserves_above(command),
            _ => Vec::new(),
        };
        let held = |ino| self.delegations.blocked(self.delegations.holder(ino)?, Cause::Inode(ino));
        for operand in command.describe().operands {
            let tree = match operand {
                Operand::Released(_) | Operand::Mentioned(_) | Operand::Granted(_) => continue,
                Operand::Tree(ino) => Some(ino),
                Operand::Name(parent, name) => self.dentry(parent, name).map(|dentry| dentry.ino),
                Operand::Inode(_) | Operand::WithDirectories(_) | Operand::Read(_) | Operand::CheckedName(..) => None,
            };
            found.extend(self.inodes_of(operand).filter_map(held));
            found.extend(tree.into_iter().flat_map(|ino| self.delegations_below(ino, Cause::Inode(ino))));
        }
        if self.is_patient_expiry(command) {
            found.iter_mut().for_each(|blocked| blocked.cause = Cause::Expiry);
        }
        found
    }

    /// An expiry is no rival: the holder may borrow again at once, and loses nothing while it is silent. But an expiry
    /// of a file's own may guard a secret, so it counts as a client once it is late.
    fn is_patient_expiry(&self, command: &Command) -> bool {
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
            let may_recall = now.0.saturating_sub(deadline.0) >= EXPIRY_RECALL_DELAY_NS;
            let recalls = |blocked: &Blocked| self.is_new_recall(*blocked) && recalled.insert(blocked.delegation);
            (conflicts.is_empty() || may_recall && conflicts.iter().any(recalls)).then_some(expiry)
        })
    }

    fn is_new_recall(&self, Blocked { delegation, cause }: Blocked) -> bool {
        let Some((_, found)) = self.delegations.find(delegation) else { return false };
        if cause == Cause::Expiry { found.recalled.is_none() } else { !found.is_awaited() }
    }

    /// The delegations whose reserves may be the reason why a quota has refused this command.
    pub(super) fn reserves_in_the_way(&self, command: &Command, outcome: &Outcome) -> Vec<Blocked> {
        let is_refused = matches!(outcome, Err(why) | Ok(Reply::Aborted { why, .. }) if *why == Refusal::QuotaExceeded);
        if is_refused && self.has_delegations() { self.reserves_above(command) } else { Vec::new() }
    }

    fn reserves_above(&self, command: &Command) -> Vec<Blocked> {
        let upwards = |ino: Ino| self.derived.directories_above(ino).into_keys().chain([ino]);
        let limited = self.uses(command).into_iter().flat_map(upwards).filter(|at| self.quotas.contains(at));
        limited.flat_map(|at| self.delegations_below(at, Cause::Space)).collect()
    }
}
