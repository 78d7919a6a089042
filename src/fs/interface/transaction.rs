//! Transactions, as plain data: checks, and steps that are executed together or not at all.
//!
//! The client uploads the new contents before the transaction, with [`Command::Stage`](crate::Command::Stage). Each
//! upload is a *piece*: a file without a name that only its session keeps. So a content can have any size, nobody else
//! sees it, and it disappears with the session.

use super::types::{Ino, Location, LogIndex};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// All are evaluated before the first step.
    pub checks: Vec<Check>,
    pub steps: Vec<Step>,
    /// Empty pieces that only supply versions. The client uploads them if the pieces of the steps do not supply enough
    /// versions that are high enough (see `commands/transaction.rs`).
    pub spares: Vec<Ino>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Check {
    /// Version 0 means that the name is free.
    Version { at: Location, version: LogIndex },
    /// The exclusive lock with this fencing token is still held on the file.
    Token { at: Location, token: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Create the file, or replace its whole content, with the contents of these pieces. `mode` is for a new file. With
    /// `is_ephemeral`, the name always gets a new inode.
    Write {
        at: Location,
        pieces: Vec<Ino>,
        mode: u32,
        is_ephemeral: bool,
    },
    Rename {
        from: Location,
        to: Location,
    },
    /// Remove a file or an empty directory.
    Remove {
        at: Location,
    },
}

impl Step {
    /// The one or two names that this step changes.
    pub fn locations(&self) -> impl Iterator<Item = &Location> {
        let (first, second) = match self {
            Step::Write { at, .. } | Step::Remove { at } => (at, None),
            Step::Rename { from, to } => (from, Some(to)),
        };
        [first].into_iter().chain(second)
    }

    /// The name at which this step leaves a file.
    pub fn target(&self) -> Option<&Location> {
        match self {
            Step::Write { at, .. } | Step::Rename { to: at, .. } => Some(at),
            Step::Remove { .. } => None,
        }
    }
}

impl Transaction {
    /// All pieces, the spare ones included.
    pub fn pieces(&self) -> impl Iterator<Item = Ino> {
        let written = self.steps.iter().flat_map(|step| match step {
            Step::Write { pieces, .. } => &pieces[..],
            Step::Rename { .. } | Step::Remove { .. } => &[],
        });
        written.chain(&self.spares).copied()
    }

    /// The directory of each name in the checks and the steps, which a node translates for a client with a scoped
    /// certificate.
    pub(crate) fn directories_mut(&mut self) -> Vec<&mut Ino> {
        let checked = self.checks.iter_mut().map(|(Check::Version { at, .. } | Check::Token { at, .. })| at);
        let changed = self.steps.iter_mut().flat_map(|step| match step {
            Step::Write { at, .. } | Step::Remove { at } => vec![at],
            Step::Rename { from, to } => vec![from, to],
        });
        checked.chain(changed).map(|at| &mut at.parent).collect()
    }
}
