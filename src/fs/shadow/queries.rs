//! Answering a query from the shadow, whose queued changes the cluster still lacks.
//!
//! The shadow may have only some entries of a borrowed directory. Of a borrowed file it knows which ranges are holes,
//! but not the content.

use super::borrowed::Shadow;
use crate::{Answer, Query, Refusal, syntax};

impl Shadow {
    /// `None` if only the cluster knows the answer.
    pub fn answer(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        match query {
            Query::Lookup { parent, name } => match self.state.dentry(*parent, name) {
                Some(found) => self.answer(&Query::Attributes { ino: found.ino }),
                None => self.knows(*parent, name).then(|| self.state.answer(query)),
            },
            Query::ReadDirectory { ino, .. } => self.complete.contains(ino).then(|| self.state.answer(query)),
            // An error means only that the shadow lacks the inode or its parent.
            Query::Parent { .. } => self.state.answer(query).ok().map(Ok),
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
            | Query::OmitsExpiring { .. }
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
