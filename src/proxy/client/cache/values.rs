//! What the cache stores, and about how much memory each value needs.

use bytes::Bytes;
use keelfs_fs::{Answer, DirectoryEntry, Ino, Object, Query, Refusal};
use keelfs_protocol::{FileRange, Head};
use quick_cache::Weighter;
use std::sync::Arc;

const ENTRY_BYTES: usize = size_of::<DirectoryEntry>() + 64;
const OBJECT_BYTES: usize = size_of::<Object>() + 32;
/// A cached answer without its variable parts.
pub(super) const ANSWER_BYTES: usize = 400;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    Answer(Query),
    /// The [`Value::Bytes`] of the piece of a file with this number.
    Piece(Ino, u64),
    /// The [`Value::Bytes`] of exactly this range.
    Range(FileRange),
    /// The last read that has fetched only a part of this piece ([`Value::Miss`]).
    LastMiss(Ino, u64),
    /// The version and the size that the last fetch from this file has returned ([`Value::Head`]).
    Head(Ino),
}

pub(crate) struct Cached {
    /// By the logical clock.
    pub(crate) requested_at: u64,
    pub(crate) dependencies: Arc<[Object]>,
    pub(crate) value: Value,
}

pub(crate) enum Value {
    Answer(Result<Answer, Refusal>),
    Bytes(Head, Bytes),
    /// The offset at which the fetched range ended, and the size of the file then.
    Miss {
        end: u64,
        file_bytes: u64,
    },
    Head(Head),
}

#[derive(Clone)]
pub(crate) struct Weight;

impl Weighter<Key, Arc<Cached>> for Weight {
    fn weight(&self, _: &Key, cached: &Arc<Cached>) -> u64 {
        let bytes = match &cached.value {
            Value::Answer(Ok(Answer::Bytes(bytes))) | Value::Bytes(_, bytes) => bytes.len(),
            Value::Answer(Ok(Answer::Directory { entries, .. })) => entries.len() * ENTRY_BYTES,
            // A snapshot has the attributes of a directory, and up to two names.
            Value::Answer(Ok(Answer::Snapshots(all))) => all.len() * 2 * ENTRY_BYTES,
            Value::Answer(_) | Value::Miss { .. } | Value::Head(_) => 0,
        };
        (ANSWER_BYTES + cached.dependencies.len() * OBJECT_BYTES + bytes) as u64
    }
}
