//! Which calls raise an event, and what the replay process is shown meanwhile.
//!
//! A watch belongs to an inode, so a directory is reached by its present path. Only the names in it are of the past.
//! The kernel really unlinks or moves what it is shown. So it gets an inode of the tree only if the result is true now:
//! the inode has no name left, or it is at the target of the rename. Otherwise it gets a placeholder.
//!
//! A name that is shown as free loses the inode that the kernel has there: what is mounted on it is unmounted, and an
//! open file appears as deleted in `/proc`. So mount points get `IN_ATTRIB` instead, and open files if it is late.

use super::calls::{At, PROBE, Syscall};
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

/// A call, and the names that are not those of the present while it is executed.
pub struct ReplayStep {
    pub call: Syscall,
    pub names: Vec<(Location, Option<Ino>)>,
}

impl From<Syscall> for ReplayStep {
    fn from(call: Syscall) -> ReplayStep {
        ReplayStep { call, names: Vec::new() }
    }
}

pub struct Planner<'a> {
    pub mounted: &'a Mounted,
    /// Those that other namespaces have recently had in the mount.
    pub mount_points: &'a [PathBuf],
    /// The mounted directory, in the form of [`Site::path`].
    pub top: &'a [u8],
    pub deadline: Instant,
}

/// A name of an event, as it is now.
struct EventName {
    at: At,
    location: Location,
    present: Option<Attributes>,
    /// If the directory is gone, a made-up name in the root leads to it.
    detour: Option<(Location, Option<Ino>)>,
}

impl Planner<'_> {
    /// `is_late`: programs have had time to use the new names. `is_last_try`: the kernel could not move the inode.
    pub async fn plan(&self, event: &Event, is_late: bool, is_last_try: bool) -> Result<Vec<ReplayStep>, Failure> {
        let mut inodes = event.sites().map(|site| self.directory(site)).chain([event.ino]).chain(event.deleted);
        if !inodes.any(|ino| self.is_known(ino)) {
            return Ok(Vec::new());
        }
        if event.site.path.is_empty() {
            return Ok(vec![Syscall::Touch(b".".into()).into()]);
        }
        let place = self.place(&event.site).await?;
        let from = match &event.kind {
            EventKind::Create | EventKind::Remove => None,
            EventKind::Rename { from } => Some(self.place(from).await?),
            _ => return self.change_inode(event, place).await,
        };
        let places: Vec<&EventName> = from.iter().chain([&place]).collect();
        let in_use: Vec<&EventName> = places.iter().copied().filter(|place| self.used(place).is_some()).collect();
        let is_open = |it: Attributes| it.kind != FileKind::Directory && self.mounted.files.handles().is_open(it.ino);
        let is_harmed = |place: &&EventName| is_late && place.present.is_some_and(is_open) || self.is_mounted_on(place);
        if in_use.iter().any(is_harmed) {
            let directories = places.iter().filter(|place| place.detour.is_none());
            let directories = directories.map(|place| Syscall::Touch(place.at.directory.clone()));
            let files = in_use.iter().filter_map(|place| Some(look_again(place.at.path(), place.present?.kind)));
            return Ok(directories.chain(files).map(ReplayStep::from).collect());
        }
        let mut steps = self.change_names(event, (from.as_ref(), &place), is_last_try);
        // So that a working directory gets its path back.
        let directories = in_use.iter().filter(|place| place.present.is_some_and(|it| it.kind == FileKind::Directory));
        steps.extend(directories.map(|place| Syscall::Look(place.at.path()).into()));
        Ok(steps)
    }

    /// Whether this is the close of a program that is open here. Its placeholder would make it appear as deleted.
    pub async fn must_wait(&self, event: &Event) -> bool {
        event.kind == EventKind::Close
            && self.mounted.files.handles().is_open(event.ino)
            && matches!(self.find(Query::Attributes { ino: event.ino }).await, Ok(Some(file)) if is_executable(&file))
    }

    /// The next entries of a directory.
    pub async fn entries(&self, ino: Ino, after: u64) -> Result<Vec<DirectoryEntry>, Failure> {
        let query = Query::ReadDirectory { ino, after, limit: u32::MAX };
        Ok(match found(self.mounted.proxy.query(query, self.deadline).await)? {
            Some(Answer::Directory { entries, .. }) => entries,
            _ => Vec::new(),
        })
    }

    /// The call that tells the watchers of an inode to look again, if it is at or below this path of the mount.
    pub async fn rescan(&self, ino: Ino, below: &[u8]) -> Result<Option<ReplayStep>, Failure> {
        let Some(path) = self.path_of(ino).await?.filter(|path| path_below(&path[1..], below).is_some()) else {
            return Ok(None);
        };
        let found = self.find(Query::Attributes { ino }).await?;
        Ok(found.map(|found| look_again(path, found.kind).into()))
    }

    fn change_names(
        &self,
        event: &Event,
        (from, place): (Option<&EventName>, &EventName),
        is_last_try: bool,
    ) -> Vec<ReplayStep> {
        let (at, is_directory) = (place.at.clone(), event.file == FileKind::Directory);
        let real_or_placeholder = |ino: Option<Ino>| {
            ino.filter(|ino| !is_last_try && self.is_known(*ino))
                .unwrap_or_else(|| self.mounted.replay.placeholder(is_directory))
        };
        let remove =
            || place.step(Syscall::Remove { at: at.clone(), is_directory }, Some(real_or_placeholder(event.deleted)));
        let replaced = event.deleted.filter(|ino| !is_last_try && self.is_known(*ino));
        match (from, &event.kind) {
            (Some(from), _) => {
                let moved = real_or_placeholder(place.present.map(|it| it.ino).filter(|ino| *ino == event.ino));
                let mut step = place.step(Syscall::Rename { from: from.at.clone(), to: at.clone() }, replaced);
                step.names.extend(from.detour.iter().cloned().chain([(from.location.clone(), Some(moved))]));
                vec![step]
            }
            (None, EventKind::Remove) => vec![remove()],
            // A file from outside the mount may have replaced another one.
            (None, _) => replaced
                .map(|_| remove())
                .into_iter()
                .chain([place.step(Syscall::Create { at: at.clone(), is_directory }, None)])
                .collect(),
        }
    }

    /// The watchers of the directory get the event with the name of that time, those of the inode wherever it is now.
    async fn change_inode(&self, event: &Event, place: EventName) -> Result<Vec<ReplayStep>, Failure> {
        let call = |path, found: Option<Attributes>| match event.kind {
            EventKind::Close if found.is_some_and(|it| it.kind != FileKind::File) => None,
            EventKind::Close => Some(Syscall::Close(path)),
            EventKind::Attributes => Some(Syscall::Touch(path)),
            _ => Some(look_again(path, found.map_or(event.file, |it| it.kind))),
        };
        // While a program is open for writing, nobody can execute it. So a placeholder is opened.
        let program = place.present.filter(|it| event.kind == EventKind::Close && is_executable(it));
        let is_other_and_open = |ino| ino != event.ino && self.mounted.files.handles().is_open(ino);
        if program.is_some_and(|program| is_other_and_open(program.ino) || self.is_mounted_on(&place)) {
            return Ok(Vec::new());
        }
        let shown = place
            .present
            .filter(|_| program.is_none())
            .map_or_else(|| self.mounted.replay.placeholder(event.file == FileKind::Directory), |it| it.ino);
        let mut steps = Vec::from_iter(call(place.at.path(), place.present).map(|call| place.step(call, Some(shown))));
        if shown != event.ino && event.kind != EventKind::Close && self.is_known(event.ino) {
            steps.extend(self.path_of(event.ino).await?.and_then(|path| call(path, None)).map(ReplayStep::from));
        }
        Ok(steps)
    }

    async fn place(&self, site: &Site) -> Result<EventName, Failure> {
        let (parent, name) = (self.directory(site), site.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default());
        let location =
            |parent, name: &[u8]| Name::new(name).map(|name| Location { parent, name }).or(Err(Refusal::Invalid));
        if let Some(directory) = self.path_of(parent).await? {
            let location = location(parent, name)?;
            let present = self.find(Query::Lookup { parent, name: location.name.clone() }).await?;
            return Ok(EventName { at: At { directory, name: name.into() }, location, present, detour: None });
        }
        let made_up = format!("{PROBE}-{}", parent.0);
        let parent = if self.is_known(parent) { parent } else { self.mounted.replay.placeholder(true) };
        let detour = Some((location(self.mounted.root.ino(), made_up.as_bytes())?, Some(parent)));
        Ok(EventName {
            at: At { directory: made_up.into(), name: name.into() },
            location: location(parent, name)?,
            present: None,
            detour,
        })
    }

    /// A client with a limited key knows its root by another number than events do.
    fn directory(&self, site: &Site) -> Ino {
        if site.path.iter().skip(1).any(|byte| *byte == b'/') { site.directory } else { self.mounted.root.ino() }
    }

    /// The present path of an inode in the mount, after a dot.
    async fn path_of(&self, ino: Ino) -> Result<Option<Vec<u8>>, Failure> {
        if ino == self.mounted.root.ino() {
            return Ok(Some(b".".into()));
        }
        let path: Option<Bytes> =
            found(self.mounted.proxy.peek(ask::path(ino).query, self.deadline).await.and_then(ask::typed))?;
        Ok(path.and_then(|path| Some([b".", path_below(&path, self.top)?].concat())))
    }

    async fn find(&self, query: Query) -> Result<Option<Attributes>, Failure> {
        found(self.mounted.proxy.query(query, self.deadline).await.and_then(ask::typed))
    }

    fn is_known(&self, ino: Ino) -> bool {
        ino == self.mounted.root.ino() || self.mounted.files.handles().is_known(ino)
    }

    /// The present inode at a name, if programs may be using it.
    fn used(&self, place: &EventName) -> Option<Attributes> {
        place.present.filter(|present| self.is_known(present.ino))
    }

    /// Whether a file system may be mounted at or below this name, also through a bind mount of this mount.
    fn is_mounted_on(&self, place: &EventName) -> bool {
        let here = table::mount_points_in(self.mounted.device, Path::new("/proc/self"));
        let points = here.iter().chain(self.mount_points).filter(|point| point.is_absolute());
        points.flatten().any(|part| part.as_bytes() == place.at.name)
    }
}

impl EventName {
    fn step(&self, call: Syscall, shown: Option<Ino>) -> ReplayStep {
        ReplayStep { call, names: self.detour.iter().cloned().chain([(self.location.clone(), shown)]).collect() }
    }
}

fn is_executable(file: &Attributes) -> bool {
    file.mode & 0o111 != 0
}

fn look_again(path: Vec<u8>, kind: FileKind) -> Syscall {
    if kind == FileKind::File { Syscall::Modify(path) } else { Syscall::Touch(path) }
}

fn found<T>(answer: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match answer {
        Err(Failure::Refused(Refusal::NoSuchName | Refusal::NoSuchInode)) => Ok(None),
        answer => answer.map(Some),
    }
}
