//! Answers for *scoped* clients, whose certificate restricts them to a directory, to reading, or both.
//!
//! [`Subtree`](keelfs_fs::Subtree) shows such a client its directory as the whole tree. For example, the certificate is
//! scoped to `/app`, and the client looks up `config` in its root: it gets `/app/config`. A command is first checked to
//! stay within `/app`, and then goes to the ordinary [`Server`]. This file also decides about all other requests: its
//! `match` is exhaustive, and refuses what is not clearly harmless.
//!
//! Decisions:
//!
//! * The check of a request uses a linearizable state, but the check and the execution are two steps. So a file that
//!   somebody moves out of the directory in between may still be changed.
//! * Scoped clients get no leases, and so cannot cache answers. With a lease, a client would hear of every change in
//!   the whole tree, and each change would wait for that client. Cost: a mount with a scoped certificate asks a node
//!   for each read.
//! * Each check follows the names of a file up to the directory, however many and however deep they are. So a check
//!   runs in `compute`, which moves the node's other tasks to another thread meanwhile.

mod client;
mod commands;
mod orphans;
mod reads;
mod redaction;
mod sessions;
mod views;

pub use client::ScopedServer;

use crate::requests::{Server, respond};
use bytes::Bytes;
use client::{NO_SESSION, ScopedClient};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use keelfs_fs::{Query, Refusal};
use keelfs_net::{Limit, Message};
use keelfs_protocol::*;
use redaction::{redacted_roster, redacted_status};
use std::sync::Arc;

impl ScopedServer {
    /// Answer one message, within the time that it allows. `key` identifies the client's certificate, and `limit` is
    /// its scope.
    #[inline(never)]
    pub fn handle(&self, key: u64, limit: Arc<Limit>, message: Message) -> BoxFuture<'static, Message> {
        let scoped = self.clone();
        async move {
            let answered = match Server::decode(&message) {
                Ok(request) => {
                    let (request, borrower) = request.without_borrower();
                    let client = ScopedClient { scoped: &scoped, scope: &limit, certificate: key, borrower };
                    client.answer(request, message.body).await
                }
                Err(refused) => return refused,
            };
            match answered {
                Ok((response, body)) => response.message(body),
                Err(why) => Message::refused(why),
            }
        }
        .boxed()
    }
}

impl ScopedClient<'_> {
    /// `Err` is the reason for refusing the whole message.
    async fn answer(&self, request: Request, body: Bytes) -> Result<(Response, Bytes), &'static str> {
        let server = &self.scoped.server;
        let (request, client_time) = request.without_time();
        let response = match request {
            // Commands, queries and reads are checked against the scope.
            Request::Submit(Submit { request, wait_ms }) => {
                let tried = self.submit(request, body, client_time, deadline(wait_ms)).await;
                // The node never tries again after an unknown outcome.
                let executed = tried.map(|outcome| Executed { outcome, uncertain: false });
                return Ok((respond::<Submit>(executed), server.time_as_body()));
            }
            Request::RunQuery(RunQuery { query, freshness, wait_ms }) => {
                respond::<RunQuery>(self.query(&query, freshness, deadline(wait_ms)).await)
            }
            Request::Flush(flush) => respond::<Flush>(self.flush(flush, body).await),
            Request::ReadFile(read) => return Ok(self.read(read).await),
            Request::AwaitEvents(watch) => {
                return Ok(self.pass_on(self.restrict_watch(watch).into(), body).await);
            }

            // These responses omit what the client must not learn about the rest of the cluster.
            Request::GetCapacity(GetCapacity { wait_ms }) => {
                // The total would reveal how much the cluster stores, so the free space stands in for it.
                let Capacity { free_bytes, .. } = server.inner.reader.capacity(deadline(wait_ms)).await;
                respond::<GetCapacity>(Ok(Capacity { total_bytes: free_bytes, free_bytes }))
            }
            Request::GetStatus(_) if !self.sees_all() => {
                respond::<GetStatus>(Ok(Box::new(redacted_status((server.inner.status)()))))
            }
            Request::GetRoster(_) if !self.sees_all() => {
                return Ok(server.respond_with_roster(redacted_roster(server.inner.replica.roster())).await);
            }

            // A request for the session of another certificate gets an empty response.
            Request::GetOrphans(GetOrphans { session, .. }) if !self.owns(session) => {
                respond::<GetOrphans>(Ok(Vec::new()))
            }
            Request::ReportOpenFiles(report) if !self.owns(report.session) => respond::<ReportOpenFiles>(Ok(())),
            Request::MayRest(question) if !self.owns(question.session) => respond::<MayRest>(Ok(false)),
            Request::AwaitLocks(wait) if !self.owns(wait.session) => {
                // The list is then empty, as for a session that has ended.
                return Ok(self.pass_on(AwaitLocks { session: NO_SESSION, ..wait }.into(), body).await);
            }

            // These requests are harmless, unless an arm above has matched. `GetOrphans` does reveal the inode numbers
            // of orphans outside the directory. That is necessary, because an orphan is freed only when all sessions
            // have reported it as unused.
            Request::GetOrphans(_)
            | Request::AwaitLocks(_)
            | Request::MayRest(_)
            | Request::ReportOpenFiles(_)
            | Request::AwaitChange(_)
            | Request::GetStatus(_)
            | Request::GetRoster(_)
            | Request::GetFormat(_)
            | Request::GetClock(_) => return Ok(self.pass_on(request, body).await),

            // A client can use only its own views.
            Request::KeepView(keep) => self.keep_view(keep).await,
            Request::EndView(EndView { at }) => respond::<EndView>(Ok(self.end_view(at))),
            Request::QueryView(QueryView { at, query }) => respond::<QueryView>(Ok(self.query_view(at, &query))),
            // The query for the attributes succeeds only for an own view, and a file within the directory.
            Request::ReadView(read) => match self.query_view(read.at, &Query::Attributes { ino: read.range.ino }) {
                Ok(_) => return Ok(self.pass_on(read.into(), body).await),
                Err(refusal) => respond::<ReadView>(Ok(Err(refusal))),
            },

            Request::GetHash(_)
            | Request::GetMembers(_)
            | Request::CheckState(_)
            | Request::GetMetrics(_)
            | Request::GetActivity(_)
                if self.sees_all() =>
            {
                return Ok(self.pass_on(request, body).await);
            }

            // All other requests are refused.
            Request::ChangeMembers(_) => respond::<ChangeMembers>(Ok(Err::<MemberChanged, _>(
                "the certificate of this client does not allow it".into(),
            ))),
            // The whole message is refused, as by a node of an earlier release that has no leases. The client then
            // caches nothing.
            Request::RenewLease(_) | Request::NameSession(_) | Request::LeasedQuery(_) | Request::LeasedRead(_) => {
                return Err("clients with a scoped certificate keep no answers");
            }
            // `TimelySubmit` and `BorrowerRead` were unwrapped already, and only complete the `match`.
            Request::GetHash(_)
            | Request::GetMetrics(_)
            | Request::GetMembers(_)
            | Request::CheckState(_)
            | Request::GetActivity(_)
            | Request::GetUsersOfDeleted(_)
            | Request::ListOpenFiles(_)
            | Request::GetUnitsDown(_)
            | Request::StartScrub(_)
            | Request::TestAddress(_)
            | Request::Propose(_)
            | Request::TimelyPropose(_)
            | Request::TimelySubmit(_)
            | Request::BorrowerRead(_)
            | Request::ReadIndex(_)
            | Request::ConfirmIndex(_)
            | Request::FetchBody(_)
            | Request::GetWritable(_) => Response::Failed(Failure::Refused(Refusal::NotPermitted)),
        };
        Ok((response, Bytes::new()))
    }
}
