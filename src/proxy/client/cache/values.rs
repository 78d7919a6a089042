//! What the cache stores, and how much memory each value needs.
//!
//! The [cache](super) is one map from [`Key`] to [`Cached`], with a limit in bytes. It has the answers to queries, the
//! contents of files, and notes about earlier reads, by which the client decides how to fetch further contents. A
//! change removes nothing from the map. Instead, each value carries what is needed to recognize it as outdated.

use bytes::Bytes;
use keelfs_fs::{Answer, DirectoryEntry, Ino, Object, Query, Refusal};
use keelfs_protocol::{FileRange, Head};
use quick_cache::Weighter;
use std::sync::Arc;

/// About how many bytes an entry of a listing needs.
const ENTRY_BYTES: usize = size_of::<DirectoryEntry>() + 64;
/// About how many bytes a dependency needs.
const OBJECT_BYTES: usize = size_of::<Object>() + 32;
/// About how many bytes a cached answer needs beside its variable parts.
pub(super) const ANSWER_BYTES: usize = 400;

/// What a cached value is about. All keys but `Answer` are for the contents of files, which are
/// cached in numbered *pieces* of a fixed size, or as single ranges.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    /// The [`Value::Answer`] to this query.
    Answer(Query),
    /// The [`Value::Bytes`] of the piece of a file with this number.
    Piece(Ino, u64),
    /// The [`Value::Bytes`] of exactly this range.
    Range(FileRange),
    /// The last read that has fetched only a part of this piece ([`Value::Miss`]). A second such read may show that the
    /// whole piece is worth fetching.
    LastMiss(Ino, u64),
    /// The version and the size that the last fetch from this file has returned ([`Value::Head`]).
    Head(Ino),
}

/// A cached value. It is outdated if one of its `dependencies` was touched after `requested_at`.
pub(crate) struct Cached {
    /// When the value was requested, by the cache's *logical clock*, a counter that rises with each invalidation.
    pub(crate) requested_at: u64,
    /// The inodes and names whose change would outdate the value.
    pub(crate) dependencies: Arc<[Object]>,
    pub(crate) value: Value,
}

/// The value for a [`Key`].
pub(crate) enum Value {
    Answer(Result<Answer, Refusal>),
    /// Bytes of a file, with the version and the size that the file had when they were read.
    Bytes(Head, Bytes),
    /// The offset at which the fetched range ended, and the size of the file then.
    Miss {
        end: u64,
        file_bytes: u64,
    },
    Head(Head),
}

/// Estimates the bytes of a cached value, for eviction.
#[derive(Clone)]
pub(crate) struct Weight;

impl Weighter<Key, Arc<Cached>> for Weight {
    fn weight(&self, _: &Key, cached: &Arc<Cached>) -> u64 {
        let bytes = match &cached.value {
            Value::Answer(Ok(Answer::Bytes(bytes))) | Value::Bytes(_, bytes) => bytes.len(),
            Value::Answer(Ok(Answer::Directory { entries, .. })) => entries.len() * ENTRY_BYTES,
            // A snapshot counts as two entries of a listing. It has the attributes of a directory, and up to two names.
            Value::Answer(Ok(Answer::Snapshots(all))) => all.len() * 2 * ENTRY_BYTES,
            Value::Answer(_) | Value::Miss { .. } | Value::Head(_) => 0,
        };
        (ANSWER_BYTES + cached.dependencies.len() * OBJECT_BYTES + bytes) as u64
    }
}
