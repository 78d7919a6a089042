//! All that is known of a query without answering it. No field has a default, so that a new query compiles only when it
//! has answered every question.
//!
//! Two optimizations list the queries that they serve, and leave all others to the cluster: the cache of a mount
//! (`State::dependencies`), and write-behind (`Shadow::answer`).

use super::query::Query;
use super::types::{Ino, Name};
use keelfs_base::limits::{
    DIFFERENCES_ANSWER_PATH_BYTES_MAX, DIFFERENCES_ANSWER_STEPS_MAX, DIRECTORY_ANSWER_ENTRIES_MAX,
    LOCK_ANSWER_ENTRIES_MAX, LOCK_ANSWER_PATH_BYTES_MAX, LOCKS_PER_INODE_MAX, PATH_BYTES_MAX, QUOTAS_ANSWER_MAX,
    SESSION_ANSWER_ENTRIES_MAX, SESSION_LABEL_BYTES_MAX, SNAPSHOTS_MAX, XATTR_VALUE_BYTES_MAX, XATTRS_BYTES_MAX,
};

/// One entry of a directory: a name of full length, and attributes.
const ENTRY_BYTES: usize = 512;
/// One item of another list, without its texts.
const ITEM_BYTES: usize = 100;
const SESSION_BYTES: usize = SESSION_LABEL_BYTES_MAX + ITEM_BYTES;
/// One quota: a path of full length, and numbers.
const QUOTA_BYTES: usize = PATH_BYTES_MAX + 64;
/// Whole answers.
const LOCKS_BYTES: usize = LOCK_ANSWER_PATH_BYTES_MAX + (LOCK_ANSWER_ENTRIES_MAX + LOCKS_PER_INODE_MAX) * ITEM_BYTES;
const SNAPSHOTS_BYTES: usize = SNAPSHOTS_MAX * 2 * ENTRY_BYTES;
const DIFFERENCES_BYTES: usize = DIFFERENCES_ANSWER_PATH_BYTES_MAX + DIFFERENCES_ANSWER_STEPS_MAX * ITEM_BYTES;

pub(crate) struct QueryDescription<'a> {
    /// The first release lacks it. This is true of every query that is added.
    is_new: bool,
    /// See [`Query::may_take_long`].
    may_take_long: bool,
    /// See [`Query::answer_bytes_max`].
    answer_bytes_max: Option<usize>,
    pub needs: Needs<'a>,
}

/// Whose queued changes the answer must contain. The node first recalls these inodes from a client that has borrowed them.
pub(crate) enum Needs<'a> {
    /// Also for what an operator needs most while such a client hangs, as the lists of locks and quotas.
    Nothing,
    Inode(Ino),
    WithParent(Ino),
    Name(Ino, &'a Name),
    Path(&'a [u8]),
    /// The directory, and the entries in the answer.
    Listing(Ino),
}

impl Query {
    pub(crate) fn describe(&self) -> QueryDescription<'_> {
        match self {
            Query::Lookup { parent, name } => QueryDescription {
                is_new: false,
                may_take_long: false,
                answer_bytes_max: None,
                needs: Needs::Name(*parent, name),
            },
            Query::Resolve { path } => QueryDescription {
                is_new: false,
                may_take_long: path.len() > PATH_BYTES_MAX,
                answer_bytes_max: None,
                needs: Needs::Path(path),
            },
            Query::Attributes { ino }
            | Query::ReadLink { ino }
            | Query::TestLock { ino, .. }
            | Query::LockStanding { ino, .. } => QueryDescription {
                is_new: false,
                may_take_long: false,
                answer_bytes_max: None,
                needs: Needs::Inode(*ino),
            },
            Query::Parent { ino } => QueryDescription {
                is_new: false,
                may_take_long: false,
                answer_bytes_max: None,
                needs: Needs::WithParent(*ino),
            },
            // A snapshot may hide any number of entries.
            Query::ReadDirectory { ino, limit, .. } => QueryDescription {
                is_new: false,
                may_take_long: ino.snapshot().is_some(),
                answer_bytes_max: Some(list_bytes(*limit, DIRECTORY_ANSWER_ENTRIES_MAX, ENTRY_BYTES)),
                needs: Needs::Listing(*ino),
            },
            Query::Xattr { ino, .. } => QueryDescription {
                is_new: false,
                may_take_long: false,
                answer_bytes_max: Some(XATTR_VALUE_BYTES_MAX),
                needs: Needs::Inode(*ino),
            },
            Query::ListXattrs { ino } => QueryDescription {
                is_new: false,
                may_take_long: false,
                answer_bytes_max: Some(XATTRS_BYTES_MAX),
                needs: Needs::Inode(*ino),
            },
            // Its answer is never sent.
            Query::Content { ino, .. } => QueryDescription {
                is_new: false,
                may_take_long: true,
                answer_bytes_max: None,
                needs: Needs::Inode(*ino),
            },
            Query::Seek { ino, hole, .. } => QueryDescription {
                is_new: false,
                may_take_long: *hole,
                answer_bytes_max: None,
                needs: Needs::Inode(*ino),
            },
            Query::Usage => {
                QueryDescription { is_new: false, may_take_long: false, answer_bytes_max: None, needs: Needs::Nothing }
            }
            Query::Sessions { limit, .. } => QueryDescription {
                is_new: true,
                may_take_long: true,
                answer_bytes_max: Some(list_bytes(*limit, SESSION_ANSWER_ENTRIES_MAX, SESSION_BYTES)),
                needs: Needs::Nothing,
            },
            Query::Locks { .. } => QueryDescription {
                is_new: true,
                may_take_long: true,
                answer_bytes_max: Some(LOCKS_BYTES),
                needs: Needs::Nothing,
            },
            Query::Quotas { limit, .. } => QueryDescription {
                is_new: true,
                may_take_long: true,
                answer_bytes_max: Some(list_bytes(*limit, QUOTAS_ANSWER_MAX, QUOTA_BYTES)),
                needs: Needs::Nothing,
            },
            Query::Details { ino } => QueryDescription {
                is_new: true,
                may_take_long: false,
                answer_bytes_max: Some(XATTRS_BYTES_MAX),
                needs: Needs::Inode(*ino),
            },
            Query::Path { ino } | Query::EmptyBlock { ino, .. } => QueryDescription {
                is_new: true,
                may_take_long: true,
                answer_bytes_max: None,
                needs: Needs::Inode(*ino),
            },
            Query::Snapshots { .. } => QueryDescription {
                is_new: true,
                may_take_long: true,
                answer_bytes_max: Some(SNAPSHOTS_BYTES),
                needs: Needs::Nothing,
            },
            Query::SnapshotSettings => QueryDescription {
                is_new: true,
                may_take_long: false,
                answer_bytes_max: Some(SNAPSHOTS_BYTES),
                needs: Needs::Nothing,
            },
            Query::Differences { .. } => QueryDescription {
                is_new: true,
                may_take_long: true,
                answer_bytes_max: Some(DIFFERENCES_BYTES),
                needs: Needs::Nothing,
            },
            Query::Space { .. }
            | Query::Delegations
            | Query::SnapshotSizes
            | Query::Losses
            | Query::Incidents
            | Query::HiddenSnapshots => {
                QueryDescription { is_new: true, may_take_long: true, answer_bytes_max: None, needs: Needs::Nothing }
            }
        }
    }

    /// Whether the answer may take more than a few milliseconds: its work grows with the depth of the tree, or with the
    /// number of extents, sessions, locks or quotas.
    pub fn may_take_long(&self) -> bool {
        self.describe().may_take_long
    }

    /// Whether some supported builds cannot decode this query.
    pub fn is_newer_than_some_builds(&self) -> bool {
        self.describe().is_new
    }

    /// The memory that a node reserves for the answer. `None`: the answer is too small to count.
    pub fn answer_bytes_max(&self) -> Option<usize> {
        self.describe().answer_bytes_max
    }
}

fn list_bytes(limit: u32, items_max: usize, item_bytes: usize) -> usize {
    (limit as usize).min(items_max).saturating_mul(item_bytes)
}
