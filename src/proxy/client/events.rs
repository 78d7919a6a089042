//! How a client gets events, the changes by path that `keelfs watch` prints.
//!
//! The client sends one request after the other. Each asks for the events after some log entry, and waits at a node
//! until there are any. A node that cannot answer responds with a [`Gap`]:
//!
//! * `Gap::Future`: the log does not have that entry yet.
//! * `Gap::Gone`: the node keeps only the latest events, and has dropped the wanted ones. Another node may still have
//!   them, so the client asks all nodes before it passes this gap on to its caller.

use super::{Client, Route};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_fs::{LogIndex, Refusal, SessionId};
use keelfs_protocol::{AwaitEvents, Events, Failure, Gap, TryError, wait_ms};
use std::time::{Duration, Instant};

/// The time limit of one request. If a node is silent for this long, the client moves to another node. A working node
/// that has no events responds after half of this time.
const POLL_TIME: Duration = Duration::from_secs(3);

/// Why a node has sent no events.
#[derive(Clone, Copy)]
enum NoEvents {
    /// The node runs an earlier release.
    Unsupported,
    /// The node has not answered.
    Silent,
    Gap(Gap),
}

impl NoEvents {
    /// The reason to report for two nodes, if the second has the reason `next`.
    fn combined_with(self, next: NoEvents) -> NoEvents {
        match (self, next) {
            // Report the history that reaches furthest back.
            (NoEvents::Gap(Gap::Gone { oldest: known }), NoEvents::Gap(Gap::Gone { oldest })) if known <= oldest => {
                self
            }
            (_, NoEvents::Gap(_)) => next,
            // `Unsupported` claims that all nodes run earlier releases. The silent node may be the only upgraded one.
            (NoEvents::Unsupported, NoEvents::Silent) => next,
            _ => self,
        }
    }
}

impl Client {
    /// The events at or below a path that follow the entry `after`, without those of the session `except`. If nothing
    /// happens for a while, the list is empty. If `after` is `None`, this only returns the index of the newest entry.
    ///
    /// The inner `Err` says why no node has these events. The outer `Err` is a failure of the call, such as the refusal
    /// `Unsupported` if all nodes run earlier releases.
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
                Ok(Err(gap @ Gap::Gone { .. })) => return self.events_of_any(request, NoEvents::Gap(gap)).await,
                Err(Failure::Refused(Refusal::Unsupported)) => {
                    return self.events_of_any(request, NoEvents::Unsupported).await;
                }
                answer => return answer,
            }
        }
    }

    /// Ask all nodes, because another node may have a longer history or a newer release than the node in use, which has
    /// sent no events for this `reason`.
    async fn events_of_any(
        &self,
        request: impl Fn(u32) -> AwaitEvents,
        mut reason: NoEvents,
    ) -> Result<Result<Events, Gap>, Failure> {
        let nodes = self.inner.nodes.lock().all();
        let until = Instant::now() + POLL_TIME;
        let request = &request(wait_ms(until));
        let ask = |node| async move { self.try_at(&Route::Remote(node), request.clone(), &Bytes::new(), until).await };
        let mut answers: FuturesUnordered<_> = nodes.into_iter().map(ask).collect();
        while let Some(answer) = answers.next().await {
            reason = reason.combined_with(match answer {
                Ok((Ok(events), _)) => return Ok(Ok(events)),
                Ok((Err(gap), _)) => NoEvents::Gap(gap),
                Err(TryError::Unsupported) => NoEvents::Unsupported,
                Err(_) => NoEvents::Silent,
            });
        }
        match reason {
            NoEvents::Gap(gap) => Ok(Err(gap)),
            NoEvents::Unsupported => Err(Failure::Refused(Refusal::Unsupported)),
            NoEvents::Silent => Err(Failure::NoMajority),
        }
    }
}
