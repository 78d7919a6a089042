//! `.snapshots`: the snapshots of a directory, shown as a directory in it. The cluster has no such directory; the mount
//! makes it up.
//!
//! For example, `docs/.snapshots/monday/report` is the file `docs/report` in the snapshot `monday`. The inodes outside
//! of snapshots are called *live*. The kernel knows `.snapshots` and all inodes in it by made-up numbers, called
//! [*aliases*](crate::files::alias). An [`Alias`] stands for the cluster's inode `ino`, reached through the
//! `.snapshots` of the live directory `entered`. For `.snapshots` itself, `ino` is that live directory too.
//!
//! No listing contains `.snapshots`. Only a lookup finds it, and only if the directory has no real entry of that name.
//! Programs can still use the name for themselves. If a system call is about to create `.snapshots`, its lookup finds
//! nothing. If a call changes `.snapshots`, the mount first creates a real directory in its place.
//!
//! Programs in a snapshot may have security flaws that were fixed since. So files have no set-ID bits or capabilities
//! here, and devices are hidden.

use super::call::{Call, typed};
use super::names::Entry;
use crate::callers::intent;
use crate::callers::rights::{EXECUTE, WRITE};
use crate::files::alias::{Alias, SNAPSHOTS, is_alias};
use crate::mount::options::SnapshotAccess;
use bytes::Bytes;
use fuser::{Errno, INodeNo};
use keelfs_fs::{
    Answer, AttributeChanges, Attributes, CAPABILITIES, Command, DirectoryEntry, FileKind, Ino, Name, NewNode, Query,
    SnapshotEntry,
};
use keelfs_proxy::ask;
use std::collections::HashSet;

impl Call {
    /// Look up `.snapshots` in a live directory that has no real entry of that name.
    pub(super) async fn lookup_snapshots_directory(&self, directory: Ino) -> Result<Entry, Errno> {
        let tid = self.tid;
        let uid = self.credentials.uid;
        let access = self.mounted.options.snapshots;
        let is_denied = access == SnapshotAccess::Off || (access == SnapshotAccess::Root && uid != 0);
        // The replay process, which repeats the changes of other mounts for inotify, sees only real entries.
        if is_denied || self.mounted.replay.is_replay(tid) {
            return Err(Errno::ENOENT);
        }
        let snapshots = self.snapshots(directory).await?;
        if snapshots.is_empty() {
            return Err(Errno::ENOENT);
        }

        let live = self.cluster_attributes(directory).await?;
        let is_owner_or_root = uid == live.uid || uid == 0;
        let others_may_write = live.mode & 0o022 != 0;
        // If only the owner may open `.snapshots`, it is useless to other users. In a directory that these users may
        // write to, the made-up entry would even keep them from creating a real one of that name.
        let is_in_the_way = access == SnapshotAccess::Owner && !is_owner_or_root && others_may_write;
        // The kernel refuses to create a name that a lookup has found. So the lookup must find nothing if the caller
        // is about to create `.snapshots`. The request does not say so, but `/proc` shows the caller's system call.
        let created_name = tokio::task::spawn_blocking(move || intent::created_name(tid)).await.unwrap_or(None);
        let is_being_created = created_name.is_some_and(|name| name == SNAPSHOTS);
        if is_in_the_way || is_being_created {
            return Err(Errno::ENOENT);
        }
        self.alias_entry(Alias::of_snapshots_directory(directory), self.as_snapshots_directory(live)).await
    }

    /// Look up a name in `.snapshots`, or in a directory of a snapshot.
    pub(super) async fn lookup_in_alias(&self, parent: Alias, name: Name) -> Result<Entry, Errno> {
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
        // Attributes never change in a snapshot, so the kernel may cache them. An `Entry` permits that by having a
        // query. For an alias the cache time is fixed, so any query will do, even one that was not run above.
        Ok(Entry { query: Some(query), ..entry })
    }

    /// Check that the caller could have reached this directory of a snapshot when the snapshot was taken. For the path
    /// `home/docs/.snapshots/monday`, the kernel has checked only the live `home`. If `home` was private on Monday, the
    /// snapshot must not reveal what `home/docs` contained then.
    ///
    /// A parent is *closed* if the caller may not search it. A parent that is closed in the snapshot does not count if
    /// the live parent is closed too: the caller has evidently got past that parent, through a bind mount.
    async fn check_former_parents(&self, directory: Ino) -> Result<(), Errno> {
        if self.credentials.uid == 0 {
            return Ok(());
        }
        let closed_then = self.closed_parents(directory).await?;
        if closed_then.is_empty() {
            return Ok(());
        }
        let closed_now = self.closed_parents(directory.live()).await?;
        if closed_then.is_subset(&closed_now) { Ok(()) } else { Err(Errno::EACCES) }
    }

    /// The directories above this one, within the mount, that the caller may not search. Each is named by its live
    /// inode, so that the result for a snapshot can be compared with that for the live tree.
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

    /// The reply to a lookup that has found this alias. `EOVERFLOW`: the alias's number, which is a hash, already
    /// stands for another inode.
    async fn alias_entry(&self, alias: Alias, attributes: Attributes) -> Result<Entry, Errno> {
        // The mount remembers an alias only while it counts a reference to the alias. `entry` counts the kernel's
        // reference. Until then, this guard holds a temporary one.
        let _reference = self.handles().count_alias(alias).ok_or(Errno::EOVERFLOW)?;
        self.entry(attributes).await
    }

    /// Answer a query about an alias, with the numbers that the kernel knows.
    pub(super) async fn query_alias(&self, alias: Alias, query: Query) -> Result<Answer, Errno> {
        // Redirect the query to the cluster's inode.
        match query.about(alias.ino) {
            query if alias.is_snapshots_directory() => self.query_snapshots_directory(alias, query).await,
            // The parent of a snapshot's top directory is `.snapshots`.
            Query::Parent { ino } if ino.live() == alias.entered => {
                Ok(Answer::Attributes(self.as_snapshots_directory(self.cluster_attributes(alias.entered).await?)))
            }
            // Hide the capabilities, both their value and their name in the list.
            Query::Xattr { name, .. } if name == CAPABILITIES => Err(Errno::NO_XATTR),
            query @ Query::ListXattrs { .. } => {
                let names: Bytes = typed(self.query_proxy(query).await?)?;
                let kept = names
                    .split_inclusive(|byte| *byte == 0)
                    .filter(|name| name.strip_suffix(b"\0") != Some(CAPABILITIES));
                Ok(Answer::Bytes(kept.flatten().copied().collect()))
            }
            query => Ok(self.query_proxy(query).await?.map_attributes(|found| for_kernel(alias, found))),
        }
    }

    /// Answer a query about `.snapshots` itself, which the cluster does not have. The query's `ino` is the live
    /// directory that contains `.snapshots`.
    async fn query_snapshots_directory(&self, alias: Alias, query: Query) -> Result<Answer, Errno> {
        Ok(match query {
            Query::Attributes { ino } => {
                Answer::Attributes(self.as_snapshots_directory(self.cluster_attributes(ino).await?))
            }
            Query::Parent { ino } => Answer::Attributes(self.cluster_attributes(ino).await?),
            // Each snapshot is one entry. Its log index serves as the cookie, the position in the listing.
            Query::ReadDirectory { ino, after, .. } => {
                let entry = |snapshot: SnapshotEntry| DirectoryEntry {
                    name: snapshot.name,
                    cookie: snapshot.index.0,
                    attributes: for_kernel(alias, snapshot.directory),
                };
                let later = self.snapshots(ino).await?.into_iter().filter(|snapshot| snapshot.index.0 > after);
                // `end` is an upper limit for the cookies of the entries that a listing shows. This listing needs none.
                Answer::Directory { entries: later.map(entry).collect(), end: u64::MAX }
            }
            Query::ListXattrs { .. } => Answer::Bytes(Bytes::new()),
            Query::Xattr { .. } => return Err(Errno::NO_XATTR),
            _ => return Err(Errno::EISDIR),
        })
    }

    /// As [`Call::cached`], with the numbers that the kernel knows.
    pub(super) fn cached_for_kernel(&self, query: &Query) -> Option<Result<Answer, Errno>> {
        let Some(alias) = self.handles().alias(query.inode()?) else { return self.cached(query) };
        let answer = self.cached(&query.about(alias.ino))?;
        // For `.snapshots` itself, the cached answer is about the live directory, and so does not apply.
        if alias.is_snapshots_directory() {
            return None;
        }
        Some(answer.map(|answer| answer.map_attributes(|found| for_kernel(alias, found))))
    }

    /// The number in the cluster of an inode that the kernel knows.
    pub fn cluster_ino(&self, ino: Ino) -> Ino {
        self.handles().alias(ino).map_or(ino, |alias| alias.ino)
    }

    /// The live inode that a request changes, or in which it creates a name. If that is `.snapshots` itself, a real
    /// directory is created in its place: `rsync` and `git` mistake the made-up `.snapshots` for a directory that they
    /// wanted to create, and go on to change it.
    pub async fn ino_to_change(&self, number: INodeNo) -> Result<Ino, Errno> {
        if let Some(alias) = self.handles().alias(self.ino(number))
            && alias.is_snapshots_directory()
        {
            Box::pin(self.make_real(alias.ino)).await?;
        }
        self.live_ino(number).await
    }

    /// The live inode for a request that cannot work on snapshots. For an alias this fails with `EROFS`, unless the
    /// alias is a `.snapshots` that a real directory has replaced.
    pub async fn live_ino(&self, number: INodeNo) -> Result<Ino, Errno> {
        let Some(alias) = self.handles().alias(self.ino(number)) else { return Ok(self.ino(number)) };
        let real = Box::pin(self.real_directory(alias)).await?.ok_or(Errno::EROFS)?;
        // After a request has changed a name, the kernel updates its cached names in the directory that the request
        // has named: here the alias. Its cached names in the real directory would become wrong, so let them expire.
        self.before_hidden_change(real).await;
        Ok(real)
    }

    /// The real directory that has taken the place of this `.snapshots`, for programs that still have the alias open.
    /// `None`: there is no such directory, or the alias is not `.snapshots` itself.
    ///
    /// The kernel has checked the permissions of the alias, and not those of the real directory. So only root and the
    /// real directory's owner get the directory, and only if they may write to it. All other callers get `ESTALE`,
    /// which makes the kernel look the name up again.
    pub(super) async fn real_directory(&self, alias: Alias) -> Result<Option<Ino>, Errno> {
        if !alias.is_snapshots_directory() {
            return Ok(None);
        }
        let name = Name::new(SNAPSHOTS).or(Err(Errno::EINVAL))?;
        let real: Attributes = match self.query_proxy(Query::Lookup { parent: alias.ino, name }).await {
            Err(Errno::ENOENT) => return Ok(None),
            answer => typed(answer?)?,
        };
        let is_own = real.kind == FileKind::Directory && [0, real.uid].contains(&self.credentials.uid);
        if !is_own {
            return Err(Errno::ESTALE);
        }
        self.check_access(&real, WRITE | EXECUTE).await.map_err(|_| Errno::ESTALE)?;
        Ok(Some(real.ino))
    }

    /// Create a real directory `.snapshots`. As far as possible, it gets the mode and the owner that the alias has
    /// shown, because a program that has seen the wanted values there will not set them again.
    async fn make_real(&self, parent: Ino) -> Result<(), Errno> {
        let parent_attributes = self.cluster_attributes(parent).await?;
        let name = Name::new(SNAPSHOTS).or(Err(Errno::EINVAL))?;
        self.check_access(&parent_attributes, WRITE | EXECUTE).await?;

        let Attributes { mode, uid, gid, .. } = self.as_snapshots_directory(parent_attributes);
        // With `snapshots=all`, `mode` has the write bits of the parent, and so may let everybody write. The umask
        // removes that bit. (If the parent has a default ACL, that ACL applies instead of the umask.)
        let make = Command::Make { parent, name, node: NewNode::Directory, mode, umask: 0o002 };
        let real: Attributes = match self.submit(make).await {
            Err(Errno::EEXIST) => return Ok(()),
            made => typed(made?)?,
        };
        // The new directory belongs to the caller, and only root may give it away.
        if self.credentials.uid == 0 {
            let changes = AttributeChanges { uid: Some(uid), gid: Some(gid), ..AttributeChanges::default() };
            self.submit(Command::SetAttributes { ino: real.ino, changes }).await?;
        }

        let path: Bytes = self.query_proxy(Query::Path { ino: real.ino }).await.and_then(typed).unwrap_or_default();
        tracing::warn!(
            "process {} has changed {}, which is now a real directory and hides the snapshots there on all machines; \
             remove it to see them again. To open snapshots to other users, mount with snapshots=all",
            self.tid,
            path.escape_ascii()
        );
        Ok(())
    }

    async fn snapshots(&self, directory: Ino) -> Result<Vec<SnapshotEntry>, Errno> {
        match self.query_proxy(ask::snapshots(directory, self.mounted.root.ino()).query).await {
            // Nodes of earlier releases lack this query.
            Err(Errno::EOPNOTSUPP) => Ok(Vec::new()),
            answer => typed(answer?),
        }
    }

    async fn cluster_attributes(&self, ino: Ino) -> Result<Attributes, Errno> {
        typed(self.query_proxy(Query::Attributes { ino }).await?)
    }

    /// The attributes of `.snapshots` in this live directory. Its mode and owner express the mount option `snapshots`,
    /// so that the kernel enforces who may enter.
    fn as_snapshots_directory(&self, live: Attributes) -> Attributes {
        let access = self.mounted.options.snapshots;
        let allowed_bits = if access == SnapshotAccess::All { 0o777 } else { 0o700 };
        // Add the rights to list and to search to the live directory's mode. Then keep only the bits of those who may
        // enter: everybody, or the owner `uid`.
        let mode = (live.mode | 0o555) & allowed_bits;
        let uid = if access == SnapshotAccess::Root { 0 } else { live.uid };
        Attributes { ino: Alias::of_snapshots_directory(live.ino).number(), uid, mode, nlink: 1, ..live }
    }
}

/// The attributes that the kernel gets for an inode of a snapshot: with an alias as its number, and without set-ID
/// bits unless it is a directory. `from`: any alias within the same `.snapshots`.
fn for_kernel(from: Alias, found: Attributes) -> Attributes {
    let privileges = if found.kind == FileKind::Directory { 0 } else { libc::S_ISUID | libc::S_ISGID };
    Attributes { ino: Alias { ino: found.ino, ..from }.number(), mode: found.mode & !privileges, ..found }
}

/// Whether this is a device in a snapshot, which lookups and listings leave out.
pub(super) fn is_hidden(attributes: &Attributes) -> bool {
    is_alias(attributes.ino) && matches!(attributes.kind, FileKind::CharDevice | FileKind::BlockDevice)
}
