//! Reads the attributes and the contents of small files ahead, while a backup still writes earlier files.
//!
//! A [backup](super) writes one file after the other into its archive. If it also read them one by one from a cluster,
//! it would wait for several round trips for each file, however small. So it reads many files at a time.

use crate::source::{Integrity, Source};
use bytes::Bytes;
use keelfs_archive::Segment;
use keelfs_fs::{Attributes, Details, DirectoryEntry, FileKind};
use keelfs_proxy::{Failure, ask};

/// Files up to this size are read ahead.
const SMALL_BYTES: u64 = 128 << 10;

/// What was read ahead of a file.
pub(super) struct Prefetched {
    pub(super) entry: DirectoryEntry,
    pub(super) details: Details,
    pub(super) data: Data,
}

/// What was read ahead of a file's data.
pub(super) enum Data {
    /// The target of a symbolic link.
    LinkTarget(Bytes),
    /// The whole content of a small regular file without holes.
    Content(Bytes),
    /// The file is large or has holes, or is of a kind that has no data.
    NotRead,
    /// Only these ranges can still be read. That happens only on the disk of a stopped node, which cannot repair the
    /// data from other nodes.
    Damaged { intact_parts: Vec<Segment> },
}

/// Read what is needed to write this entry, except the content of a file that is large or has holes.
pub(super) async fn prefetch(source: &Source, entry: &DirectoryEntry) -> Result<Prefetched, Failure> {
    let Attributes { ino, kind, .. } = entry.attributes;
    let data = match kind {
        FileKind::Symlink => Data::LinkTarget(source.ask(ask::read_link(ino)).await?),
        FileKind::File => prefetch_content(source, &entry.attributes).await?,
        _ => Data::NotRead,
    };
    let details = source.ask(ask::details(ino)).await?;
    Ok(Prefetched { entry: entry.clone(), details, data })
}

async fn prefetch_content(source: &Source, file: &Attributes) -> Result<Data, Failure> {
    if let Integrity::Damaged { intact_parts } = source.check_integrity(file).await? {
        return Ok(Data::Damaged { intact_parts });
    }
    let has_holes = file.allocated != file.size;
    Ok(match file.size {
        0 => Data::Content(Bytes::new()),
        size if size > SMALL_BYTES || has_holes => Data::NotRead,
        size => Data::Content(source.bytes(file.ino, 0, size as u32).await?),
    })
}
