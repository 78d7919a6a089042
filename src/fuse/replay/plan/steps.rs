//! The parts of a plan: a step, and the name on which it acts.

use crate::callers::replay::ShownName;
use crate::replay::calls::{At, Syscall};
use keelfs_fs::{Attributes, FileKind, Ino, Location};

/// A call, and the names that are shown instead of the present ones while it is executed.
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
    /// The path of the directory and the name, as the system call gets them.
    pub(super) at: At,
    /// The inode of the directory and the name, as they arrive in the kernel's requests.
    pub(super) location: Location,
    /// The inode that has the name now.
    pub(super) present: Option<Attributes>,
    /// If the name's directory has no path any more, a call cannot reach it. The process is then shown this made-up
    /// name in the root, which leads to that directory.
    pub(super) detour: Option<ShownName>,
}

impl EventName {
    /// A call during which this name leads to `shown`, or to nothing.
    pub(super) fn step(&self, call: Syscall, shown: Option<Ino>) -> ReplayStep {
        ReplayStep { call, names: self.shown_as(shown).collect() }
    }

    /// What the replay process must be shown to find `ino` at this name.
    pub(super) fn shown_as(&self, ino: Option<Ino>) -> impl Iterator<Item = ShownName> {
        self.detour.iter().cloned().chain([ShownName { at: self.location.clone(), ino }])
    }
}

/// The call that tells the watchers of an inode that it may have changed.
pub(super) fn look_again(path: Vec<u8>, kind: FileKind) -> Syscall {
    if kind == FileKind::File { Syscall::Modify(path) } else { Syscall::Touch(path) }
}
