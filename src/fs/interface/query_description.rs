//! The properties of a query that are known without answering it, in one table: [`Query::describe`]. No property has a
//! default, so a new query compiles only when all its properties are decided.
//!
//! `State::dependencies` lists the queries that a mount may cache, and `Shadow::answer` those that a shadow answers. A
//! new query need not be added there, because a mount sends all other queries to a node.

use super::query::Query;
use super::types::{Ino, Name};
use AnswerSize::{AtMost, Small};
use Origin::{FirstRelease, LaterRelease};
use QueryCost::{Cheap, Costly};
use keelfs_base::limits::{
    DIFFERENCES_ANSWER_PATH_BYTES_MAX, DIFFERENCES_ANSWER_STEPS_MAX, DIRECTORY_ANSWER_ENTRIES_MAX,
    LOCK_ANSWER_ENTRIES_MAX, LOCK_ANSWER_PATH_BYTES_MAX, LOCKS_PER_INODE_MAX, PATH_BYTES_MAX, QUOTAS_ANSWER_MAX,
    SESSION_ANSWER_ENTRIES_MAX, SESSION_LABEL_BYTES_MAX, SNAPSHOTS_MAX, XATTR_VALUE_BYTES_MAX, XATTRS_BYTES_MAX,
};

// Upper estimates of the sizes of answers and their parts, in bytes.

/// One entry of a directory: a name of full length, and attributes.
const ENTRY_BYTES: usize = 512;
/// One item of another list, without its texts.
const ITEM_BYTES: usize = 100;
const SESSION_BYTES: usize = SESSION_LABEL_BYTES_MAX + ITEM_BYTES;
/// One quota: a path of full length, and numbers.
const QUOTA_BYTES: usize = PATH_BYTES_MAX + 64;

/// A page ends only after a whole inode, so it may exceed its limit by all the locks of one inode.
const LOCKS_BYTES: usize = LOCK_ANSWER_PATH_BYTES_MAX + (LOCK_ANSWER_ENTRIES_MAX + LOCKS_PER_INODE_MAX) * ITEM_BYTES;
/// The largest list of snapshots or schedules. A snapshot has two names, its own and its schedule's, and attributes.
const SNAPSHOTS_BYTES: usize = SNAPSHOTS_MAX * 2 * ENTRY_BYTES;
const DIFFERENCES_BYTES: usize = DIFFERENCES_ANSWER_PATH_BYTES_MAX + DIFFERENCES_ANSWER_STEPS_MAX * ITEM_BYTES;

pub(crate) struct QueryDescription<'a> {
    origin: Origin,
    cost: QueryCost,
    size: AnswerSize,
    pub needs: Needs<'a>,
}

enum Origin {
    FirstRelease,
    /// Every new query has this origin.
    LaterRelease,
}

enum QueryCost {
    Cheap,
    Costly,
}

enum AnswerSize {
    Small,
    AtMost(usize),
}

/// The inodes whose queued changes the answer must contain. The node first recalls their delegations.
pub(crate) enum Needs<'a> {
    /// The answer may lack queued changes. For example, an operator needs the lists of locks and quotas most when a
    /// borrower hangs.
    Nothing,
    Inode(Ino),
    WithParent(Ino),
    /// The inode at this name, or the directory if the name is free.
    Name(Ino, &'a Name),
    /// The inode at which the walk of this path ends, and each directory that the walk leaves by `..`.
    /// `State::deepest_on` says why these suffice.
    Path(&'a [u8]),
    /// The directory, and the entries in the answer.
    Listing(Ino),
}

/// Build one row of the table.
fn since(origin: Origin, cost: QueryCost, size: AnswerSize, needs: Needs<'_>) -> QueryDescription<'_> {
    QueryDescription { origin, cost, size, needs }
}

impl Query {
    pub(crate) fn describe(&self) -> QueryDescription<'_> {
        match self {
            Query::Lookup { parent, name } => since(FirstRelease, Cheap, Small, Needs::Name(*parent, name)),
            Query::Resolve { path } => {
                // The walk does not refuse a path that is longer than `PATH_BYTES_MAX`.
                let cost = if path.len() > PATH_BYTES_MAX { Costly } else { Cheap };
                since(FirstRelease, cost, Small, Needs::Path(path))
            }
            Query::Attributes { ino }
            | Query::ReadLink { ino }
            | Query::TestLock { ino, .. }
            | Query::LockStanding { ino, .. } => since(FirstRelease, Cheap, Small, Needs::Inode(*ino)),
            Query::Parent { ino } => since(FirstRelease, Cheap, Small, Needs::WithParent(*ino)),
            // A listing in a snapshot may skip any number of hidden entries, whatever its limit.
            Query::ReadDirectory { ino, limit, .. } => {
                let cost = if ino.snapshot().is_some() { Costly } else { Cheap };
                let size = AtMost(list_bytes(*limit, DIRECTORY_ANSWER_ENTRIES_MAX, ENTRY_BYTES));
                since(FirstRelease, cost, size, Needs::Listing(*ino))
            }
            Query::Xattr { ino, .. } => since(FirstRelease, Cheap, AtMost(XATTR_VALUE_BYTES_MAX), Needs::Inode(*ino)),
            Query::ListXattrs { ino } => since(FirstRelease, Cheap, AtMost(XATTRS_BYTES_MAX), Needs::Inode(*ino)),
            // This answer can be large, but it is never sent to a client: the node uses it only to read the bytes.
            Query::Content { ino, .. } => since(FirstRelease, Costly, Small, Needs::Inode(*ino)),
            Query::Seek { ino, hole, .. } => {
                // To find a hole, the search may have to pass many adjacent extents.
                let cost = if *hole { Costly } else { Cheap };
                since(FirstRelease, cost, Small, Needs::Inode(*ino))
            }
            Query::Usage => since(FirstRelease, Cheap, Small, Needs::Nothing),
            Query::Sessions { limit, .. } => {
                let size = AtMost(list_bytes(*limit, SESSION_ANSWER_ENTRIES_MAX, SESSION_BYTES));
                since(LaterRelease, Costly, size, Needs::Nothing)
            }
            Query::Locks { .. } => since(LaterRelease, Costly, AtMost(LOCKS_BYTES), Needs::Nothing),
            Query::Quotas { limit, .. } => {
                let size = AtMost(list_bytes(*limit, QUOTAS_ANSWER_MAX, QUOTA_BYTES));
                since(LaterRelease, Costly, size, Needs::Nothing)
            }
            Query::Details { ino } => since(LaterRelease, Cheap, AtMost(XATTRS_BYTES_MAX), Needs::Inode(*ino)),
            Query::Path { ino } | Query::EmptyBlock { ino, .. } => {
                since(LaterRelease, Costly, Small, Needs::Inode(*ino))
            }
            Query::OmitsExpiring { .. } => since(LaterRelease, Cheap, Small, Needs::Nothing),
            Query::Snapshots { .. } => since(LaterRelease, Costly, AtMost(SNAPSHOTS_BYTES), Needs::Nothing),
            Query::SnapshotSettings => since(LaterRelease, Cheap, AtMost(SNAPSHOTS_BYTES), Needs::Nothing),
            Query::Differences { .. } => since(LaterRelease, Costly, AtMost(DIFFERENCES_BYTES), Needs::Nothing),
            Query::Space { .. }
            | Query::Delegations
            | Query::SnapshotSizes
            | Query::Losses
            | Query::Incidents
            | Query::HiddenSnapshots => since(LaterRelease, Costly, Small, Needs::Nothing),
        }
    }

    /// Whether the answer may take more than a few milliseconds.
    pub fn may_take_long(&self) -> bool {
        matches!(self.describe().cost, Costly)
    }

    /// Whether the query is so new that a node of an earlier, still supported release may be unable to decode it.
    pub fn is_newer_than_some_builds(&self) -> bool {
        matches!(self.describe().origin, LaterRelease)
    }

    /// The memory that a node reserves for the answer. `None`: the answer is too small to count.
    pub fn answer_bytes_max(&self) -> Option<usize> {
        match self.describe().size {
            Small => None,
            AtMost(bytes) => Some(bytes),
        }
    }
}

fn list_bytes(limit: u32, items_max: usize, item_bytes: usize) -> usize {
    (limit as usize).min(items_max).saturating_mul(item_bytes)
}
