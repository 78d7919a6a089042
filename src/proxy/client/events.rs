//! How a client gets events: one request after the other, each of which waits at a node until there are some.

use super::{Client, Route};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_fs::{LogIndex, Refusal, SessionId};
use keelfs_protocol::{AwaitEvents, Events, Failure, Gap, TryError, wait_ms};
use std::time::{Duration, Instant};

/// A node that is silent for so long is left. One without events responds after half of it.
const POLL_TIME: Duration = Duration::from_secs(3);

impl Client {
    /// The next events at or below a path, or none after a while. `after`: `None` only asks for the newest entry.
    /// Refused as `Unsupported` if all nodes run earlier releases.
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
            return match answer {
                Err(Failure::NoMajority) if Instant::now() < deadline => continue,
                Ok(Err(Gap::Gone { .. })) | Err(Failure::Refused(Refusal::Unsupported)) => {
                    self.events_of_any(request, answer).await
                }
                answer => answer,
            };
        }
    }

    /// The node in use lacks the events. Another one may have a longer history, or a newer release.
    async fn events_of_any(
        &self,
        request: impl Fn(u32) -> AwaitEvents,
        mut best: Result<Result<Events, Gap>, Failure>,
    ) -> Result<Result<Events, Gap>, Failure> {
        let (nodes, until) = (self.inner.nodes.lock().all(), Instant::now() + POLL_TIME);
        let request = &request(wait_ms(until));
        let ask = |node| async move { self.try_at(&Route::Remote(node), request.clone(), &Bytes::new(), until).await };
        let mut answers: FuturesUnordered<_> = nodes.into_iter().map(ask).collect();
        while let Some(answer) = answers.next().await {
            match (answer.map(|(answer, _)| answer), &best) {
                (Ok(Err(Gap::Gone { oldest })), Ok(Err(Gap::Gone { oldest: known }))) if oldest >= *known => {}
                (Ok(Err(gap)), _) => best = Ok(Err(gap)),
                (Ok(events), _) => return Ok(events),
                (Err(TryError::Unsupported), _) | (Err(_), Ok(_)) => {}
                // It may be the only one that was upgraded.
                (Err(_), Err(_)) => best = Err(Failure::NoMajority),
            }
        }
        best
    }
}
