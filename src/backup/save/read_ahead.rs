//! Reads the attributes and the contents of small files ahead, while a backup still writes earlier files.
//!
//! A [backup](super) writes one file after the other into its archive. If it also read them one by one from a cluster,
//! it would wait for several round trips for each file, however small. So it reads many files at a time.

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
    /// The ranges that can still be read, if the file is damaged. That is set only if the backup reads the disk of a
    /// stopped node, which cannot repair the data from other nodes.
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
/// The callers keep their reads ahead in a buffered stream, which polls its futures only while the caller waits for the
/// next item. So without tasks, these reads would stand still while a large file is written, and their requests would
/// time out. A connection also allows only so many requests in flight. The stalled reads would keep their places among
/// these requests, and the reads of the large file would wait for a place.
pub(in crate::backup) async fn in_task<T: Send + 'static>(read: impl Future<Output = T> + Send + 'static) -> T {
    AbortOnDropHandle::new(tokio::spawn(read)).await.expect("a read does not panic")
}
