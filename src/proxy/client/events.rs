//! How a client gets events, the changes by path that `keelfs watch` prints.
//!
//! The client sends one request after the other, and each waits at a node until there are events. A node keeps only the
//! latest events. So if the node in use no longer has the wanted ones, the client asks all nodes before it reports a
//! gap.

use super::{Client, Route};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_fs::{LogIndex, Refusal, SessionId};
use keelfs_protocol::{AwaitEvents, Events, Failure, Gap, TryError, wait_ms};
use std::time::{Duration, Instant};

/// The time of one request. A node that is silent for this long is left. A node without events responds after half of
/// it.
const POLL_TIME: Duration = Duration::from_secs(3);

impl Client {
    /// The events at or below a path that follow the entry `after`, without those of the session `except`. If nothing
    /// happens for a while, the list is empty. If `after` is `None`, this only returns the index of the newest entry.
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
            match answer {
                Err(Failure::NoMajority) if Instant::now() < deadline => {}
                Ok(Err(Gap::Gone { .. })) | Err(Failure::Refused(Refusal::Unsupported)) => {
                    return self.events_of_any(request, answer).await;
                }
                answer => return answer,
            }
        }
    }

    /// Ask all nodes, because another node may have a longer history or a newer release than the node in use. `best`
    /// begins as the result of that node, and is returned if no node has the events.
    async fn events_of_any(
        &self,
        request: impl Fn(u32) -> AwaitEvents,
        mut best: Result<Result<Events, Gap>, Failure>,
    ) -> Result<Result<Events, Gap>, Failure> {
        let nodes = self.inner.nodes.lock().all();
        let until = Instant::now() + POLL_TIME;
        let request = &request(wait_ms(until));
        let ask = |node| async move { self.try_at(&Route::Remote(node), request.clone(), &Bytes::new(), until).await };
        let mut answers: FuturesUnordered<_> = nodes.into_iter().map(ask).collect();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok((Ok(events), _)) => return Ok(Ok(events)),
                Ok((Err(gap), _)) => {
                    // Of two nodes that have dropped the events, the one with the longer history counts.
                    let knows_longer_history = matches!(
                        (gap, &best),
                        (Gap::Gone { oldest }, Ok(Err(Gap::Gone { oldest: known }))) if *known <= oldest
                    );
                    if !knows_longer_history {
                        best = Ok(Err(gap));
                    }
                }
                Err(TryError::Unsupported) => {}
                // The node that has failed may be the only upgraded one, so `Unsupported` could be wrong.
                Err(_) if best.is_err() => best = Err(Failure::NoMajority),
                Err(_) => {}
            }
        }
        best
    }
}
