//! Reads of a file, into a buffer of the caller or into the kernel's page cache.
//!
//! After a short read, the kernel lowers its size of the file. That size is wrong if the file has grown since the bytes
//! were read, so the mount then reads them again.

use super::position::Position;
use crate::abi::errno::{CallKind, of_failure};
use crate::files::overlay::PageRead;
use crate::operations::call::Call;
use crate::operations::coherence::SizeAtRead;
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::Ino;
use keelfs_proxy::{Failure, Freshness};

/// A file may grow without pause, so the last try is returned even if it is outgrown too. The kernel's size may then be
/// too low until the kernel next gets the attributes.
const PAGE_READ_TRIES: u32 = 3;

impl Call {
    pub async fn read(
        &self,
        from: Position,
        handle: u64,
        length: u32,
        page_read: Option<PageRead>,
    ) -> Result<Bytes, Errno> {
        self.check_may_read(from.ino, handle).await?;
        let read = match page_read {
            None => self.read_direct(from, length).await,
            Some(ref page_read) => self.read_pages(from, handle, length, page_read).await,
        };
        read.map_err(|failure| self.report_failed_read(from.ino, handle, &failure))
    }

    async fn read_direct(&self, from: Position, length: u32) -> Result<Bytes, Failure> {
        let file = self.cluster_ino(from.ino);
        match self.mounted.options.freshness {
            Freshness::Linearizable => self.proxy().read(file, from.offset, length, self.deadline).await,
            freshness @ (Freshness::Nearest | Freshness::Confirmed) => {
                let (_, bytes) = self.proxy().read_as(file, from.offset, length, freshness, self.deadline).await?;
                Ok(bytes)
            }
        }
    }

    async fn read_pages(
        &self,
        from: Position,
        handle: u64,
        length: u32,
        page_read: &PageRead,
    ) -> Result<Bytes, Failure> {
        let Position { ino, offset } = from;
        // The pages must not be written back if one of their mappers loses a lock.
        self.record_caller_and_openers_as_mappers(ino, handle).await;

        let file = self.cluster_ino(ino);
        let freshness = self.mounted.options.freshness;
        let mut tries = 0;
        loop {
            let (head, bytes) = self.proxy().read_as(file, offset, length, freshness, self.deadline).await?;
            tries += 1;
            let is_short = bytes.len() < length as usize;
            if is_short {
                let size = self.prepare_short_read_reply(ino, offset, &head).await;
                if size == SizeAtRead::Outgrown && tries < PAGE_READ_TRIES {
                    continue;
                }
            }
            page_read.completed(u64::from(length), &bytes, head.version);
            return Ok(bytes);
        }
    }

    /// The cluster deletes an open orphan when the session that opened it ends. The caller has then lost its changes.
    fn report_failed_read(&self, ino: Ino, handle: u64, failure: &Failure) -> Errno {
        let errno = of_failure(failure, CallKind::Query);
        self.record_loss_if_deleted(ino, handle, errno);
        errno
    }
}
