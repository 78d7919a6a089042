//! Plans the system calls with which the [replay process](super) repeats a change of another mount, so that the kernel
//! raises the inotify event of that change.
//!
//! The change has already happened. So that the calls succeed, the mount *shows* the process some names as they were
//! before. For example, another mount has renamed `d/a` to `d/b`. The plan is one call, `rename("d/a", "d/b")`. During
//! that call, the process is shown the inode at `a`, and nothing at `b`. If `d` itself has moved since, the call uses
//! the present path of `d`, because a watch belongs to an inode and not to a path.
//!
//! The calls change nothing in the cluster, but they do change the kernel's cache, and must not harm programs:
//!
//! * The kernel unlinks or moves the inode that it is shown. So it is shown an inode of the tree only if its cache then
//!   agrees with the present tree: an unlinked inode has no name left, and a moved inode is still at the target of the
//!   rename. Otherwise the kernel is shown a *placeholder*, an inode that is not in the tree.
//! * If a name is shown differently than it is now, the kernel drops the present inode at that name from its cache. A
//!   file system that is mounted there is then unmounted, and a file that is open there appears as deleted in `/proc`.
//!   So a change of a mount point's name is not repeated. Nor is the change of an open file's name, if the event is
//!   *late*: so old that programs have had time to open the file that has the name now.
//!
//! If a change is not repeated, the watchers are only told to *look again*: a call that sets the times raises
//! `IN_ATTRIB` or `IN_MODIFY`, and needs no name to be shown differently.
//!
//! An inode is *known* if the kernel has it in its cache.

use super::calls::{At, PROBE, Syscall};
use crate::callers::replay::ShownName;
use crate::mount::table;
use crate::mounted::Mounted;
use bytes::Bytes;
use keelfs_fs::{
    Answer, Attributes, DirectoryEntry, Event, EventKind, FileKind, Ino, Location, Name, Query, Refusal, Site,
    path_below,
};
use keelfs_proxy::{Failure, ask};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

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

/// Plans the calls for events, by the present state of the tree.
pub struct Planner<'a> {
    pub mounted: &'a Mounted,
    /// The mount points that any namespace has recently had within this mount.
    pub mount_points: &'a [PathBuf],
    /// The path of the mounted directory in the tree, with a slash before each name. It is empty for the tree's root.
    pub top: &'a [u8],
    /// The deadline of all queries to the cluster.
    pub deadline: Instant,
}

/// A name that an event mentions, resolved in the present tree.
struct EventName {
    /// The path of the directory and the name, as the system call gets them.
    at: At,
    /// The inode of the directory and the name, as they arrive in the kernel's requests.
    location: Location,
    /// The inode that has the name now.
    present: Option<Attributes>,
    /// If the name's directory has no path any more, a call cannot reach it. The process is then shown this made-up
    /// name in the root, which leads to that directory.
    detour: Option<ShownName>,
}

impl Planner<'_> {
    /// The steps that raise an event. `is_late`: programs have had time to open the event's names since the change.
    /// `is_last_try`: earlier plans for the event have failed, so the kernel is shown only placeholders to unlink or
    /// move.
    pub async fn plan(&self, event: &Event, is_late: bool, is_last_try: bool) -> Result<Vec<ReplayStep>, Failure> {
        // The kernel never forgets a watched inode. If it knows none of the event's inodes, nobody watches them.
        let mut inodes = event.sites().map(|site| self.directory(site)).chain([event.ino]).chain(event.deleted);
        let may_be_watched = inodes.any(|ino| self.is_known(ino));
        if !may_be_watched {
            return Ok(Vec::new());
        }
        // The root has no name that a call could change, so only tell its watchers to look again.
        let is_about_root = event.site.path.is_empty();
        if is_about_root {
            return Ok(vec![Syscall::Touch(b".".into()).into()]);
        }

        let target = self.resolve(&event.site).await?;
        let source = match &event.kind {
            EventKind::Create | EventKind::Remove => None,
            EventKind::Rename { from } => Some(self.resolve(from).await?),
            _ => return self.change_inode(event, target).await,
        };

        let names: Vec<&EventName> = source.iter().chain([&target]).collect();
        let in_use: Vec<&EventName> = names.iter().copied().filter(|name| self.is_in_use(name)).collect();
        if in_use.iter().any(|name| self.would_harm(name, is_late)) {
            return Ok(touch_instead(&names, &in_use));
        }

        let mut steps = self.change_names(event, source.as_ref(), &target, is_last_try);
        // These steps make the kernel drop the present inodes at the names. If one is the working directory of a
        // program, `getcwd` fails for that program until the name is looked up again. So add that lookup.
        for name in in_use {
            if name.present.is_some_and(|present| present.kind == FileKind::Directory) {
                steps.push(Syscall::Look(name.at.path()).into());
            }
        }
        Ok(steps)
    }

    /// Whether programs would notice if the kernel dropped the present inode at this name.
    fn would_harm(&self, name: &EventName, is_late: bool) -> bool {
        let is_open_file = |present: Attributes| {
            present.kind != FileKind::Directory && self.mounted.files.handles().is_open(present.ino)
        };
        (is_late && name.present.is_some_and(is_open_file)) || self.is_mounted_on(name)
    }

    /// Whether the event must wait until its file is no longer open on this mount. That is so for the close of an
    /// executable file: such a close is replayed on a placeholder, which would make the open file appear as deleted.
    pub async fn must_wait(&self, event: &Event) -> bool {
        if event.kind != EventKind::Close || !self.mounted.files.handles().is_open(event.ino) {
            return false;
        }
        let found = self.find(Query::Attributes { ino: event.ino }).await;
        matches!(found, Ok(Some(file)) if is_executable(&file))
    }

    /// One page of a directory's listing: the entries that follow the cookie `after`. A deleted directory has none.
    pub async fn entries(&self, ino: Ino, after: u64) -> Result<Vec<DirectoryEntry>, Failure> {
        let query = Query::ReadDirectory { ino, after, limit: u32::MAX };
        Ok(match none_if_missing(self.mounted.proxy.query(query, self.deadline).await)? {
            Some(Answer::Directory { entries, .. }) => entries,
            _ => Vec::new(),
        })
    }

    /// The step that tells the watchers of an inode to look again. `None`: the inode is gone, or is neither at nor
    /// below the path `subtree`, which begins at the root of the mount.
    pub async fn rescan(&self, ino: Ino, subtree: &[u8]) -> Result<Option<ReplayStep>, Failure> {
        let Some(path) = self.path_of(ino).await? else { return Ok(None) };
        let without_dot = &path[1..];
        if path_below(without_dot, subtree).is_none() {
            return Ok(None);
        }
        let found = self.find(Query::Attributes { ino }).await?;
        Ok(found.map(|found| look_again(path, found.kind).into()))
    }

    /// The steps for a creation or removal of `target`, or for a rename from `source` to `target`.
    fn change_names(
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
            let still_at_target = target.present.map(|present| present.ino).filter(|ino| *ino == event.ino);
            let moved = real_or_placeholder(still_at_target);
            let mut step = target.step(Syscall::Rename { from: source.at.clone(), to: target.at.clone() }, replaced);
            step.names.extend(source.shown_as(Some(moved)));
            return vec![step];
        }

        let mut steps = Vec::new();
        // A rename from outside the mounted directory arrives as a creation. If it has replaced a file, the watchers of
        // that file need a removal first.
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

    /// The steps for an event that changes no name, such as a write. The watchers of the directory get the event with
    /// the `name` that the inode had at the change. The watchers of the inode get the event wherever the inode is now.
    async fn change_inode(&self, event: &Event, name: EventName) -> Result<Vec<ReplayStep>, Failure> {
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
        // path. A close gets none, because that call would open the real file for writing.
        let needs_second_call = shown != event.ino && event.kind != EventKind::Close && self.is_known(event.ino);
        if needs_second_call
            && let Some(path) = self.path_of(event.ino).await?
            && let Some(call) = call_for_inode(event, path, None)
        {
            steps.push(call.into());
        }
        Ok(steps)
    }

    /// Find out how a name of an event can be reached now, and what is there.
    async fn resolve(&self, site: &Site) -> Result<EventName, Failure> {
        let parent = self.directory(site);
        let name = site.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        if let Some(directory) = self.path_of(parent).await? {
            let location = location(parent, name)?;
            let present = self.find(Query::Lookup { parent, name: location.name.clone() }).await?;
            return Ok(EventName { at: At { directory, name: name.into() }, location, present, detour: None });
        }

        // The directory has no path in the mount any more, so show it under a made-up name in the root. The inode
        // number makes that name unique.
        let made_up = format!("{PROBE}-{}", parent.0);
        let is_directory = true;
        let shown_parent = if self.is_known(parent) { parent } else { self.mounted.replay.placeholder(is_directory) };
        let detour = ShownName { at: location(self.mounted.root.ino(), made_up.as_bytes())?, ino: Some(shown_parent) };
        Ok(EventName {
            at: At { directory: made_up.into(), name: name.into() },
            location: location(shown_parent, name)?,
            present: None,
            detour: Some(detour),
        })
    }

    /// The directory that contains a name of an event, by the inode number that this mount uses.
    ///
    /// That is usually `site.directory`. But a mount with a scoped certificate knows its root by another number than
    /// events do. So a name in the root is recognized by its path: `/a` has no second slash, whereas `/d/a` has one.
    fn directory(&self, site: &Site) -> Ino {
        let is_in_subdirectory = site.path.iter().skip(1).any(|byte| *byte == b'/');
        if is_in_subdirectory { site.directory } else { self.mounted.root.ino() }
    }

    /// The present path of an inode in the mount, such as `./d/a`. `None`: it has no such path.
    async fn path_of(&self, ino: Ino) -> Result<Option<Vec<u8>>, Failure> {
        if ino == self.mounted.root.ino() {
            return Ok(Some(b".".into()));
        }
        let answer = self.mounted.proxy.peek(ask::path(ino).query, self.deadline).await;
        let Some(path): Option<Bytes> = none_if_missing(answer.and_then(ask::typed))? else { return Ok(None) };
        Ok(path_below(&path, self.top).map(|in_mount| [b".", in_mount].concat()))
    }

    /// The attributes that a query returns. `None`: the name or the inode does not exist.
    async fn find(&self, query: Query) -> Result<Option<Attributes>, Failure> {
        none_if_missing(self.mounted.proxy.query(query, self.deadline).await.and_then(ask::typed))
    }

    fn is_known(&self, ino: Ino) -> bool {
        ino == self.mounted.root.ino() || self.mounted.files.handles().is_known(ino)
    }

    /// Whether programs may be using the present inode at this name.
    fn is_in_use(&self, name: &EventName) -> bool {
        name.present.is_some_and(|present| self.is_known(present.ino))
    }

    /// Whether a file system may be mounted at or below this name, also through a bind mount of this mount. To be safe,
    /// the answer is yes if the name occurs anywhere in the path of a mount point.
    fn is_mounted_on(&self, name: &EventName) -> bool {
        // `self.mount_points` may be old, so read those of the mount's own namespace again.
        let here = table::mount_points_in(self.mounted.device, Path::new("/proc/self"));
        // If the table does not show which file system has a mount point, it gives only the point's last name, as a
        // relative path. Such a point may belong to any file system, and does not count here.
        let points = here.iter().chain(self.mount_points).filter(|point| point.is_absolute());
        let mut components = points.flat_map(|point| point.iter());
        components.any(|component| component.as_bytes() == name.at.name)
    }
}

impl EventName {
    /// A call during which this name leads to `shown`, or to nothing.
    fn step(&self, call: Syscall, shown: Option<Ino>) -> ReplayStep {
        ReplayStep { call, names: self.shown_as(shown).collect() }
    }

    /// What the replay process must be shown to find `ino` at this name.
    fn shown_as(&self, ino: Option<Ino>) -> impl Iterator<Item = ShownName> {
        self.detour.iter().cloned().chain([ShownName { at: self.location.clone(), ino }])
    }
}

/// The steps that replace a change of `names` if replaying it would harm programs. They only tell watchers to look
/// again: the watchers of the directories of the names, and of the present inodes at the names that are `in_use`.
fn touch_instead(names: &[&EventName], in_use: &[&EventName]) -> Vec<ReplayStep> {
    let reachable = names.iter().filter(|name| name.detour.is_none());
    let directories = reachable.map(|name| Syscall::Touch(name.at.directory.clone()));
    let files = in_use.iter().filter_map(|name| Some(look_again(name.at.path(), name.present?.kind)));
    directories.chain(files).map(ReplayStep::from).collect()
}

/// The call that raises an event which changes no name. `found` is the present inode at the path, if the planner has
/// looked it up. `None`: the event is a close, but the path no longer leads to a regular file.
fn call_for_inode(event: &Event, path: Vec<u8>, found: Option<Attributes>) -> Option<Syscall> {
    match event.kind {
        EventKind::Close if found.is_some_and(|found| found.kind != FileKind::File) => None,
        EventKind::Close => Some(Syscall::Close(path)),
        EventKind::Attributes => Some(Syscall::Touch(path)),
        _ => Some(look_again(path, found.map_or(event.file, |found| found.kind))),
    }
}

fn location(parent: Ino, name: &[u8]) -> Result<Location, Refusal> {
    let name = Name::new(name).or(Err(Refusal::Invalid))?;
    Ok(Location { parent, name })
}

fn is_executable(file: &Attributes) -> bool {
    file.mode & 0o111 != 0
}

/// The call that tells the watchers of an inode that it may have changed.
fn look_again(path: Vec<u8>, kind: FileKind) -> Syscall {
    if kind == FileKind::File { Syscall::Modify(path) } else { Syscall::Touch(path) }
}

/// Turn the refusal for a missing name or inode into `None`.
fn none_if_missing<T>(answer: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match answer {
        Err(Failure::Refused(Refusal::NoSuchName | Refusal::NoSuchInode)) => Ok(None),
        answer => answer.map(Some),
    }
}
