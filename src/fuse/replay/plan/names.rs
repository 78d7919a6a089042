//! Plans the replay of a creation, a removal or a rename.

use super::planner::Planner;
use super::steps::{EventName, ReplayStep};
use crate::callers::replay::Shown;
use crate::replay::calls::Syscall;
use keelfs_fs::{Event, EventKind, FileKind, Ino};

/// Which inodes the calls of a plan unlink or move.
#[derive(Clone, Copy)]
pub enum NameChanges {
    /// The real inodes, where they may have watchers, and where the kernel's cache stays right.
    OnRealInodes,
    /// Only placeholders. This is the last resort, after other plans for the event have failed.
    OnPlaceholders,
}

impl Planner<'_> {
    pub(super) fn rename(
        &self,
        event: &Event,
        source: &EventName,
        target: &EventName,
        name_changes: NameChanges,
    ) -> ReplayStep {
        // `event.deleted` is the inode that was at the target, if it has lost its last name.
        let replaced = self.if_worth_showing(event.deleted, name_changes);
        // The kernel will cache the moved inode at the target. That is right only if the inode is still there now.
        let still_at_target = target.present.map(|present| present.ino).filter(|ino| *ino == event.ino);
        let moved = self.real_or_placeholder(still_at_target, event.file, name_changes);

        let call = Syscall::Rename { from: source.at.clone(), to: target.at.clone() };
        let mut step = target.step(call, replaced.map_or(Shown::Missing, Shown::Inode));
        step.names.extend(source.shown_as(Shown::Inode(moved)));
        step
    }

    /// A rename from outside the mounted directory arrives as a creation. If it has replaced a file, the file's
    /// watchers must see the removal too.
    pub(super) fn create_or_remove(
        &self,
        event: &Event,
        name: &EventName,
        name_changes: NameChanges,
    ) -> Vec<ReplayStep> {
        let is_directory = event.file == FileKind::Directory;
        let remove = || {
            let removed = self.real_or_placeholder(event.deleted, event.file, name_changes);
            name.step(Syscall::Remove { at: name.at.clone(), is_directory }, Shown::Inode(removed))
        };
        let create = || name.step(Syscall::Create { at: name.at.clone(), is_directory }, Shown::Missing);

        if event.kind == EventKind::Remove {
            return vec![remove()];
        }
        match self.if_worth_showing(event.deleted, name_changes) {
            Some(_replaced) => vec![remove(), create()],
            None => vec![create()],
        }
    }

    fn real_or_placeholder(&self, real: Option<Ino>, kind: FileKind, name_changes: NameChanges) -> Ino {
        self.if_worth_showing(real, name_changes).unwrap_or_else(|| self.mounted.replay.new_placeholder(kind))
    }

    /// A real inode is shown for the sake of its watchers. An inode that the kernel does not know has none.
    fn if_worth_showing(&self, real: Option<Ino>, name_changes: NameChanges) -> Option<Ino> {
        match name_changes {
            NameChanges::OnRealInodes => real.filter(|ino| self.is_known(*ino)),
            NameChanges::OnPlaceholders => None,
        }
    }
}
