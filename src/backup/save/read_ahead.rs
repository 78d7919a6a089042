//! Reads the attributes and the contents of small files ahead, while a backup still writes earlier files.

use crate::archive::Segment;
use crate::backup::source::Source;
use crate::fs::{Attributes, Details, DirectoryEntry, FileKind};
use crate::proxy::{Failure, ask};
use bytes::Bytes;
use tokio_util::task::AbortOnDropHandle;

/// Files up to this size are read ahead.
const SMALL_BYTES: u64 = 128 << 10;

/// What was read ahead of a file.
pub(super) struct Prefetched {
    pub(super) entry: DirectoryEntry,
    pub(super) details: Details,
    /// The target of a symbolic link. Empty for other kinds.
    pub(super) target: Bytes,
    /// The content of a small file without holes.
    pub(super) content: Option<Bytes>,
    /// Set if the file is damaged on the disk of a stopped node: the ranges of the file that can still be read.
    pub(super) intact_parts: Option<Vec<Segment>>,
}

/// Read what is needed to write this entry, except the content of a file that is large or has holes.
pub(super) async fn prefetch(source: &Source, entry: &DirectoryEntry) -> Result<Prefetched, Failure> {
    let Attributes { ino, kind, size, allocated, .. } = entry.attributes;
    let target = match kind {
        FileKind::Symlink => source.ask(ask::read_link(ino)).await?,
        _ => Bytes::new(),
    };
    let intact_parts = if kind == FileKind::File { source.intact_parts(&entry.attributes).await? } else { None };
    let has_holes = allocated != size;
    let content = match kind {
        _ if intact_parts.is_some() => None,
        FileKind::File if size == 0 => Some(Bytes::new()),
        FileKind::File if size <= SMALL_BYTES && !has_holes => Some(source.bytes(ino, 0, size as u32).await?),
        _ => None,
    };
    let details = source.ask(ask::details(ino)).await?;
    Ok(Prefetched { entry: entry.clone(), details, target, content, intact_parts })
}

/// Run a read in a task of its own, so that it makes progress while the caller does other work.
///
/// A buffered stream polls its futures only while the caller waits for the next item. So without tasks, the reads ahead
/// would stand still while a large file is written. They would miss their deadlines. They would also keep their places
/// among the requests in flight on the connection, and the reads of the large file would wait for these places.
pub(in crate::backup) async fn in_task<T: Send + 'static>(read: impl Future<Output = T> + Send + 'static) -> T {
    AbortOnDropHandle::new(tokio::spawn(read)).await.expect("a read does not panic")
}
