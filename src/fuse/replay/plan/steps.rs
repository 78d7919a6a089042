//! The parts of a plan: a step, and the name on which it acts.

use crate::callers::replay::{Shown, ShownName};
use crate::replay::calls::{At, Syscall};
use keelfs_fs::{Attributes, FileKind, Location};

pub struct ReplayStep {
    pub call: Syscall,
    pub names: Vec<ShownName>,
}

impl From<Syscall> for ReplayStep {
    fn from(call: Syscall) -> ReplayStep {
        ReplayStep { call, names: Vec::new() }
    }
}

/// A name that an event mentions, resolved in the present tree.
pub(super) struct EventName {
    /// As the system call gets the name.
    pub(super) at: At,
    /// As the name arrives in the kernel's requests.
    pub(super) location: Location,
    pub(super) present: Option<Attributes>,
    /// If the name's directory has no path any more: a made-up name in the mount's root, which the replay process is
    /// shown as that directory.
    pub(super) detour: Option<ShownName>,
}

impl EventName {
    /// A call during which the replay process finds `shown` at this name.
    pub(super) fn step(&self, call: Syscall, shown: Shown) -> ReplayStep {
        ReplayStep { call, names: self.shown_as(shown).collect() }
    }

    /// All names that the replay process must be shown to find `shown` at this name.
    pub(super) fn shown_as(&self, shown: Shown) -> impl Iterator<Item = ShownName> {
        self.detour.iter().cloned().chain([ShownName { at: self.location.clone(), shown }])
    }
}

pub(super) fn look_again(path: Vec<u8>, kind: FileKind) -> Syscall {
    if kind == FileKind::File { Syscall::Modify(path) } else { Syscall::Touch(path) }
}
