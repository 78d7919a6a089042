//! How a front end reads files.
//!
//! The bytes come from the cache or from a node, never from the shadow. So a read first waits until the cluster has the
//! queued changes that may alter its bytes.

use crate::Proxy;
use crate::client::contents::Needs;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use keelfs_fs::{Ino, Refusal};
use keelfs_protocol::{Failure, FileRange, Freshness, Head};
use std::time::Instant;

impl Proxy {
    /// Up to `length` bytes of a file from `offset`, linearizable. Holes are zeros. The result is shorter only at the
    /// end of the file.
    pub async fn read(&self, ino: Ino, offset: u64, length: u32, deadline: Instant) -> Result<Bytes, Failure> {
        let range = FileRange { ino, offset, length };
        let read = || self.read_cluster(range, Freshness::Linearizable, Needs::Bytes, deadline);
        if let Some(behind) = self.behind.get() {
            if behind.may_pass_queue(range) {
                let (_, bytes) = read().await?;
                // A short read has found the end of the file, which a queued write may have moved.
                if bytes.len() == length as usize {
                    return Ok(bytes);
                }
            }
            behind.wait_for_changes_of(ino, deadline).await?;
        }
        let (_, bytes) = read().await?;
        Ok(bytes)
    }

    /// As [`Proxy::read`], with a choice of freshness. Also returns the version and size of the file. All bytes are of
    /// that version. If the file changes during each attempt, this is refused as `VersionMismatch`.
    #[inline(never)]
    pub fn read_as(
        &self,
        ino: Ino,
        offset: u64,
        length: u32,
        freshness: Freshness,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(Head, Bytes), Failure>> {
        Box::pin(async move {
            if let Some(behind) = self.behind.get() {
                behind.wait_for_changes_of(ino, deadline).await?;
            }
            self.read_cluster(FileRange { ino, offset, length }, freshness, Needs::BytesAndHead, deadline).await
        })
    }

    /// Read what the cluster has, regardless of queued changes.
    #[inline(never)]
    fn read_cluster(
        &self,
        range: FileRange,
        freshness: Freshness,
        needs: Needs,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(Head, Bytes), Failure>> {
        Box::pin(async move {
            if freshness == Freshness::Linearizable
                && let Some(cache) = self.shared.cache.get()
            {
                let under_lease = self.shared.client.read_with_lease(cache, range, needs, deadline).await;
                if let Some(read) = under_lease {
                    return Ok(read?);
                }
            }

            // Retry only for half of the time. Otherwise the last attempt would run into the deadline, and the error
            // would blame the cluster instead of the changing file.
            let retry_until = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
            loop {
                // The future is boxed because it is large, and a read from memory does not need it.
                match Box::pin(self.read_one_version(range, freshness, deadline)).await {
                    Err(Failure::Refused(Refusal::VersionMismatch { .. })) if Instant::now() < retry_until => {}
                    read => return read,
                }
            }
        })
    }

    /// Read a range with as many requests as it needs. Refused as `VersionMismatch` if the file changes between two of
    /// them.
    async fn read_one_version(
        &self,
        range: FileRange,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<(Head, Bytes), Failure> {
        // Each request gets the whole time, because a slow link may need longer for all of them.
        let time = deadline.saturating_duration_since(Instant::now());
        let (head, first) = self.shared.client.read(range, freshness, deadline).await?;
        let wanted = range.bytes_in(head);
        if first.len() >= wanted {
            return Ok((head, first));
        }

        let mut bytes = BytesMut::from(&first[..]);
        while bytes.len() < wanted {
            let offset = range.offset + bytes.len() as u64;
            let length = range.length - bytes.len() as u32;
            let rest = FileRange { ino: range.ino, offset, length };
            let (next_head, more) = self.shared.client.read(rest, freshness, Instant::now() + time).await?;
            // An empty response is refused too, or the loop would never end.
            if next_head != head || more.is_empty() {
                return Err(Refusal::VersionMismatch { current: next_head.version }.into());
            }
            bytes.extend_from_slice(&more);
        }
        Ok((head, bytes.freeze()))
    }
}
