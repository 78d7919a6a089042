//! The append queue: a follower passes AppendEntries requests to openraft in the order of their arrival.
//!
//! A leader sends the next request before it has the response to the last one. If one request overtook another here,
//! its response would be a conflict at an index that the leader later learns to match. openraft would treat this
//! follower as one that has lost its log.
//!
//! `Raft::stream_append` keeps the order, but takes only 64 requests ahead of the disk. So each request has a stream of
//! its own, which yields the request only when the stream of the previous request has ended. openraft reads on in a
//! stream, and so finds its end, only after it has queued the request.

use crate::base::errors::STOPPING;
use crate::base::types::{AppendRequest, AppendResult};
use crate::storage::machine::Raft;
use anyhow::Context;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use std::pin::pin;
use tokio::sync::oneshot;

/// A chain of requests, in which each waits for the one before it.
#[derive(Default)]
pub struct AppendQueue {
    /// This channel closes when the latest request is in openraft's queue.
    latest: Mutex<Option<oneshot::Receiver<()>>>,
}

impl AppendQueue {
    /// Give a request its place in the order now. The future passes it to openraft, and returns the result. Later
    /// requests wait until the future is polled or dropped.
    pub fn submit(
        &self,
        raft: Raft,
        request: AppendRequest,
    ) -> impl Future<Output = anyhow::Result<AppendResult>> + Send + use<> {
        // Dropping `turn` closes the channel, which lets the next request proceed.
        let (turn, turn_ended) = oneshot::channel();
        let previous = self.latest.lock().replace(turn_ended);
        // The first step of the stream waits for the previous request, and yields this one. The second step has no
        // request left, so it ends the stream and drops `turn`.
        let input = stream::unfold((previous, Some(request), turn), async |(previous, request, turn)| {
            if let Some(previous) = previous {
                let _ = previous.await;
            }
            let request = request?;
            Some((request, (None, None, turn)))
        });
        async move { Ok(pin!(raft.stream_append(input)).next().await.context(STOPPING)??) }
    }
}
