//! Reads the attributes and the contents of small files ahead. One by one, each file would cost several round trips,
//! however small.

use crate::source::{Integrity, Source};
use bytes::Bytes;
use keelfs_archive::Segment;
use keelfs_fs::{Attributes, Details, DirectoryEntry, FileKind};
use keelfs_proxy::{Failure, ask};

const SMALL_BYTES: u64 = 128 << 10;

pub(super) struct Prefetched {
    pub(super) entry: DirectoryEntry,
    pub(super) details: Details,
    pub(super) data: Data,
}

pub(super) enum Data {
    LinkTarget(Bytes),
    /// The whole content of a small regular file without holes.
    Content(Bytes),
    /// The file is large or has holes, or is of a kind that has no data.
    NotRead,
    /// Only these ranges can still be read.
    Damaged {
        intact_parts: Vec<Segment>,
    },
}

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
