//! Queries and reads of files, and the leases and views under which clients make them.
//!
//! The [`Reader`](crate::reading::Reader) computes the answers. The handlers here limit its time, and put its result
//! into the response.

use super::parts::{Server, respond};
use super::waiting::within;
use crate::reading::ReadOptions;
use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt};
use keelfs_fs::{Refusal, SessionId};
use keelfs_protocol::*;
use std::sync::atomic::Ordering::Relaxed;

impl Server {
    fn read_options(&self, freshness: Freshness, holder: SessionId, wait_ms: u32) -> ReadOptions {
        ReadOptions { freshness, holder, deadline: self.shorten_if_lagging(deadline(wait_ms)) }
    }

    pub(super) async fn run_query(
        &self,
        RunQuery { query, freshness, wait_ms }: RunQuery,
        holder: SessionId,
    ) -> Response {
        let options = self.read_options(freshness, holder, wait_ms);
        let answer = self.inner.reader.query(&query, options).map_ok(|leased| leased.answer).boxed();
        respond::<RunQuery>(self.unless_leaderless(freshness, answer).await)
    }

    pub(super) async fn leased_query(
        &self,
        LeasedQuery { query, wait_ms }: LeasedQuery,
        holder: SessionId,
    ) -> Response {
        let options = self.read_options(Freshness::Linearizable, holder, wait_ms);
        let answer = self.inner.reader.query(&query, options).map_ok(Box::new).boxed();
        respond::<LeasedQuery>(self.unless_leaderless(Freshness::Linearizable, answer).await)
    }

    pub(super) async fn read_file(
        &self,
        ReadFile { range, freshness, wait_ms }: ReadFile,
        holder: SessionId,
    ) -> (Response, Bytes) {
        let read = self.inner.reader.read(range, self.read_options(freshness, holder, wait_ms)).boxed();
        let without_dependencies = read.map_ok(|result| result.map(|(leased, bytes)| (leased.head, bytes)));
        self.respond_with_bytes::<ReadFile, _>(self.unless_leaderless(freshness, without_dependencies).await)
    }

    pub(super) async fn leased_read(
        &self,
        LeasedRead { range, wait_ms }: LeasedRead,
        holder: SessionId,
    ) -> (Response, Bytes) {
        let read = self.inner.reader.read(range, self.read_options(Freshness::Linearizable, holder, wait_ms)).boxed();
        self.respond_with_bytes::<LeasedRead, _>(self.unless_leaderless(Freshness::Linearizable, read).await)
    }

    pub(super) async fn read_view(&self, ReadView { at, range, wait_ms }: ReadView) -> (Response, Bytes) {
        let read = self.inner.reader.read_view(at, range, deadline(wait_ms)).boxed();
        self.respond_with_bytes::<ReadView, _>(read.await)
    }

    /// As [`respond`], for a read of a file. The bytes become the body of the response, and count as traffic.
    fn respond_with_bytes<C: Call<Response = Result<H, Refusal>>, H>(
        &self,
        read: Tried<(H, Bytes)>,
    ) -> (Response, Bytes) {
        match read {
            Ok(Ok((head, bytes))) => {
                self.inner.traffic.read.fetch_add(bytes.len() as u64, Relaxed);
                (respond::<C>(Ok(Ok(head))), bytes)
            }
            Ok(Err(refusal)) => (respond::<C>(Ok(Err(refusal))), Bytes::new()),
            Err(error) => (respond::<C>(Err(error)), Bytes::new()),
        }
    }

    /// Keep a view for a client that may read what is below `path`.
    pub(crate) async fn keep_view(&self, KeepView { wait_ms }: KeepView, path: Bytes) -> Response {
        let kept = self.inner.reader.keep_view(path, self.shorten_if_lagging(deadline(wait_ms))).boxed();
        respond::<KeepView>(self.unless_leaderless(Freshness::Linearizable, kept).await)
    }

    pub(super) fn end_view(&self, EndView { at }: EndView) -> Response {
        self.inner.replica.views().end(at);
        respond::<EndView>(Ok(Some(at)))
    }

    pub(super) async fn confirm_index(&self, ConfirmIndex { wait_ms }: ConfirmIndex) -> Response {
        respond::<ConfirmIndex>(within(deadline(wait_ms), self.inner.replica.confirmed_index()).await)
    }

    /// Begin or renew the lease of a client. The client has dropped from its cache what the entries up to `dropped`
    /// touch. The response says what it must drop next.
    pub(super) async fn renew_lease(&self, RenewLease { client, dropped }: RenewLease) -> Response {
        if self.inner.replica.is_witness() {
            return respond::<RenewLease>(Err(Unavailable::Witness.into()));
        }
        let (invalidation, lease) = self.inner.replica.leases().renew_lease(client, dropped).await;
        respond::<RenewLease>(Ok(Renewal { invalidation, lease_us: lease.as_micros() as u64 }))
    }

    /// A client with a lease tells this node which session is its own. The node then sends the client no invalidations
    /// for that session's commands with a sequence number of at least `first`: the client drops what they touch itself.
    pub(super) fn name_session(&self, NameSession { client, session, first }: NameSession) -> Response {
        self.inner.replica.leases().name_session(client, session, first);
        respond::<NameSession>(Ok(()))
    }
}
