//! Answering a query from the shadow of a mount with write-behind, which has the changes that the cluster still lacks.
//!
//! For example, a program creates `/a/f`, and calls `stat` while the creation is still queued. The shadow has the
//! inode, and answers. But the shadow has only the borrowed inodes and no file contents, so it leaves many queries to
//! the cluster.

use super::borrowed::Shadow;
use crate::{Answer, Query, Refusal, syntax};

impl Shadow {
    /// Answer a query from the shadow. `None` if only the cluster knows the answer.
    pub fn answer(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        match query {
            Query::Lookup { parent, name } => match self.state.dentry(*parent, name) {
                Some(found) => self.answer(&Query::Attributes { ino: found.ino }),
                None => self.knows(*parent, name).then(|| self.state.answer(query)),
            },
            Query::ReadDirectory { ino, .. } => self.complete.contains(ino).then(|| self.state.answer(query)),
            // The shadow finds the parent only if it has both the inode and its parent. So an error means that only the
            // cluster knows.
            Query::Parent { .. } => self.state.answer(query).ok().map(Ok),
            // Only the cluster can compute the virtual attributes, `user.keelfs.*`.
            Query::Xattr { name, .. } if syntax::virtual_name(name).is_some() => None,
            Query::Attributes { ino }
            | Query::ReadLink { ino }
            | Query::Xattr { ino, .. }
            | Query::ListXattrs { ino }
            | Query::Seek { ino, .. }
            | Query::EmptyBlock { ino, .. }
            | Query::TestLock { ino, .. } => self.holds(*ino).then(|| self.state.answer(query)),
            Query::Resolve { .. }
            | Query::Content { .. }
            | Query::LockStanding { .. }
            | Query::Sessions { .. }
            | Query::Locks { .. }
            | Query::Space { .. }
            | Query::Quotas { .. }
            | Query::Details { .. }
            | Query::Path { .. }
            | Query::Snapshots { .. }
            | Query::Differences { .. }
            | Query::Usage
            | Query::Delegations
            | Query::SnapshotSizes
            | Query::SnapshotSettings
            | Query::Losses
            | Query::Incidents
            | Query::HiddenSnapshots => None,
        }
    }
}
