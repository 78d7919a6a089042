//! Checking the command of a client whose certificate is scoped to one directory ("the directory").
//!
//! The node *admits* a command before it proposes it: it checks that each inode of the command lies within the
//! directory, and replaces the client's root by the real number of the directory. For example, a `Rename` is refused if
//! its source or its target is outside.

use super::command_rules::{inodes_of, needs_the_whole_tree, releases_locks};
use super::dependent::Dependent;
use super::translate::{HasUsed, Subtree};
use crate::state::State;
use crate::state::touched::{Object, at_most};
use crate::{Command, Ino, Refusal};
use keelfs_base::limits::OBJECTS_MAX;

impl State {
    /// Translate the command of a client that may use only the directory at this path into the command that the cluster
    /// executes. Fails if the command names something outside. `has_used` tells whether the client has used an inode
    /// before, which decides whether the client may still use a file that has lost its last name.
    ///
    /// The node runs this check like a query. So the result comes with its *dependencies*: the names and inodes whose
    /// change could alter the result.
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
    /// See [`State::admit`].
    fn admit(&self, command: &Command) -> Dependent<Result<Command, Refusal>> {
        let mut command = command.clone();
        // The client may name its directory as the root, or by the real number. `needs_the_whole_tree` recognizes only
        // the root, so the real number is replaced first.
        for ino in inodes_of(&mut command).into_iter().filter(|ino| **ino == self.root) {
            *ino = Ino::ROOT;
        }
        if needs_the_whole_tree(&command) {
            return Dependent::refused(Refusal::NotPermitted);
        }

        // A restore builds the new tree beside the old one, and only its last step checks the quotas. So a scoped
        // client could fill the disks with the earlier steps. The limit for those is twice each quota at or above the
        // directory, which has room for both trees.
        // `grows` tells whether a command can add data, inodes or attributes.
        let builds_restored_tree = matches!(command, Command::Restore(_)) && command.grows();
        if builds_restored_tree && !self.state.is_within_twice_the_quotas(self.root) {
            return Dependent::refused(Refusal::QuotaExceeded);
        }

        // `Closed` lists files that programs have closed, so that watchers get an event for each. A file that was moved
        // out or deleted is dropped from the list. Otherwise the command would be refused for the other files too.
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

    /// Check and translate the inodes of a command. Returns what that depends on, such as the names that lead to the
    /// directory, and from there to each inode.
    fn translate_command(&self, command: &mut Command) -> Result<Vec<Object>, Refusal> {
        let only_unlocks = releases_locks(command);
        let mut dependencies = self.above.clone();
        for ino in inodes_of(command) {
            // A file that was moved out may still be locked, and the client must be able to unlock it. So an unlock is
            // not checked, and only the number of the root needs translation.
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
