//! How a client gets events.
//!
//! A node keeps only the latest events. Another node may have older ones, so the client asks all nodes before it passes
//! a `Gap::Gone` on to its caller.

use super::{ClusterClient, Route};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_fs::{LogIndex, SessionId};
use keelfs_protocol::{AwaitEvents, Events, Failure, Gap, wait_ms};
use std::time::{Duration, Instant};

/// The time limit of one request. If a node is silent for this long, the client moves to another node.
const POLL_TIME: Duration = Duration::from_secs(3);

impl ClusterClient {
    /// The events at or below a path that follow the entry `after`, without those of the session `except`. If nothing
    /// happens for a while, the list is empty. If `after` is `None`, this only returns the index of the newest entry.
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
                // `ask` reports any timeout as `NoMajority`.
                Err(Failure::NoMajority) if Instant::now() < deadline => {}
                Ok(Err(gap @ Gap::Gone { .. })) => return Ok(self.events_of_any(request, gap).await),
                answer => return answer,
            }
        }
    }

    /// `gap` is that of the node in use.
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
