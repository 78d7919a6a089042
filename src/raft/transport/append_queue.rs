//! AppendEntries requests on their way into openraft, in order.
//!
//! A leader sends the next request before it has the response to the last one. If one request overtook another here,
//! its response would be a conflict at an index that the leader later learns to match. openraft would treat this
//! follower as one that has lost its log.
//!
//! `Raft::stream_append` keeps the order, but takes only 64 requests ahead of the disk. So each request has a stream of
//! its own, which begins when the one before it has ended: openraft reads on only after it has queued a request.

use crate::base::errors::STOPPING;
use crate::base::types::{AppendRequest, AppendResult};
use crate::storage::machine::Raft;
use anyhow::Context;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use std::pin::pin;
use tokio::sync::oneshot;

#[derive(Default)]
pub struct AppendQueue {
    /// Closed when the latest request is in openraft's queue.
    latest: Mutex<Option<oneshot::Receiver<()>>>,
}

impl AppendQueue {
    /// Give a request its place now. Later ones wait until the future is polled or dropped.
    pub fn submit(
        &self,
        raft: Raft,
        request: AppendRequest,
    ) -> impl Future<Output = anyhow::Result<AppendResult>> + Send + use<> {
        let (turn, ended) = oneshot::channel();
        let previous = self.latest.lock().replace(ended);
        let input = stream::unfold((previous, Some(request), turn), async |(previous, request, turn)| {
            if let Some(previous) = previous {
                let _ = previous.await;
            }
            Some((request?, (None, None, turn)))
        });
        async move { Ok(pin!(raft.stream_append(input)).next().await.context(STOPPING)??) }
    }
}
