//! Reads of a file, into a buffer of the caller or into the kernel's page cache.
//!
//! If a read of pages is *short*, which means that it returns fewer bytes than requested, the kernel lowers its size of
//! the file to the end of those bytes. That size is wrong if the file has grown since the bytes were read. So the mount
//! then reads them again.

use super::position::Position;
use crate::abi::errno::{CallKind, of_failure};
use crate::fencing::open_files::Mapper;
use crate::files::overlay::PageRead;
use crate::operations::call::Call;
use crate::operations::coherence::SizeAtRead;
use bytes::Bytes;
use fuser::Errno;
use keelfs_proxy::Freshness;

/// How often pages are read at most, if the file grows each time before the reply is sent. A file may grow without
/// pause, so the last try is returned even if it is outgrown too. The kernel's size may then be too low until the
/// kernel next gets the attributes.
const PAGE_READ_TRIES: u32 = 3;

impl Call {
    /// Read from a file. `page_read`: set if the bytes go into the kernel's page cache instead of a buffer of the
    /// caller.
    pub async fn read(
        &self,
        from: Position,
        handle: u64,
        length: u32,
        page_read: Option<PageRead>,
    ) -> Result<Bytes, Errno> {
        let Position { ino, offset } = from;
        self.check_may_read(ino, handle).await?;
        // A read of pages may come from a mapping. Record its process, in case that process later loses a lock.
        if page_read.is_some() {
            self.identify_mappers(ino, Some(Mapper { handle, tid: self.tid })).await;
        }

        let failed = |failure| {
            let errno = of_failure(&failure, CallKind::Query);
            self.note_failed_handle(ino, handle, errno);
            errno
        };
        // For a file in `.snapshots`, the kernel has another inode number than the cluster.
        let file = self.cluster_ino(ino);
        let freshness = self.mounted.options.freshness;
        // The usual read needs only the bytes. A read of pages also needs the file's version, to tell later whether the
        // pages are outdated. `read_as` returns that version, and also serves the other levels of consistency.
        if page_read.is_none() && freshness == Freshness::Linearizable {
            return self.proxy().read(file, offset, length, self.deadline).await.map_err(failed);
        }

        let mut tries = 0;
        loop {
            let read = self.proxy().read_as(file, offset, length, freshness, self.deadline).await;
            // `head` has the version and the size that the file had when these bytes were read.
            let (head, bytes) = read.map_err(failed)?;
            let Some(page_read) = &page_read else { return Ok(bytes) };
            tries += 1;
            let is_short = bytes.len() < length as usize;
            if is_short {
                let size = self.prepare_short_read_reply(ino, offset, &head).await;
                if size == SizeAtRead::Outgrown && tries < PAGE_READ_TRIES {
                    continue;
                }
            }
            // Record that the pages now contain all writes up to this version.
            page_read.completed(u64::from(length), &bytes, head.version);
            return Ok(bytes);
        }
    }
}
