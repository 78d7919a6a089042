//! Finds out where the name of an event is now, and who may be using it. The calls run after the change, so a plan
//! needs the present tree.

use super::steps::EventName;
use crate::callers::replay::{Shown, ShownName};
use crate::mount::table;
use crate::mounted::Mounted;
use crate::replay::calls::{At, PROBE};
use bytes::Bytes;
use keelfs_fs::{Answer, Attributes, DirectoryEntry, FileKind, Ino, Location, Name, Query, Refusal, Site, path_below};
use keelfs_proxy::{Failure, ask};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

pub struct Planner<'a> {
    pub mounted: &'a Mounted,
    /// The mount points that any namespace has recently had within this mount.
    pub mount_points: &'a [PathBuf],
    /// The path of the mounted directory in the tree, with a slash before each name. It is empty for the tree's root.
    pub path_in_tree: &'a [u8],
    pub deadline: Instant,
}

impl Planner<'_> {
    /// One page of a directory's listing. A deleted directory has no entries.
    pub async fn entries(&self, ino: Ino, after: u64) -> Result<Vec<DirectoryEntry>, Failure> {
        let query = Query::ReadDirectory { ino, after, limit: u32::MAX };
        Ok(match none_if_missing(self.mounted.proxy.query(query, self.deadline).await)? {
            Some(Answer::Directory { entries, .. }) => entries,
            _ => Vec::new(),
        })
    }

    pub(super) async fn resolve(&self, site: &Site) -> Result<EventName, Failure> {
        let parent = self.directory(site);
        let name = site.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let Some(directory) = self.path_of(parent).await? else { return self.resolve_by_detour(parent, name) };
        let location = location(parent, name)?;
        let present = self.find(Query::Lookup { parent, name: location.name.clone() }).await?;
        Ok(EventName { at: At { directory, name: name.into() }, location, present, detour: None })
    }

    /// Reach a name whose directory has no path in the mount any more, by showing that directory under a made-up name
    /// in the root.
    fn resolve_by_detour(&self, parent: Ino, name: &[u8]) -> Result<EventName, Failure> {
        let made_up = format!("{PROBE}-{}", parent.0);
        let shown_parent =
            if self.is_known(parent) { parent } else { self.mounted.replay.new_placeholder(FileKind::Directory) };
        let in_root = location(self.mounted.root.ino(), made_up.as_bytes())?;
        let detour = ShownName { at: in_root, shown: Shown::Inode(shown_parent) };
        Ok(EventName {
            at: At { directory: made_up.into(), name: name.into() },
            location: location(shown_parent, name)?,
            present: None,
            detour: Some(detour),
        })
    }

    /// A mount with a scoped certificate knows its root by another number than events do. So a name in the root is
    /// recognized by its path, which has no second slash.
    pub(super) fn directory(&self, site: &Site) -> Ino {
        let is_in_subdirectory = site.path.iter().skip(1).any(|byte| *byte == b'/');
        if is_in_subdirectory { site.directory } else { self.mounted.root.ino() }
    }

    /// The present path of an inode in the mount, such as `./d/a`. The answer may be stale.
    pub(super) async fn path_of(&self, ino: Ino) -> Result<Option<Vec<u8>>, Failure> {
        if ino == self.mounted.root.ino() {
            return Ok(Some(b".".into()));
        }
        let answer = self.mounted.proxy.peek(ask::path(ino).query, self.deadline).await;
        let Some(path): Option<Bytes> = none_if_missing(answer.and_then(ask::typed))? else { return Ok(None) };
        Ok(path_below(&path, self.path_in_tree).map(|in_mount| [b".", in_mount].concat()))
    }

    pub(super) async fn find(&self, query: Query) -> Result<Option<Attributes>, Failure> {
        none_if_missing(self.mounted.proxy.query(query, self.deadline).await.and_then(ask::typed))
    }

    /// Only an inode that the kernel knows can be watched or in use.
    pub(super) fn is_known(&self, ino: Ino) -> bool {
        ino == self.mounted.root.ino() || self.mounted.files.handles().is_known(ino)
    }

    /// Whether programs may be using the present inode at this name.
    pub(super) fn is_in_use(&self, name: &EventName) -> bool {
        name.present.is_some_and(|present| self.is_known(present.ino))
    }

    /// Whether a file system may be mounted at or below this name, also through a bind mount of this mount. To be safe,
    /// the answer is yes if the name occurs anywhere in the path of a mount point.
    pub(super) fn is_mounted_on(&self, name: &EventName) -> bool {
        // `self.mount_points` may be old.
        let here = table::mount_points_in(self.mounted.device, Path::new("/proc/self"));
        // A relative path is a mount point in an unknown file system, and does not count here.
        let points = here.iter().chain(self.mount_points).filter(|point| point.is_absolute());
        let mut components = points.flat_map(|point| point.iter());
        components.any(|component| component.as_bytes() == name.at.name)
    }
}

fn location(parent: Ino, name: &[u8]) -> Result<Location, Refusal> {
    let name = Name::new(name).or(Err(Refusal::Invalid))?;
    Ok(Location { parent, name })
}

fn none_if_missing<T>(answer: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match answer {
        Err(Failure::Refused(Refusal::NoSuchName | Refusal::NoSuchInode)) => Ok(None),
        answer => answer.map(Some),
    }
}
