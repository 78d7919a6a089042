//! The steps for an event that changes names: a creation, a removal or a rename by another mount.
//!
//! To make inotify report the change, a helper process [repeats](super) it as a system call. The change has already
//! happened, so during the call the mount *shows* that process the names as they were before. For a rename from `a` to
//! `b`, it shows the moved inode at `a`, and at `b` the replaced inode or nothing. `name.step(call, shown)` is a call
//! during which `name` leads to the inode `shown`, or to nothing if that is `None`.
//!
//! The kernel then unlinks or moves the shown inode in its cache, and notifies the watchers of that inode. Where the
//! real inode is not needed, or would make the cache wrong, the mount shows a *placeholder*, which is not in the tree.

use super::planner::Planner;
use super::steps::{EventName, ReplayStep};
use crate::replay::calls::Syscall;
use keelfs_fs::{Event, EventKind, FileKind, Ino};

impl Planner<'_> {
    /// The steps for a creation or removal of `target`, or for a rename from `source` to `target`. `is_last_try`:
    /// earlier plans for the event have failed, so no real inode is shown.
    pub(super) fn change_names(
        &self,
        event: &Event,
        source: Option<&EventName>,
        target: &EventName,
        is_last_try: bool,
    ) -> Vec<ReplayStep> {
        let is_directory = event.file == FileKind::Directory;
        // A real inode is shown for the sake of its watchers. An inode that the kernel does not know has none.
        let if_usable = |ino: Option<Ino>| ino.filter(|ino| !is_last_try && self.is_known(*ino));
        let real_or_placeholder = |ino| if_usable(ino).unwrap_or_else(|| self.mounted.replay.placeholder(is_directory));
        // `event.deleted` is the inode that was at the target, if it has lost its last name through this change.
        let replaced = if_usable(event.deleted);

        if let Some(source) = source {
            // The kernel will cache the moved inode at the target. That is right only if the inode is still there now.
            let still_at_target = target.present.map(|present| present.ino).filter(|ino| *ino == event.ino);
            let moved = real_or_placeholder(still_at_target);
            let mut step = target.step(Syscall::Rename { from: source.at.clone(), to: target.at.clone() }, replaced);
            step.names.extend(source.shown_as(Some(moved)));
            return vec![step];
        }

        let mut steps = Vec::new();
        // A removal takes one step, and so does a creation. But a rename from outside the mounted directory arrives as
        // a creation too. If it has replaced a file, it takes both steps, so that the file's watchers see the removal.
        let is_removal = event.kind == EventKind::Remove;
        if is_removal || replaced.is_some() {
            let remove = Syscall::Remove { at: target.at.clone(), is_directory };
            steps.push(target.step(remove, Some(real_or_placeholder(event.deleted))));
        }
        if !is_removal {
            steps.push(target.step(Syscall::Create { at: target.at.clone(), is_directory }, None));
        }
        steps
    }
}
