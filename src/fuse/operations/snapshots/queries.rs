//! Answers the queries about `.snapshots`, and about the inodes in it.
//!
//! The kernel knows these inodes by made-up numbers, their [*aliases*](crate::files::alias). An alias stands for two
//! inodes. For `docs/.snapshots/monday/report`, they are:
//!
//! * `ino`: the cluster's number for `report` in the snapshot `monday`.
//! * `entered`: `docs`, whose `.snapshots` the path has entered. That is a *live* directory: one outside of snapshots.
//!
//! The mount asks the cluster about `ino`, and turns the inode numbers in the answer into aliases again.
//!
//! The cluster has no directory `.snapshots`, so the mount makes up the answers about it. In the alias of
//! `docs/.snapshots`, both `ino` and `entered` are `docs`.

use super::attributes::for_kernel;
use crate::files::alias::Alias;
use crate::operations::call::{Call, typed};
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{Answer, CAPABILITIES, DirectoryEntry, Ino, Query, SnapshotEntry};
use keelfs_proxy::ask;

impl Call {
    /// Answer a query about an alias, with the numbers that the kernel knows.
    pub async fn query_alias(&self, alias: Alias, query: Query) -> Result<Answer, Errno> {
        // Redirect the query to the cluster's inode.
        match query.about(alias.ino) {
            query if alias.is_snapshots_directory() => self.query_snapshots_directory(alias, query).await,
            // The parent of `docs/.snapshots/monday` is `.snapshots`. But to the cluster, `monday` is an old version of
            // `docs`, so the cluster would answer with the parent of `docs`.
            Query::Parent { ino } if ino.live() == alias.entered => {
                Ok(Answer::Attributes(self.as_snapshots_directory(self.cluster_attributes(alias.entered).await?)))
            }
            // A program in a snapshot may have security flaws that were fixed since, and so must get no privileges.
            // Hide the attribute with its file capabilities, both the value and the name in the list.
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

    /// The answer from the proxy's cache, if it has one. Unlike [`Call::cached`], this accepts a query about an alias,
    /// and then answers with aliases.
    pub fn cached_for_kernel(&self, query: &Query) -> Option<Result<Answer, Errno>> {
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

    /// The snapshots that contain this live directory, oldest first. A snapshot counts only if the directory was at or
    /// below the mount's root when the snapshot was taken.
    pub(super) async fn snapshots(&self, directory: Ino) -> Result<Vec<SnapshotEntry>, Errno> {
        typed(self.query_proxy(ask::snapshots(directory, self.mounted.root.ino()).query).await?)
    }
}
