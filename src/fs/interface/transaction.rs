//! Transactions, as plain data: checks, and steps that are executed together or not at all.
//!
//! For example, a transaction checks that `config` has version 41, and then writes both `config` and `config.sum`. The
//! client uploads the new contents before the transaction, with [`Command::Stage`](crate::Command::Stage). Each upload
//! is a *piece*: a file without a name. `commands/transaction.rs` executes transactions.

use super::types::{Ino, Location, LogIndex};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The preconditions. All of them are evaluated before the first step.
    pub checks: Vec<Check>,
    pub steps: Vec<Step>,
    /// Empty pieces that only supply versions.
    ///
    /// A version is a log index, and no two files may have the same version. But a transaction has only one index, so
    /// only one changed file gets that index. Each other changed file takes over the version of a piece: the index of
    /// the entry that uploaded the piece.
    ///
    /// A file's version must never fall, so a piece with version 51 is of no use to a file with version 52. If the
    /// pieces of the steps do not supply enough versions that are high enough, the client uploads these spares.
    pub spares: Vec<Ino>,
}

/// A precondition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Check {
    /// The inode at the name has this version. Version 0 means that the name is free.
    Version { at: Location, version: LogIndex },
    /// The exclusive lock with this fencing token is still held on the file.
    Token { at: Location, token: u64 },
}

/// One change in a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Create the file, or replace its whole content, with the contents of these pieces. `mode` is for a new file.
    ///
    /// With `is_ephemeral`, the file loses all its names when the session ends. An existing file may have hard links,
    /// which must stay. So an ephemeral write does not overwrite that file, but puts a new inode at the name.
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

    /// The directory of each name in the checks and the steps. The references are mutable because a node must translate
    /// these inode numbers for a client with a scoped certificate, which sees its own directory as the root.
    pub(crate) fn directories_mut(&mut self) -> Vec<&mut Ino> {
        let checked = self.checks.iter_mut().map(|(Check::Version { at, .. } | Check::Token { at, .. })| at);
        let changed = self.steps.iter_mut().flat_map(|step| match step {
            Step::Write { at, .. } | Step::Remove { at } => vec![at],
            Step::Rename { from, to } => vec![from, to],
        });
        checked.chain(changed).map(|at| &mut at.parent).collect()
    }
}
