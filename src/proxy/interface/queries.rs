//! How a front end runs queries.
//!
//! A linearizable query gets its answer from the first of these sources that has one:
//!
//! 1. The shadow of write-behind.
//! 2. The cache.
//! 3. The node of the lease, whose answer may then be cached.
//! 4. Any node. That answer is just as fresh, but is not cached.

use crate::client::Answered;
use crate::{Proxy, View};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use keelfs_base::timing::RECALL_TIME_MIN;
use keelfs_fs::{Answer, Query, Refusal};
use keelfs_protocol::{Capacity, Failure, Freshness, GetCapacity, KeepView, LeasedQuery};
use std::time::Instant;

impl Proxy {
    /// The answer of [`Proxy::query`], if it is in memory.
    pub fn cached(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        let from_cache = || self.shared.cache.get()?.answer(query);
        match self.behind.get() {
            Some(behind) => behind.answer_from_memory(query, from_cache),
            None => from_cache(),
        }
    }

    /// Run a linearizable query.
    #[inline(never)]
    pub fn query(&self, query: Query, deadline: Instant) -> BoxFuture<'_, Result<Answer, Failure>> {
        match self.behind.get() {
            Some(behind) => behind.query(query, move |query| self.query_cluster(query, deadline), deadline).boxed(),
            None => self.query_cluster(query, deadline),
        }
    }

    /// The cluster's answer, which may lack queued changes.
    fn query_cluster(&self, query: Query, deadline: Instant) -> BoxFuture<'_, Result<Answer, Failure>> {
        Box::pin(async move {
            // No cache keeps the answer for `statfs`. So a monitoring agent that asks for nothing else needs no lease.
            if matches!(query, Query::Space { .. }) {
                return self.shared.client.query(&query, Freshness::Linearizable, deadline).await;
            }
            let no_wait_limit = u32::MAX;
            match self.leased_query(&query, no_wait_limit, deadline).await {
                Some(answer) => Ok(answer?),
                None => self.shared.client.query(&query, Freshness::Linearizable, deadline).await,
            }
        })
    }

    /// Answer from the cache, or else ask the node of the lease. `None`: there is no lease, or its node has not
    /// answered.
    async fn leased_query(
        &self,
        query: &Query,
        wait_ms_max: u32,
        deadline: Instant,
    ) -> Option<Result<Answer, Refusal>> {
        let cache = self.shared.cache.get()?;
        if let Some(answer) = cache.answer(query) {
            return Some(answer);
        }

        let fill = cache.begin_fill()?;
        let request = |wait_ms| LeasedQuery { query: query.clone(), wait_ms: wait_ms_max.min(wait_ms) };
        let (leased, _) = self.shared.client.ask_at(fill.node, request, deadline).await?;
        cache.store_answer(fill, query, &leased);
        Some(leased.answer)
    }

    /// Get an answer into the cache, because it may be needed soon. The result may lack queued changes. A prefetch is
    /// only a guess, so it recalls no delegation, and returns `None` instead.
    #[inline(never)]
    pub fn prefetch(&self, query: Query, deadline: Instant) -> BoxFuture<'_, Option<Answer>> {
        // A node starts no recall for a request that can wait less than `RECALL_TIME_MIN`.
        let wait_ms = RECALL_TIME_MIN.as_millis() as u32 - 1;
        Box::pin(async move { self.leased_query(&query, wait_ms, deadline).await?.ok() })
    }

    /// As [`Proxy::query`], but with [`Freshness::Confirmed`]. The answer may lack queued changes.
    pub async fn confirmed_query(&self, query: Query, deadline: Instant) -> Result<Answer, Failure> {
        self.shared.client.query(&query, Freshness::Confirmed, deadline).await
    }

    /// Query the state of the nearest node, however old it is. Use this if the following command checks the answer
    /// again, or if the user has chosen stale reads.
    pub async fn peek(&self, query: Query, deadline: Instant) -> Result<Answer, Failure> {
        if let Some(answer) = self.cached(&query) {
            return Ok(answer?);
        }
        self.shared.client.query(&query, Freshness::Nearest, deadline).await
    }

    pub async fn capacity(&self, deadline: Instant) -> Result<Capacity, Failure> {
        self.shared.client.ask(|wait_ms| GetCapacity { wait_ms }, deadline).await
    }

    /// Have a node keep a view that reflects every completed command. `None`: the node has too many views. Refused as
    /// `Unsupported` by nodes of earlier releases.
    pub async fn view(&self, deadline: Instant) -> Result<Option<View>, Failure> {
        let client = self.shared.client.clone();
        // Only the node that has answered has the view.
        let Answered { response, from: node, .. } = client.ask_tree(|wait_ms| KeepView { wait_ms }, deadline).await?;
        Ok(response.map(|at| View { client, node, at }))
    }
}
