//! The parts of a plan: a step, and the name on which it acts.
//!
//! An *event* reports a change that another mount has made. To make the kernel raise the inotify event for it, a child
//! of the mount, the *replay process*, repeats the change as system calls, which the mount answers without changing
//! anything. A [*plan*](super) is the list of those calls.
//!
//! The change has already happened, so a call succeeds only if the mount *shows* the process some names as they were
//! before. For example, during `unlink("a")`, the mount answers a lookup of the removed name `a` with an inode.

use crate::callers::replay::{Shown, ShownName};
use crate::replay::calls::{At, Syscall};
use keelfs_fs::{Attributes, FileKind, Location};

/// A system call, and the names that the replay process is shown instead of the present ones during that call.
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
    /// Set if the name's directory has no path any more, as after its removal, so that a call cannot reach it. This is
    /// a made-up name in the mount's root, which the replay process is shown as that directory.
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

/// The call that tells the inotify watchers of an inode that it may have changed: by `IN_MODIFY` for a regular file,
/// and otherwise by `IN_ATTRIB`.
pub(super) fn look_again(path: Vec<u8>, kind: FileKind) -> Syscall {
    if kind == FileKind::File { Syscall::Modify(path) } else { Syscall::Touch(path) }
}
