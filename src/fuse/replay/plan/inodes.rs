//! Plans the replay of a write, a close or a change of attributes. The process is usually shown the present inode at
//! the name. If there is none, or if it must not be opened, it is shown a placeholder.

use super::planner::Planner;
use super::steps::{EventName, ReplayStep, look_again};
use crate::callers::replay::Shown;
use crate::replay::calls::Syscall;
use keelfs_fs::{Attributes, Event, EventKind, FileKind, Ino, Query};
use keelfs_proxy::Failure;

impl Planner<'_> {
    /// The close of an executable file is replayed on a placeholder, and the open file would then appear as deleted in
    /// `/proc`. So that event waits until the file is no longer open on this mount.
    pub async fn must_defer(&self, event: &Event) -> bool {
        let closes_open_file = event.kind == EventKind::Close && self.mounted.files.handles().is_open(event.ino);
        if !closes_open_file {
            return false;
        }
        let found = self.find(Query::Attributes { ino: event.ino }).await;
        matches!(found, Ok(Some(file)) if is_executable(&file))
    }

    /// The watchers of the directory get the event with the `name` that the inode had at the change. The watchers of
    /// the inode get it wherever the inode is now.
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

    fn placeholder_would_harm(&self, event: &Event, name: &EventName, present: Ino) -> bool {
        // `must_defer` has already checked the event's own file.
        let is_other_and_open = present != event.ino && self.mounted.files.handles().is_open(present);
        is_other_and_open || self.is_mounted_on(name)
    }

    async fn call_at_present_path(&self, event: &Event) -> Result<Option<Syscall>, Failure> {
        // The call for a close would open the real file for writing.
        if event.kind == EventKind::Close {
            return Ok(None);
        }
        if !self.is_known(event.ino) {
            return Ok(None);
        }
        let path = self.path_of(event.ino).await?;
        Ok(path.and_then(|path| call_for_inode(event, path, None)))
    }
}

/// `found` is the present inode at the path, if the planner has looked it up. `None`: the event is a close, but the
/// path no longer leads to a regular file.
fn call_for_inode(event: &Event, path: Vec<u8>, found: Option<Attributes>) -> Option<Syscall> {
    match event.kind {
        EventKind::Close if found.is_some_and(|found| found.kind != FileKind::File) => None,
        EventKind::Close => Some(Syscall::Close(path)),
        EventKind::Attributes => Some(Syscall::Touch(path)),
        // A write, or a `Rescan`.
        _ => Some(look_again(path, found.map_or(event.file, |found| found.kind))),
    }
}

fn is_executable(file: &Attributes) -> bool {
    file.mode & 0o111 != 0
}
