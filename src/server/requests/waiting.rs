//! How long a request waits for this node's state, or for the leader.
//!
//! A client waits at one node at a time. So a node that cannot answer soon fails the request before its deadline, and
//! the client tries another node. That happens in two cases: the node has lost contact with the leader, or it lags
//! behind because its disk is full.

use super::parts::Server;
use crate::reading::ReadOptions;
use futures_util::{FutureExt, TryFutureExt};
use keelfs_base::timing::LEADERLESS_TIME;
use keelfs_fs::{Blocked, Object, SessionId, State};
use keelfs_protocol::*;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout_at};

/// A request waits at least this long for a leader. Otherwise clients would ask all nodes in turn without a pause.
const LEADER_TIME_MIN: Duration = Duration::from_millis(500);
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a client waits for a node that lags behind because its disk is full.
const LAGGING_TIME: Duration = Duration::from_millis(200);

/// For [`Server::with_state`]. The node's lease does not cover a value with unknown dependencies, so a linearizable
/// read of it needs a read index.
pub(crate) const UNKNOWN_DEPENDENCIES: Option<Vec<Object>> = None;

/// For [`Server::with_state`], if no write-behind can affect a value.
pub(crate) fn no_blockers(_: &State) -> Vec<Blocked> {
    Vec::new()
}

impl Server {
    /// As [`Reader::with_state`](crate::reading::Reader::with_state), but fails early if this node lags or has lost the
    /// leader.
    pub(crate) async fn with_state<T: Send>(
        &self,
        freshness: Freshness,
        deadline: Instant,
        blockers: impl Fn(&State) -> Vec<Blocked> + Send + Sync,
        evaluate: impl Fn(&Arc<State>) -> (T, Option<Vec<Object>>) + Send + Sync,
    ) -> Result<T, TryError> {
        let options = ReadOptions { freshness, borrower: SessionId(0), deadline: self.shorten_if_lagging(deadline) };
        let value = self.inner.reader.with_state(options, blockers, evaluate).map_ok(|local| local.value).boxed();
        self.unless_leaderless(freshness, value).await
    }

    pub(super) fn shorten_if_lagging(&self, deadline: Instant) -> Instant {
        if self.inner.replica.lags_behind() { deadline.min(Instant::now() + LAGGING_TIME) } else { deadline }
    }

    pub(super) async fn unless_leaderless<T>(
        &self,
        freshness: Freshness,
        answer: impl Future<Output = Result<T, TryError>>,
    ) -> Result<T, TryError> {
        match freshness {
            Freshness::Nearest => answer.await,
            Freshness::Linearizable | Freshness::Confirmed => tokio::select! {
                // Most answers are ready at once, and need no timer.
                biased;
                answer = answer => answer,
                () = self.until_leaderless() => Err(TryError::NoMajority),
            },
        }
    }

    /// Resolves when this node has had no contact with a leader for some time.
    pub(super) async fn until_leaderless(&self) {
        sleep(LEADER_TIME_MIN).await;
        while self.inner.replica.hears_leader(LEADERLESS_TIME) {
            sleep(LEADER_CHECK_INTERVAL).await;
        }
    }
}

/// What was begun may still take effect after the deadline, so the error is `Unknown`.
pub(super) async fn within<T>(
    deadline: Instant,
    result: impl Future<Output = Result<T, TryError>>,
) -> Result<T, TryError> {
    timeout_at(deadline.into(), result).await.unwrap_or(Err(TryError::Unknown))
}
