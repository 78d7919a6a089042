//! The reasons to refuse a rename. Nothing here changes the state.

use super::request::Move;
use crate::state::State;
use crate::state::inode::Inode;
use crate::{Ino, LogIndex, Refusal, RenameMode};

/// The version that a conditional rename expects if the new name must be free.
const NO_FILE: LogIndex = LogIndex(0);

impl State {
    /// Fails if a directory would be moved below itself, in either direction of an exchange.
    pub(super) fn check_no_loop(
        &self,
        mode: RenameMode,
        Move { from, to, moved, replaced }: Move,
    ) -> Result<(), Refusal> {
        if from.parent == to.parent {
            return Ok(());
        }
        let replaced_into_itself = match replaced {
            Some(other) if mode == RenameMode::Exchange => self.is_ancestor_or_self(other, from.parent),
            _ => false,
        };
        if replaced_into_itself || self.is_ancestor_or_self(moved, to.parent) {
            Err(Refusal::IntoItself)
        } else {
            Ok(())
        }
    }

    pub(crate) fn is_ancestor_or_self(&self, ancestor: Ino, directory: Ino) -> bool {
        self.derived.upwards(directory).any(|at| at == ancestor)
    }
}

impl RenameMode {
    pub(super) fn replaces(self) -> bool {
        matches!(self, RenameMode::Replace | RenameMode::Whiteout)
    }
}

/// The refusal if the new name no longer has the inode that the client saw there.
pub(super) fn target_changed(mode: RenameMode, replaced: Option<Ino>) -> Refusal {
    match replaced {
        None if mode == RenameMode::Exchange => Refusal::NoSuchName,
        _ => Refusal::Raced,
    }
}

pub(super) fn check_target(mode: RenameMode, source: &Inode, target: Option<&Inode>) -> Result<(), Refusal> {
    match (mode, target) {
        (RenameMode::Exchange, None) => Err(Refusal::NoSuchName),
        (RenameMode::Exchange, Some(_)) | (_, None) => Ok(()),
        (RenameMode::NoReplace, Some(_)) => Err(Refusal::NameTaken),
        (RenameMode::Replace | RenameMode::Whiteout, Some(target)) => {
            match (source.is_directory(), target.is_directory()) {
                (true, false) => Err(Refusal::NotDirectory),
                (false, true) => Err(Refusal::IsDirectory),
                _ => Ok(()),
            }
        }
    }
}

pub(super) fn check_replace_if(source: &Inode, target: Option<&Inode>) -> Result<(), Refusal> {
    let Some(expected) = source.replace_if() else { return Ok(()) };
    match (expected, target) {
        (NO_FILE, None) => Ok(()),
        (NO_FILE, Some(_)) => Err(Refusal::NameTaken),
        (_, None) => Err(Refusal::NoSuchName),
        (_, Some(target)) if target.version == expected => Ok(()),
        (_, Some(target)) => Err(Refusal::VersionMismatch { current: target.version }),
    }
}
