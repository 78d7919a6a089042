//! Looks up `.snapshots` and the names below it, and decides who may see them.

use super::attributes::{for_kernel, is_hidden};
use crate::callers::intent;
use crate::callers::rights::{self, EXECUTE};
use crate::files::alias::{Alias, SNAPSHOTS};
use crate::mount::options::SnapshotAccess;
use crate::operations::call::{Call, typed};
use crate::operations::names::Entry;
use fuser::Errno;
use keelfs_fs::{Attributes, Ino, Name, Query};
use keelfs_proxy::ask;
use std::collections::HashSet;

impl Call {
    /// Look up `.snapshots` in a live directory that has no real entry of that name.
    pub async fn lookup_snapshots_directory(&self, directory: Ino) -> Result<Entry, Errno> {
        // The replay process sees only real entries.
        let is_off = self.mounted.options.snapshots == SnapshotAccess::Off || self.mounted.replay.is_replay(self.tid);
        if is_off || self.snapshots(directory).await?.is_empty() || self.is_creating_snapshots_entry().await {
            return Err(Errno::ENOENT);
        }
        // Not `ENOENT`: a backup program such as restic skips a missing path, and reports success.
        if !self.may_see_snapshots() {
            return Err(Errno::EACCES);
        }
        let live = self.cluster_attributes(directory).await?;
        self.alias_entry(Alias::of_snapshots_directory(directory), self.as_snapshots_directory(live)).await
    }

    /// The kernel checks the mode of `.snapshots` too. But for `snapshots=root`, user 0 is not enough: many containers
    /// run their web server as that user.
    fn may_see_snapshots(&self) -> bool {
        if self.mounted.options.snapshots != SnapshotAccess::Root || self.private_owner().is_some() {
            return true;
        }
        // A caller outside the mount's pid namespace has the id 0, and its capabilities cannot be read.
        self.tid != 0 && rights::is_administrator(self.tid, self.credentials)
    }

    /// The user who has made this mount, if that is not root, and the kernel admits nobody else.
    pub fn private_owner(&self) -> Option<u32> {
        let user = rustix::process::geteuid();
        let is_private = !self.mounted.options.allow_other && !user.is_root();
        is_private.then(|| user.as_raw())
    }

    /// The kernel would refuse to create `.snapshots` if the lookup found the name.
    async fn is_creating_snapshots_entry(&self) -> bool {
        let tid = self.tid;
        let created_name = tokio::task::spawn_blocking(move || intent::created_name(tid)).await.unwrap_or(None);
        created_name.is_some_and(|name| name == SNAPSHOTS)
    }

    pub async fn lookup_in_alias(&self, parent: Alias, name: Name) -> Result<Entry, Errno> {
        let query = Query::Lookup { parent: parent.ino, name: name.clone() };
        let found: Attributes = if parent.is_snapshots_directory() {
            let snapshot = self.snapshots(parent.ino).await?.into_iter().find(|snapshot| snapshot.name == name);
            let directory = snapshot.ok_or(Errno::ENOENT)?.directory;
            self.check_former_parents(directory.ino).await?;
            directory
        } else {
            typed(self.lookup_and_prefetch(parent.ino, &query).await?)?
        };
        let attributes = for_kernel(parent, found);
        if is_hidden(&attributes) {
            return Err(Errno::ENOENT);
        }
        let entry = self.alias_entry(Alias { ino: found.ino, ..parent }, attributes).await?;
        // Attributes never change in a snapshot, so the kernel may cache them. The query need not have been run,
        // because an alias has a fixed cache time.
        Ok(Entry { query: Some(query), ..entry })
    }

    /// Check that the caller could have reached this directory of a snapshot when the snapshot was taken. For the path
    /// `home/docs/.snapshots/monday`, the kernel has checked only the live `home`. If `home` was private on Monday, the
    /// snapshot must not reveal what `home/docs` contained then.
    ///
    /// A parent is *closed* if the caller may not search it.
    async fn check_former_parents(&self, directory: Ino) -> Result<(), Errno> {
        if self.credentials.uid == 0 {
            return Ok(());
        }
        let closed_then = self.closed_parents(directory).await?;
        if closed_then.is_empty() {
            return Ok(());
        }
        // Ignore the parents that are closed in the live tree too. The caller has evidently got past those, through a
        // bind mount.
        let closed_now = self.closed_parents(directory.live()).await?;
        if closed_then.is_subset(&closed_now) { Ok(()) } else { Err(Errno::EACCES) }
    }

    /// Each directory is named by its live inode, so that the result for a snapshot can be compared with that for the
    /// live tree.
    async fn closed_parents(&self, mut directory: Ino) -> Result<HashSet<Ino>, Errno> {
        let mut closed = HashSet::new();
        while ![self.mounted.root.ino(), Ino::ROOT].contains(&directory.live()) {
            let parent = self.ask(ask::parent(directory)).await?;
            match self.check_access(&parent, EXECUTE).await {
                Err(Errno::EACCES) => {
                    closed.insert(parent.ino.live());
                }
                checked => checked?,
            }
            directory = parent.ino;
        }
        Ok(closed)
    }

    /// `EOVERFLOW`: the alias's number already stands for another inode.
    async fn alias_entry(&self, alias: Alias, attributes: Attributes) -> Result<Entry, Errno> {
        // The mount remembers an alias only while it counts a reference to it. This guard holds one until `entry`
        // counts the kernel's.
        let _reference = self.handles().count_alias(alias).ok_or(Errno::EOVERFLOW)?;
        self.entry(attributes).await
    }
}
