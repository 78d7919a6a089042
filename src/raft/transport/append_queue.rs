//! The append queue: a follower passes AppendEntries requests to openraft in the order of their arrival.
//!
//! Suppose that the request with entry 43 overtook the one with entry 42 within the follower. The leader would read
//! first that the follower has entry 42, and then that it lacks entry 42. It would conclude that the follower has lost
//! its log.
//!
//! openraft's `Raft::stream_append` keeps the order of a stream of requests. But it lets only 64 requests of one stream
//! wait for the disk, and a follower with a slow disk must take many more (see `REQUESTS_MAX` in `pipeline.rs`). So
//! each request gets a stream of its own, and these streams form a chain:
//!
//! 1. A stream waits until the stream of the previous request has ended, and then yields its request.
//! 2. openraft puts the request into its own queue, and only then polls the stream again.
//! 3. The stream ends, which lets the next stream yield its request.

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
    /// This channel closes when the latest request is in openraft's queue.
    latest: Mutex<Option<oneshot::Receiver<()>>>,
}

impl AppendQueue {
    /// Give a request its place in the order now. The returned future passes the request to openraft, and returns the
    /// result. Later requests wait until that future is polled or dropped.
    pub fn submit(
        &self,
        raft: Raft,
        request: AppendRequest,
    ) -> impl Future<Output = anyhow::Result<AppendResult>> + Send + use<> {
        let (turn, turn_ended) = oneshot::channel();
        let previous = self.latest.lock().replace(turn_ended);
        // The second call of the closure ends the stream and drops `turn`, which lets the next request proceed.
        let input = stream::unfold((previous, Some(request), turn), async |(previous, request, turn)| {
            if let Some(previous) = previous {
                // Nothing is ever sent, so this returns when the channel closes.
                let _ = previous.await;
            }
            let request = request?;
            let state_of_second_call = (None, None, turn);
            Some((request, state_of_second_call))
        });
        async move {
            let mut results = pin!(raft.stream_append(input));
            // There is no result if Raft stops first.
            let result = results.next().await.context(STOPPING)?;
            Ok(result?)
        }
    }
}
