//! How a client reads a file while it has a lease.
//!
//! The first of these sources that has the bytes serves the read:
//!
//! 1. the [cache](super::contents);
//! 2. the cache again, after the [read-ahead](super::ahead) that is in flight for these bytes;
//! 3. with a [`Baseline`], a read at the node that may be stale;
//! 4. a linearizable read at the node of the lease.
//!
//! Step 3 spares a read the wait until this client's own write to other bytes of the file is durable.

use super::ClusterClient;
use super::cache::Cache;
use super::contents::{Baseline, Needs};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use keelfs_fs::Refusal;
use keelfs_protocol::{FileRange, Freshness, Head, LeasedHead, LeasedRead, ReadFile};
use std::sync::Arc;
use std::time::Instant;
use tokio::time::timeout_at;

impl ClusterClient {
    /// `None`: there is no lease, or its node has not sent the whole range. The caller must then read without the
    /// lease.
    pub(crate) async fn read_with_lease(
        &self,
        cache: &Arc<Cache>,
        range: FileRange,
        needs: Needs,
        deadline: Instant,
    ) -> Option<Result<(Head, Bytes), Refusal>> {
        // Steps 1 and 2.
        let mut read = cache.read(range, needs);
        if read.is_none() {
            let fetches = cache.ahead.fetches(range);
            if !fetches.is_empty() {
                let _ = timeout_at(deadline.into(), join_all(fetches)).await;
                read = cache.read(range, needs);
                if read.is_none() {
                    // The bytes that were read ahead are outdated or evicted already.
                    cache.ahead.forget(range);
                }
            }
        }

        // Steps 3 and 4. Step 3 may return an old `Head`. Both futures are boxed because they are large, and a read
        // from memory does not need them.
        if read.is_none() && needs == Needs::Bytes {
            read = Box::pin(self.fetch_unchanged(cache, range, deadline)).await;
        }
        let result = match read {
            Some(read) => Ok(read),
            None => Box::pin(self.fetch(cache, range, deadline)).await?,
        };

        if let Ok((head, _)) = &result {
            cache.ahead.follow_read(range, head.size, |window| self.fetch_window(cache, window, needs));
        }
        Some(result)
    }

    /// Step 4. It may fetch the bytes around the range too.
    async fn fetch(
        &self,
        cache: &Cache,
        range: FileRange,
        deadline: Instant,
    ) -> Option<Result<(Head, Bytes), Refusal>> {
        let fill = cache.begin_fill()?;
        let fetched = cache.range_to_fetch(range);
        let request = |wait_ms| LeasedRead { range: fetched, wait_ms };
        let (leased, bytes) = self.ask_at(fill.node, request, deadline).await?;
        let LeasedHead { head, dependencies } = match leased {
            Ok(leased) => leased,
            // The caller's read without the lease tries again.
            Err(Refusal::VersionMismatch { .. }) => return None,
            Err(refusal) => return Some(Err(refusal)),
        };
        if let Some(dependencies) = dependencies {
            cache.store_bytes(fill, fetched, head, &bytes, &dependencies);
        }
        let part = part_of(&bytes, fetched, range);
        // The part may be incomplete, because one response has a limited size.
        (part.len() == range.bytes_in(head)).then_some(Ok((head, part)))
    }

    /// Step 3. `None`: there is no baseline, or the node has not sent the whole range.
    async fn fetch_unchanged(&self, cache: &Cache, range: FileRange, deadline: Instant) -> Option<(Head, Bytes)> {
        let Baseline { fill, version, dependencies } = cache.baseline(range)?;
        let fetched = cache.range_to_fetch(range);
        let request = |wait_ms| ReadFile { range: fetched, freshness: Freshness::Nearest, wait_ms };
        let (answer, bytes) = self.ask_at(fill.node, request, deadline).await?;
        // A node that has just restarted may have a state from before the baseline.
        let head = answer.ok().filter(|head| head.version >= version)?;
        cache.store_bytes(fill, fetched, head, &bytes, &dependencies);
        let part = part_of(&bytes, fetched, range);
        // A shorter part would tell the caller that the file ends there, but the write in flight may have extended the
        // file.
        (part.len() == range.length as usize).then_some((head, part))
    }

    /// Start a task that reads a window into the cache. `None`: its first byte is cached already, or there is no lease.
    fn fetch_window(&self, cache: &Arc<Cache>, window: FileRange, needs: Needs) -> Option<BoxFuture<'static, ()>> {
        let fill = cache.begin_fill()?;
        if cache.has_byte(window.ino, window.offset, needs) {
            return None;
        }
        let client = self.clone();
        let cache = cache.clone();
        let task = tokio::spawn(async move {
            let begun = Instant::now();
            let fetched = client.read_ahead(fill.node, window).await;
            if let Some((LeasedHead { head, dependencies: Some(dependencies) }, bytes)) = fetched {
                cache.store_bytes(fill, window, head, &bytes, &dependencies);
                if !cache.has_byte(window.ino, window.offset, needs) {
                    cache.ahead.note_useless_window(begun.elapsed());
                }
            }
        });
        Some(task.map(drop).boxed())
    }
}

/// The part of `wanted` that is among the `bytes` of the range `fetched`.
fn part_of(bytes: &Bytes, fetched: FileRange, wanted: FileRange) -> Bytes {
    let position = |offset: u64| (offset - fetched.offset).min(bytes.len() as u64) as usize;
    bytes.slice(position(wanted.offset)..position(wanted.end()))
}
