//! A method of [`ClusterClient`] for each request that the proxy sends to the nodes.
//!
//! Most methods make a call. Those at the end make a single try: either their caller can do without the response, or
//! they concern a lease, about which no other node could respond.

use super::pace::Place;
use super::parts::ClusterClient;
use super::{Answered, Retry, Route, STALL_TIME, SendTo};
use bytes::Bytes;
use keelfs_base::codec;
use keelfs_base::timing::LEASED_REQUEST_TIME;
use keelfs_fs::{self as fs, Answer, Query};
use keelfs_protocol::links::{ConnectionKind, Destination};
use keelfs_protocol::*;
use std::net::SocketAddr;
use std::time::Instant;

impl ClusterClient {
    pub(crate) async fn submit(
        &self,
        request: &fs::Request,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Executed, Failure> {
        self.submit_paced(request, body, None, deadline).await
    }

    pub(crate) async fn submit_paced(
        &self,
        request: &fs::Request,
        body: &Bytes,
        place: Option<Place<'_>>,
        deadline: Instant,
    ) -> Result<Executed, Failure> {
        // Without a cluster time, the leader never refuses the command as late.
        let is_harmless = request.command.delivery().if_late == fs::IfLate::Harmless;
        let build_request = |wait_ms| {
            let submit = Submit { request: request.clone(), wait_ms };
            let heard = if is_harmless { None } else { self.heard_time() };
            (submit, heard)
        };
        let Answered { response, uncertain, .. } =
            self.call_paced(SendTo::AnyNode, Retry::Normal, build_request, body, place, deadline).await?;
        Ok(Executed { outcome: response.outcome, uncertain: uncertain || response.uncertain })
    }

    pub(crate) async fn flush(
        &self,
        flush: &Flush,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<fs::DelegationStatus, Failure> {
        let request = |wait_ms| Flush { wait_ms, ..flush.clone() };
        let answered = self.call(SendTo::AnyNode, Retry::WithoutTryLimit, request, body, deadline).await?;
        Ok(*answered.response?)
    }

    pub(crate) async fn query(
        &self,
        query: &Query,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        let request = |wait_ms| RunQuery { query: query.clone(), freshness, wait_ms };
        let answer = self.ask_tree(request, deadline).await?.response;
        answer.map_err(Failure::Refused)
    }

    /// Read at most [`READ_BYTES_MAX`] bytes.
    pub(crate) async fn read(
        &self,
        range: FileRange,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<(Head, Bytes), Failure> {
        let request = |wait_ms| ReadFile { range, freshness, wait_ms };
        let Answered { response, body, .. } = self.ask_tree(request, deadline).await?;
        Ok((response?, body))
    }

    /// Call any node with a request that changes nothing.
    pub(crate) async fn ask<C: Call>(
        &self,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<C::Response, Failure> {
        Ok(self.ask_of(SendTo::AnyNode, request, deadline).await?.response)
    }

    pub(crate) async fn ask_of<C: Call>(
        &self,
        send_to: SendTo<'_>,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        without_unknown(self.call(send_to, Retry::Normal, request, &Bytes::new(), deadline).await)
    }

    /// For a read of the tree: the call moves to another node if the one in use lags.
    pub(crate) async fn ask_tree<C: Call>(
        &self,
        request: impl Fn(u32) -> C,
        deadline: Instant,
    ) -> Result<Answered<C::Response>, Failure> {
        without_unknown(self.call(SendTo::AnyNode, Retry::AlsoIfLagging, request, &Bytes::new(), deadline).await)
    }

    // --- single tries

    /// Ask one node once, and wait only briefly. `None`: the try has failed.
    pub(crate) async fn ask_at<C: Call>(
        &self,
        node: SocketAddr,
        request: impl FnOnce(u32) -> C,
        deadline: Instant,
    ) -> Option<(C::Response, Bytes)> {
        let until = deadline.min(Instant::now() + LEASED_REQUEST_TIME);
        let request = self.as_borrower(request(wait_ms(until)));
        let is_download = ConnectionKind::of_request(&request, &Bytes::new()) == ConnectionKind::Download;
        let until = if is_download { deadline.min(Instant::now() + STALL_TIME) } else { until };
        self.send_once::<C>(&Route::Remote(node), request, &Bytes::new(), until).await.ok()
    }

    /// Whether this session holds no lock, delegation or orphan. `false` also if the node cannot tell, or does not
    /// respond.
    pub(crate) async fn may_idle(&self, session: fs::SessionId) -> bool {
        let Some(node) = self.address() else { return false };
        let Some(heard) = self.heard_time() else { return false };
        let answer = self.ask_at(node, |_| MayRest { session, heard }, Instant::now() + LEASED_REQUEST_TIME).await;
        answer.is_some_and(|(may_idle, _)| may_idle)
    }

    /// Renew a lease, and wait for the next invalidation. `dropped` is the log index up to which the cache has applied
    /// the invalidations. A node of an earlier release sends no `LeaseCost`.
    pub(crate) async fn renew_lease(
        &self,
        node: SocketAddr,
        lease: u64,
        dropped: u64,
    ) -> Result<(Renewal, Option<LeaseCost>), TryError> {
        // The protocol calls the number of a lease `client`.
        let (renewal, body) = self.ask_about_lease(node, RenewLease { client: lease, dropped: Some(dropped) }).await?;
        Ok((renewal, codec::decode("cost", &body).ok()))
    }

    /// If this fails, the lease runs out by itself.
    pub(crate) async fn give_lease_back(&self, node: SocketAddr, lease: u64) {
        let _ = self.ask_about_lease(node, RenewLease { client: lease, dropped: None }).await;
    }

    async fn ask_about_lease(&self, node: SocketAddr, request: RenewLease) -> Result<(Renewal, Bytes), TryError> {
        let to = Destination { address: node, node: None, lane: ConnectionKind::Renewal };
        let deadline = Instant::now() + LEASED_REQUEST_TIME;
        self.inner.links.ask(to, request, Bytes::new(), deadline).await
    }

    /// This uses the connection for much data, so that small requests need not wait. `None`: the try has failed, or the
    /// read was refused.
    pub(crate) async fn read_ahead(&self, node: SocketAddr, range: FileRange) -> Option<(LeasedHead, Bytes)> {
        let to = Destination { address: node, node: None, lane: ConnectionKind::Bulk };
        let request = self.as_borrower(LeasedRead { range, wait_ms: wait_ms(Instant::now() + LEASED_REQUEST_TIME) });
        let deadline = Instant::now() + STALL_TIME;
        let (response, bytes) = self.inner.links.send(to, request, Bytes::new(), deadline).await.ok()?;
        let Ok(Ok(head)) = LeasedRead::from_response(response) else { return None };
        Some((head, bytes))
    }
}

/// For a request that changes nothing: `Unknown` would say that a try may have changed something.
pub(super) fn without_unknown<T>(result: Result<T, Failure>) -> Result<T, Failure> {
    result.map_err(|failure| if failure == Failure::Unknown { Failure::NoMajority } else { failure })
}
