//! How a client gets events, the changes by path that `keelfs watch` prints.
//!
//! The client sends one request after the other. Each asks for the events after some log entry, and waits at a node
//! until there are any. A node that cannot answer responds with a [`Gap`]:
//!
//! * `Gap::Future`: the log does not have that entry yet.
//! * `Gap::Gone`: the node keeps only the latest events, and has dropped the wanted ones. Another node may still have
//!   them, so the client asks all nodes before it passes this gap on to its caller.

use super::{ClusterClient, Route};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_fs::{LogIndex, SessionId};
use keelfs_protocol::{AwaitEvents, Events, Failure, Gap, wait_ms};
use std::time::{Duration, Instant};

/// The time limit of one request. If a node is silent for this long, the client moves to another node. A working node
/// that has no events responds after half of this time.
const POLL_TIME: Duration = Duration::from_secs(3);

impl ClusterClient {
    /// The events at or below a path that follow the entry `after`, without those of the session `except`. If nothing
    /// happens for a while, the list is empty. If `after` is `None`, this only returns the index of the newest entry.
    ///
    /// The inner `Err` says why no node has these events. The outer `Err` is a failure of the call.
    pub async fn events(
        &self,
        path: &Bytes,
        after: Option<LogIndex>,
        except: SessionId,
        deadline: Instant,
    ) -> Result<Result<Events, Gap>, Failure> {
        let request = |wait_ms| AwaitEvents { path: path.clone(), after, except, wait_ms };
        loop {
            let answer = self.ask(request, deadline.min(Instant::now() + POLL_TIME)).await;
            match answer {
                // `ask` reports any timeout as `NoMajority`. The caller's deadline has not passed, so ask again.
                Err(Failure::NoMajority) if Instant::now() < deadline => {}
                Ok(Err(gap @ Gap::Gone { .. })) => return Ok(self.events_of_any(request, gap).await),
                answer => return answer,
            }
        }
    }

    /// Ask all nodes, because another node may have a longer history than the node in use, which has this `gap`.
    async fn events_of_any(&self, request: impl Fn(u32) -> AwaitEvents, mut gap: Gap) -> Result<Events, Gap> {
        let nodes = self.inner.nodes.lock().all();
        let until = Instant::now() + POLL_TIME;
        let request = &request(wait_ms(until));
        let ask = |node| async move { self.try_at(&Route::Remote(node), request.clone(), &Bytes::new(), until).await };
        let mut answers: FuturesUnordered<_> = nodes.into_iter().map(ask).collect();
        while let Some(answer) = answers.next().await {
            match (answer, gap) {
                (Ok((Ok(events), _)), _) => return Ok(events),
                // Report the history that reaches furthest back.
                (Ok((Err(Gap::Gone { oldest }), _)), Gap::Gone { oldest: known }) if known <= oldest => {}
                (Ok((Err(other), _)), _) => gap = other,
                (Err(_silent), _) => {}
            }
        }
        Err(gap)
    }
}
