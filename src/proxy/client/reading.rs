//! How a client with a lease reads a file: from its [cache](super::contents), or else from the node of the lease.

use super::Client;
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

impl Client {
    /// `None`: there is no lease, or the file is too busy.
    pub(crate) async fn read_with_lease(
        &self,
        cache: &Arc<Cache>,
        range: FileRange,
        needs: Needs,
        deadline: Instant,
    ) -> Option<Result<(Head, Bytes), Refusal>> {
        let mut read = cache.read(range, needs);
        if read.is_none()
            && let fetches = cache.ahead.fetches(range)
            && !fetches.is_empty()
        {
            let _ = timeout_at(deadline.into(), join_all(fetches)).await;
            read = cache.read(range, needs);
            if read.is_none() {
                cache.ahead.forget(range);
            }
        }
        if read.is_none() && needs == Needs::Bytes {
            // Boxed, as below: a read from memory does not need this large future.
            read = Box::pin(self.fetch_unchanged(cache, range, deadline)).await;
        }
        let read = match read {
            Some(read) => Ok(read),
            None => Box::pin(self.fetch(cache, range, deadline)).await?,
        };
        if let Ok((head, _)) = &read {
            cache.ahead.follow(range, head.size, |window| self.fetch_window(cache, window, needs));
        }
        Some(read)
    }

    async fn fetch(
        &self,
        cache: &Cache,
        range: FileRange,
        deadline: Instant,
    ) -> Option<Result<(Head, Bytes), Refusal>> {
        let fill = cache.begin_fill()?;
        let fetched = cache.range_to_fetch(range);
        let ask = |wait_ms| LeasedRead { range: fetched, wait_ms };
        let (leased, bytes) = self.ask_at(fill.node, ask, deadline).await?;
        let LeasedHead { head, dependencies } = match leased {
            Ok(leased) => leased,
            Err(Refusal::VersionMismatch { .. }) => return None,
            Err(refusal) => return Some(Err(refusal)),
        };
        if let Some(dependencies) = dependencies {
            cache.keep_bytes(fill, fetched, head, &bytes, &dependencies);
        }
        let part = part_of(&bytes, fetched, range);
        // A node sends a limited number of bytes at once.
        (part.len() == range.bytes_in(head)).then_some(Ok((head, part)))
    }

    /// Fetch bytes beside a write in flight. For [`Client::fetch`], the node would wait until that write is durable. But
    /// bytes that have not changed since a [`Baseline`] are right in every later state.
    async fn fetch_unchanged(&self, cache: &Cache, range: FileRange, deadline: Instant) -> Option<(Head, Bytes)> {
        let Baseline { fill, version, dependencies } = cache.baseline(range)?;
        let fetched = cache.range_to_fetch(range);
        let ask = |wait_ms| ReadFile { range: fetched, freshness: Freshness::Nearest, wait_ms };
        let (head, bytes) = self.ask_at(fill.node, ask, deadline).await?;
        // A node that has just restarted may have an earlier state.
        let head = head.ok().filter(|head| head.version >= version)?;
        cache.keep_bytes(fill, fetched, head, &bytes, &dependencies);
        let part = part_of(&bytes, fetched, range);
        (part.len() == range.length as usize).then_some((head, part))
    }

    /// Start to read a window into the cache. `None`: it is kept already, or there is no lease.
    fn fetch_window(&self, cache: &Arc<Cache>, window: FileRange, needs: Needs) -> Option<BoxFuture<'static, ()>> {
        let fill = cache.begin_fill().filter(|_| !cache.has_byte(window.ino, window.offset, needs))?;
        let (client, cache) = (self.clone(), cache.clone());
        let task = tokio::spawn(async move {
            let (LeasedHead { head, dependencies }, bytes) = client.read_ahead(fill.node, window).await?;
            dependencies.map(|dependencies| cache.keep_bytes(fill, window, head, &bytes, &dependencies))
        });
        Some(task.map(drop).boxed())
    }
}

/// What the response for the range `fetched` has of the range `wanted`.
fn part_of(bytes: &Bytes, fetched: FileRange, wanted: FileRange) -> Bytes {
    let position = |offset: u64| (offset - fetched.offset).min(bytes.len() as u64) as usize;
    bytes.slice(position(wanted.offset)..position(wanted.end()))
}
