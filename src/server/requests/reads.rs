//! The handlers for queries and reads of files. The [`Reader`](crate::reading::Reader) computes the answers. The
//! handlers limit its time, and put its result into the response.

use super::parts::{Server, respond};
use super::waiting::within;
use crate::reading::ReadOptions;
use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt};
use keelfs_base::codec;
use keelfs_fs::{Refusal, SessionId};
use keelfs_protocol::*;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

impl Server {
    fn read_options(&self, freshness: Freshness, borrower: SessionId, wait_ms: u32) -> ReadOptions {
        ReadOptions { freshness, borrower, deadline: self.shorten_if_lagging(deadline(wait_ms)) }
    }

    pub(super) async fn run_query(
        &self,
        RunQuery { query, freshness, wait_ms }: RunQuery,
        borrower: SessionId,
    ) -> Response {
        let options = self.read_options(freshness, borrower, wait_ms);
        let answer = self.inner.reader.query(&query, options).map_ok(|leased| leased.answer).boxed();
        respond::<RunQuery>(self.unless_leaderless(freshness, answer).await)
    }

    pub(super) async fn leased_query(
        &self,
        LeasedQuery { query, wait_ms }: LeasedQuery,
        borrower: SessionId,
    ) -> Response {
        let options = self.read_options(Freshness::Linearizable, borrower, wait_ms);
        let answer = self.inner.reader.query(&query, options).map_ok(Box::new).boxed();
        respond::<LeasedQuery>(self.unless_leaderless(Freshness::Linearizable, answer).await)
    }

    pub(super) async fn read_file(
        &self,
        ReadFile { range, freshness, wait_ms }: ReadFile,
        borrower: SessionId,
    ) -> (Response, Bytes) {
        let read = self.inner.reader.read(range, self.read_options(freshness, borrower, wait_ms)).boxed();
        let without_dependencies = read.map_ok(|result| result.map(|(leased, bytes)| (leased.head, bytes)));
        self.respond_with_bytes::<ReadFile, _>(self.unless_leaderless(freshness, without_dependencies).await)
    }

    pub(super) async fn leased_read(
        &self,
        LeasedRead { range, wait_ms }: LeasedRead,
        borrower: SessionId,
    ) -> (Response, Bytes) {
        let read = self.inner.reader.read(range, self.read_options(Freshness::Linearizable, borrower, wait_ms)).boxed();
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

    pub(super) async fn renew_lease(&self, RenewLease { client, dropped }: RenewLease) -> (Response, Bytes) {
        if self.inner.replica.is_witness() {
            return (respond::<RenewLease>(Err(Unavailable::Witness.into())), Bytes::new());
        }
        let arrived = Instant::now();
        let leases = self.inner.replica.leases();
        let (invalidation, lease) = leases.renew_lease(client, dropped).await;
        let renewal = Renewal { invalidation, lease_us: lease.as_micros() as u64 };
        let cost = LeaseCost { held: arrived.elapsed(), node_total: leases.total_cost() };
        (respond::<RenewLease>(Ok(renewal)), codec::encode("cost", &cost).unwrap_or_default().into())
    }

    pub(super) fn name_session(&self, NameSession { client, session, first }: NameSession) -> Response {
        self.inner.replica.leases().name_session(client, session, first);
        respond::<NameSession>(Ok(()))
    }
}
