//! Answering a query on a mount with write-behind, whose queued changes the cluster still lacks.
//!
//! The mount has executed these changes on its [*shadow*](super), a state with only the inodes that the mount has
//! *borrowed*, and so may change without asking the cluster. For example, a program creates `/a/f`, and calls `stat`
//! while the creation is still queued. The shadow has the inode, and answers.
//!
//! The shadow leaves many queries to the cluster. It may have only some entries of a borrowed directory. And of a
//! borrowed file it knows which ranges are holes, which suffices for `Seek` and `EmptyBlock`, but not the content.

use super::borrowed::Shadow;
use crate::{Answer, Query, Refusal, syntax};

impl Shadow {
    /// Answer a query from the shadow. `None` if only the cluster knows the answer.
    pub fn answer(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        match query {
            Query::Lookup { parent, name } => match self.state.dentry(*parent, name) {
                Some(found) => self.answer(&Query::Attributes { ino: found.ino }),
                // The name may still exist in the cluster, unless the shadow knows that the name is free.
                None => self.knows(*parent, name).then(|| self.state.answer(query)),
            },
            // A directory is `complete` if the shadow has all its entries.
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
