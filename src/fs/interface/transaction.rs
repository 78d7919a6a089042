//! Transactions, as plain data: checks, and steps that are executed together or not at all.

use super::types::{Ino, Location, LogIndex};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// All of them see the state before the first step.
    pub checks: Vec<Check>,
    pub steps: Vec<Step>,
    /// Empty [pieces](crate::Command::Stage), which only supply versions.
    pub spares: Vec<Ino>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Check {
    /// 0: the name is free.
    Version { at: Location, version: LogIndex },
    /// The exclusive lock with this fencing token is still held on the file.
    Token { at: Location, token: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// As `Put`, with the content of these pieces. An ephemeral file is always a new one.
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
    pub fn locations(&self) -> impl Iterator<Item = &Location> {
        match self {
            Step::Write { at, .. } | Step::Remove { at } => [Some(at), None],
            Step::Rename { from, to } => [Some(from), Some(to)],
        }
        .into_iter()
        .flatten()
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

    pub fn directories_mut(&mut self) -> Vec<&mut Ino> {
        let checked = self.checks.iter_mut().map(|(Check::Version { at, .. } | Check::Token { at, .. })| at);
        let changed = self.steps.iter_mut().flat_map(|step| match step {
            Step::Write { at, .. } | Step::Remove { at } => vec![at],
            Step::Rename { from, to } => vec![from, to],
        });
        checked.chain(changed).map(|at| &mut at.parent).collect()
    }
}
