//! Answers the queries about aliases. The mount asks the cluster about the real inode, and turns the numbers in the
//! answer into aliases again. It makes up the answers about `.snapshots` itself.

use super::attributes::for_kernel;
use crate::files::alias::Alias;
use crate::operations::call::{Call, typed};
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{Answer, CAPABILITIES, DirectoryEntry, Ino, Query, SnapshotEntry};
use keelfs_proxy::ask;

impl Call {
    pub async fn query_alias(&self, alias: Alias, query: Query) -> Result<Answer, Errno> {
        match query.about(alias.ino) {
            query if alias.is_snapshots_directory() => self.query_snapshots_directory(alias, query).await,
            // The parent of `docs/.snapshots/monday` is `.snapshots`, but the cluster would answer with the parent of
            // `docs`.
            Query::Parent { ino } if ino.live() == alias.entered => {
                Ok(Answer::Attributes(self.as_snapshots_directory(self.cluster_attributes(alias.entered).await?)))
            }
            // A program in a snapshot must get no privileges.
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

    /// The query's `ino` is the live directory that contains `.snapshots`.
    async fn query_snapshots_directory(&self, alias: Alias, query: Query) -> Result<Answer, Errno> {
        Ok(match query {
            Query::Attributes { ino } => {
                Answer::Attributes(self.as_snapshots_directory(self.cluster_attributes(ino).await?))
            }
            Query::Parent { ino } => Answer::Attributes(self.cluster_attributes(ino).await?),
            // The log index of a snapshot serves as its cookie.
            Query::ReadDirectory { ino, after, .. } => {
                let entry = |snapshot: SnapshotEntry| DirectoryEntry {
                    name: snapshot.name,
                    cookie: snapshot.index.0,
                    attributes: for_kernel(alias, snapshot.directory),
                };
                let later = self.snapshots(ino).await?.into_iter().filter(|snapshot| snapshot.index.0 > after);
                Answer::Directory { entries: later.map(entry).collect(), end: u64::MAX }
            }
            Query::ListXattrs { .. } => Answer::Bytes(Bytes::new()),
            Query::Xattr { .. } => return Err(Errno::NO_XATTR),
            _ => return Err(Errno::EISDIR),
        })
    }

    /// As [`Call::cached`], for a query that may be about an alias.
    pub fn cached_for_kernel(&self, query: &Query) -> Option<Result<Answer, Errno>> {
        let Some(alias) = self.handles().alias(query.inode()?) else { return self.cached(query) };
        let answer = self.cached(&query.about(alias.ino))?;
        // For `.snapshots` itself, the cached answer is about the live directory, and so does not apply.
        if alias.is_snapshots_directory() {
            return None;
        }
        Some(answer.map(|answer| answer.map_attributes(|found| for_kernel(alias, found))))
    }

    pub fn cluster_ino(&self, ino: Ino) -> Ino {
        self.handles().alias(ino).map_or(ino, |alias| alias.ino)
    }

    /// The snapshots that contain this live directory, oldest first. A snapshot counts only if the directory was at or
    /// below the mount's root when the snapshot was taken.
    pub(super) async fn snapshots(&self, directory: Ino) -> Result<Vec<SnapshotEntry>, Errno> {
        typed(self.query_proxy(ask::snapshots(directory, self.mounted.root.ino()).query).await?)
    }
}
