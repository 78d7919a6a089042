//! The steps for an event that changes no name: a write, a close, or a change of attributes.
//!
//! An *event* reports a change that another mount has made. So that inotify's *watchers* learn of it, a child of the
//! mount *replays* the event: it makes a system call that raises the same inotify event, and that changes nothing. A
//! [*step*](super) is such a call, with the inode that the child is *shown* at the name during the call.
//!
//! That is usually the *present* inode, which has the name now. But it can be a *placeholder*, an inode that is not in
//! the tree. The kernel then drops the present inode at that name from its cache: a file that is open there appears as
//! deleted in `/proc`, and a file system that is mounted there is unmounted.

use super::planner::Planner;
use super::steps::{EventName, ReplayStep, look_again};
use crate::replay::calls::Syscall;
use keelfs_fs::{Attributes, Event, EventKind, FileKind, Query};
use keelfs_proxy::Failure;

impl Planner<'_> {
    /// Whether the event must wait until its file is no longer open on this mount. That is so for the close of an
    /// executable file: such a close is replayed on a placeholder, which would make the open file appear as deleted.
    pub async fn must_wait(&self, event: &Event) -> bool {
        if event.kind != EventKind::Close || !self.mounted.files.handles().is_open(event.ino) {
            return false;
        }
        let found = self.find(Query::Attributes { ino: event.ino }).await;
        matches!(found, Ok(Some(file)) if is_executable(&file))
    }

    /// The steps for an event that changes no name, such as a write. The watchers of the directory get the event with
    /// the `name` that the inode had at the change. The watchers of the inode get the event wherever the inode is now.
    pub(super) async fn change_inode(&self, event: &Event, name: EventName) -> Result<Vec<ReplayStep>, Failure> {
        // A close is replayed by opening the file for writing and closing it. Nobody could execute the file meanwhile,
        // so an executable file is not opened itself: a placeholder is shown at its name.
        let executable = name.present.filter(|present| event.kind == EventKind::Close && is_executable(present));
        if let Some(executable) = executable {
            // The placeholder makes the kernel drop the present inode at the name. Leave the event out if that would
            // harm a mounted file system or an open file. `must_wait` has already checked the event's own file.
            let is_other_and_open = executable.ino != event.ino && self.mounted.files.handles().is_open(executable.ino);
            if is_other_and_open || self.is_mounted_on(&name) {
                return Ok(Vec::new());
            }
        }

        // The call uses the present inode at the name. A placeholder stands in if that is missing or executable.
        let shown = match name.present {
            Some(present) if executable.is_none() => present.ino,
            _ => self.mounted.replay.placeholder(event.file == FileKind::Directory),
        };

        let mut steps = Vec::new();
        if let Some(call) = call_for_inode(event, name.at.path(), name.present) {
            steps.push(name.step(call, Some(shown)));
        }

        // If the call has not reached the event's inode, the watchers of that inode need a second call, at its present
        // path. A close gets none, because that call would open the real file for writing. Nor does an inode that the
        // kernel does not know: the kernel never forgets a watched inode, so nobody watches this one.
        let needs_second_call = shown != event.ino && event.kind != EventKind::Close && self.is_known(event.ino);
        if needs_second_call
            && let Some(path) = self.path_of(event.ino).await?
            && let Some(call) = call_for_inode(event, path, None)
        {
            steps.push(call.into());
        }
        Ok(steps)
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
