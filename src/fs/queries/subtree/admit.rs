//! Checks and translates the command of a client with a scoped certificate, before the node proposes it.

use super::command_rules::{inodes_of, needs_the_whole_tree, releases_locks};
use super::dependent::Dependent;
use super::translate::{HasUsed, Subtree};
use crate::state::State;
use crate::state::touched::{Object, at_most};
use crate::{Command, Ino, Refusal};
use keelfs_base::limits::OBJECTS_MAX;

impl State {
    /// Translate the command of a client that may use only the directory at this path. Fails if the command names
    /// something outside. The node runs this check like a query, so the result has dependencies.
    pub fn admit(&self, command: &Command, path: &[u8], has_used: HasUsed) -> Dependent<Result<Command, Refusal>> {
        match self.subtree(path, has_used) {
            // These commands work even if the directory does not exist.
            _ if concerns_only_own_sessions(command) => {
                Dependent { value: Ok(command.clone()), dependencies: Some(Vec::new()) }
            }
            Ok(subtree) => subtree.admit(command),
            Err(refusal) => Dependent::refused(refusal),
        }
    }
}

impl Subtree<'_> {
    fn admit(&self, command: &Command) -> Dependent<Result<Command, Refusal>> {
        let mut command = command.clone();
        // The client may also name its directory by the real number, but `needs_the_whole_tree` recognizes only the
        // root.
        for ino in inodes_of(&mut command).into_iter().filter(|ino| **ino == self.root) {
            *ino = Ino::ROOT;
        }
        if needs_the_whole_tree(&command) {
            return Dependent::refused(Refusal::NotPermitted);
        }

        // Only the last step of a restore checks the quotas, so a scoped client could fill the disks with the earlier
        // steps.
        let builds_restored_tree = matches!(command, Command::Restore(_)) && command.grows();
        if builds_restored_tree && !self.state.is_within_twice_the_quotas(self.root) {
            return Dependent::refused(Refusal::QuotaExceeded);
        }

        // A file that was moved out or deleted must not get the command refused for the other files too.
        if let Command::Closed { inodes } = &mut command {
            inodes.retain(|ino| self.state.links_of(*ino).any(|(parent, _)| self.branch.contains(parent)));
        }

        match self.translate_command(&mut command) {
            Ok(dependencies) => {
                Dependent { value: Ok(command), dependencies: at_most(OBJECTS_MAX, dependencies.into_iter()) }
            }
            Err(refusal) => Dependent::refused(refusal),
        }
    }

    /// Returns the dependencies of the check.
    fn translate_command(&self, command: &mut Command) -> Result<Vec<Object>, Refusal> {
        let only_unlocks = releases_locks(command);
        let mut dependencies = self.above.clone();
        for ino in inodes_of(command) {
            // A file that was moved out may still be locked, and the client must be able to unlock it.
            if only_unlocks && *ino != Ino::ROOT {
                continue;
            }
            self.translate(ino, &mut dependencies)?;
        }
        Ok(dependencies)
    }
}

fn concerns_only_own_sessions(command: &Command) -> bool {
    matches!(
        command,
        Command::OpenSession { .. }
            | Command::KeepAlive { .. }
            | Command::SetLifetime { .. }
            | Command::ReportLoss { .. }
            | Command::RegisterMount(_)
            | Command::ReportPrograms { .. }
            | Command::CloseSession
    )
}
