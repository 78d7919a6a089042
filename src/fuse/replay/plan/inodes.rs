//! Plans how programs that use inotify learn of a write, a close or a change of attributes on another mount.
//!
//! A child process of the mount *replays* each such event: it makes a system call that raises the same inotify event,
//! and that changes nothing. For example, for a close of `d/a`, it opens `d/a` for writing and closes it.
//!
//! The tree may have changed since the event, so the mount chooses which inode the child finds at the name. It usually
//! *shows* the *present* inode, which has the name now. If there is none, or if it must not be opened, the mount shows
//! a *placeholder*, an inode that is not in the tree. A [*step*](super) is one call together with that choice.

use super::planner::Planner;
use super::steps::{EventName, ReplayStep, look_again};
use crate::callers::replay::Shown;
use crate::replay::calls::Syscall;
use keelfs_fs::{Attributes, Event, EventKind, FileKind, Ino, Query};
use keelfs_proxy::Failure;

impl Planner<'_> {
    /// Whether the event must wait until its file is no longer open on this mount. That is so for the close of an
    /// executable file, which is replayed on a placeholder. The open file would then appear as deleted in `/proc`.
    pub async fn must_defer(&self, event: &Event) -> bool {
        let closes_open_file = event.kind == EventKind::Close && self.mounted.files.handles().is_open(event.ino);
        if !closes_open_file {
            return false;
        }
        let found = self.find(Query::Attributes { ino: event.ino }).await;
        matches!(found, Ok(Some(file)) if is_executable(&file))
    }

    /// The steps for an event that changes no name, such as a write. The watchers of the directory get the event with
    /// the `name` that the inode had at the change. The watchers of the inode get the event wherever the inode is now.
    pub(super) async fn change_inode(&self, event: &Event, name: EventName) -> Result<Vec<ReplayStep>, Failure> {
        let shown = match name.present {
            // A close is replayed by opening the file for writing and closing it. Nobody could execute the file
            // meanwhile, so a placeholder stands in for an executable file.
            Some(present) if event.kind == EventKind::Close && is_executable(&present) => {
                if self.placeholder_would_harm(event, &name, present.ino) {
                    return Ok(Vec::new());
                }
                self.mounted.replay.new_placeholder(event.file)
            }
            Some(present) => present.ino,
            None => self.mounted.replay.new_placeholder(event.file),
        };

        let mut steps = Vec::new();
        if let Some(call) = call_for_inode(event, name.at.path(), name.present) {
            steps.push(name.step(call, Shown::Inode(shown)));
        }
        // If that step shows another inode, the watchers of the changed inode need a call of their own.
        let shows_changed_inode = shown == event.ino;
        if !shows_changed_inode && let Some(call) = self.call_at_present_path(event).await? {
            steps.push(call.into());
        }
        Ok(steps)
    }

    /// Whether a placeholder would do harm. It makes the kernel drop the inode `present` at that name from its cache. A
    /// file that is open there then appears as deleted in `/proc`, and a file system mounted there is unmounted.
    fn placeholder_would_harm(&self, event: &Event, name: &EventName, present: Ino) -> bool {
        // `must_defer` has already checked the event's own file.
        let is_other_and_open = present != event.ino && self.mounted.files.handles().is_open(present);
        is_other_and_open || self.is_mounted_on(name)
    }

    /// The call, if any, that tells the watchers of the event's inode, wherever that inode is now.
    async fn call_at_present_path(&self, event: &Event) -> Result<Option<Syscall>, Failure> {
        // A close is not replayed at that path, because the call would open the real file for writing.
        if event.kind == EventKind::Close {
            return Ok(None);
        }
        // The kernel never forgets a watched inode, so nobody watches one that it does not know.
        if !self.is_known(event.ino) {
            return Ok(None);
        }
        let path = self.path_of(event.ino).await?;
        Ok(path.and_then(|path| call_for_inode(event, path, None)))
    }
}

/// The call that raises an event which changes no name. `found` is the present inode at the path, if the planner has
/// looked it up. `None`: the event is a close, but the path no longer leads to a regular file.
fn call_for_inode(event: &Event, path: Vec<u8>, found: Option<Attributes>) -> Option<Syscall> {
    match event.kind {
        EventKind::Close if found.is_some_and(|found| found.kind != FileKind::File) => None,
        EventKind::Close => Some(Syscall::Close(path)),
        EventKind::Attributes => Some(Syscall::Touch(path)),
        // A write, or a `Rescan`, which says that anything may have changed. `event.file` is the kind of the inode.
        _ => Some(look_again(path, found.map_or(event.file, |found| found.kind))),
    }
}

fn is_executable(file: &Attributes) -> bool {
    file.mode & 0o111 != 0
}
