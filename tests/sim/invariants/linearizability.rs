//! The clients' operations on each file and each name are linearizable.
//!
//! Source: Herlihy and Wing, "Linearizability: A Correctness Condition for Concurrent Objects" (1990).

use super::Check;
use crate::history::{History, NameInput, NameOutput};
use crate::linearizability::register::{self, State};
use crate::linearizability::{Spec, Verdict, check};

const CONFIGURATIONS_MAX: usize = 10_000_000;

pub fn holds(history: &History) -> Check {
    let (registers, names) = history.with(|records| (records.registers.by_object(), records.names.by_object()));
    let initial = State { value: 0, version: None, at_least: 0 };
    registers.iter().try_for_each(|(number, calls)| {
        result(&format!("register {number}"), register::check(initial.clone(), calls, CONFIGURATIONS_MAX))
    })?;
    names
        .iter()
        .try_for_each(|(number, calls)| result(&format!("name {number}"), check(&Slot, calls, CONFIGURATIONS_MAX)))
}

fn result(what: &str, verdict: Verdict) -> Check {
    match verdict {
        Verdict::Linearizable => Ok(()),
        Verdict::Violated(why) => Err(format!("linearizability of {what}: {why}")),
        Verdict::Undecided(after) => Err(format!("linearizability of {what}: undecided after {after} configurations")),
    }
}

/// A name.
struct Slot;

/// What a name refers to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Meaning {
    Absent,
    Inode(u64),
    /// The name was created, but its client never learned the inode.
    SomeInode,
}

impl Meaning {
    fn may_be(&self, ino: u64) -> bool {
        matches!(self, Meaning::SomeInode) || *self == Meaning::Inode(ino)
    }
}

impl Spec for Slot {
    type State = Meaning;
    type Input = NameInput;
    type Output = NameOutput;

    fn initial(&self) -> Meaning {
        Meaning::Absent
    }

    fn step(&self, state: &Meaning, input: &NameInput, output: Option<&NameOutput>) -> Option<Meaning> {
        let absent = *state == Meaning::Absent;
        let (fits, next) = match (input, output) {
            (NameInput::Look, None) => (true, state.clone()),
            (NameInput::Make, None) => (true, if absent { Meaning::SomeInode } else { state.clone() }),
            (NameInput::Unlink(ino), None) if *state == Meaning::Inode(*ino) => (true, Meaning::Absent),
            // With an unknown inode, later operations show whether the unlink succeeded.
            (NameInput::Unlink(_), None) => (true, state.clone()),
            (NameInput::Look | NameInput::Unlink(_), Some(NameOutput::Absent)) => (absent, Meaning::Absent),
            (NameInput::Look, Some(NameOutput::Inode(ino))) => (state.may_be(*ino), Meaning::Inode(*ino)),
            (NameInput::Make, Some(NameOutput::Inode(ino))) => (absent, Meaning::Inode(*ino)),
            (NameInput::Make, Some(NameOutput::Taken)) => (!absent, state.clone()),
            (NameInput::Unlink(ino), Some(NameOutput::Removed)) => (state.may_be(*ino), Meaning::Absent),
            (NameInput::Unlink(ino), Some(NameOutput::Raced)) => {
                (!absent && *state != Meaning::Inode(*ino), state.clone())
            }
            _ => (false, state.clone()),
        };
        fits.then_some(next)
    }
}
