//! The response to each request.
//!
//! [`Server::handle`] decodes a message, and the `match` in `Server::execute` calls the handler for its type of
//! request. Many handlers get these values:
//!
//! * `from`: the sending node, or `None` for a client.
//! * `client_time`: the newest cluster time that the client of a command knows, if the request carries one.
//! * `borrower`: the session whose delegation does not block the read. The session 0 means "no session", here and
//!   elsewhere.

mod admin;
mod commands;
mod parts;
mod reads;
mod sessions;
mod units;
mod waiting;
mod watches;

pub(crate) use parts::respond;
pub use parts::{Server, Traffic};
pub use units::report_units_down;
pub(crate) use waiting::{UNKNOWN_DEPENDENCIES, no_blockers};

use admin::wall_time_ns;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use keelfs_base::limits::COMMAND_BYTES_MAX;
use keelfs_fs as fs;
use keelfs_net::{Identity, Message, NodeId, reaches};
use keelfs_protocol::*;
use parts::ServerParts;
use std::net::SocketAddr;
use waiting::within;

impl Server {
    /// Answer one message, within the time that it allows.
    #[inline(never)]
    pub fn handle(&self, from: Option<NodeId>, message: Message) -> BoxFuture<'static, Message> {
        let server = self.clone();
        async move {
            match Server::decode(&message) {
                Ok(request) => {
                    let (response, body) = server.answer(from, request, message.body).await;
                    response.message(body)
                }
                Err(refused) => refused,
            }
        }
        .boxed()
    }

    /// `Err` is the message that refuses an invalid request.
    pub(crate) fn decode(message: &Message) -> Result<Request, Message> {
        if message.header.len() > COMMAND_BYTES_MAX {
            return Err(Message::refused("the request is too large"));
        }
        let request = Request::from_message(message).map_err(|e| Message::refused(e.to_string()))?;
        request.check(&message.body).map_err(Message::refused)?;
        Ok(request)
    }

    /// The most bytes that the response to this message may have; 0 if it is always small.
    pub fn answer_bytes(&self, message: &Message) -> usize {
        Request::from_message(message).map_or(0, |request| request.response_bytes())
    }

    #[inline(never)]
    pub(crate) fn answer(
        &self,
        from: Option<NodeId>,
        request: Request,
        body: Bytes,
    ) -> BoxFuture<'_, (Response, Bytes)> {
        self.execute(from, request, body).boxed()
    }

    async fn execute(&self, from: Option<NodeId>, request: Request, body: Bytes) -> (Response, Bytes) {
        let (request, client_time) = request.without_time();
        let (request, borrower) = request.without_borrower();
        let _timed = self.inner.requests.begin(request.position());
        let ServerParts { replica, reader, .. } = &*self.inner;
        let response = match request {
            // These responses have a body.
            Request::Propose(propose) => return self.respond_to_propose(from, propose, body, client_time).await,
            Request::Submit(submit) => return self.respond_to_submit(submit, body, client_time).await,
            Request::ReadFile(read) => return self.read_file(read, borrower).await,
            Request::LeasedRead(read) => return self.leased_read(read, borrower).await,
            Request::ReadView(read) => return self.read_view(read).await,
            Request::FetchBody(fetch) => return self.fetch_body(fetch).await,
            Request::RenewLease(renew) => return self.renew_lease(renew).await,
            Request::GetOrphans(get) => return self.orphans(get),
            Request::GetRoster(_) => return self.respond_with_roster(replica.roster()).await,

            // These responses have no body.
            Request::Flush(flush) => self.respond_to_flush(from, flush, body).await,
            Request::RunQuery(query) => self.run_query(query, borrower).await,
            Request::LeasedQuery(query) => self.leased_query(query, borrower).await,
            Request::ReadIndex(ask) => respond::<ReadIndex>(within(deadline(ask.wait_ms), replica.read_index()).await),
            Request::ConfirmIndex(confirm) => self.confirm_index(confirm).await,
            Request::NameSession(name) => self.name_session(name),
            // Scoped clients do not get here: `scoped` calls `keep_view` itself, with their directory.
            Request::KeepView(keep) => self.keep_view(keep, "/".into()).await,
            Request::QueryView(QueryView { at, query }) => respond::<QueryView>(reader.query_view(at, &query)),
            Request::EndView(end) => self.end_view(end),
            Request::AwaitChange(_) => Response::Unknown,
            Request::AwaitLocks(wait) => self.await_locks(wait).boxed().await,
            Request::AwaitEvents(wait) => respond::<AwaitEvents>(self.await_events(wait).boxed().await),
            Request::GetCapacity(get) => respond::<GetCapacity>(Ok(reader.capacity(deadline(get.wait_ms)).await)),
            Request::GetWritable(_) => respond::<GetWritable>(Ok(replica.free_bytes())),
            Request::ListOpenFiles(_) => self.open_files().await,
            Request::MayRest(question) => self.may_idle(question),
            Request::ReportOpenFiles(report) => self.receive_open_files(report),
            Request::GetUsersOfDeleted(get) => self.users_of_deleted(get).await,
            Request::GetStatus(_) => respond::<GetStatus>(Ok(Box::new((self.inner.status)()))),
            Request::GetMetrics(_) => self.metrics(),
            Request::GetUnitsDown(_) => respond::<GetUnitsDown>(units::units_down().await),
            Request::GetActivity(_) => respond::<GetActivity>(Ok(replica.activity())),
            Request::GetClock(_) => respond::<GetClock>(Ok(wall_time_ns())),
            Request::GetFormat(_) => respond::<GetFormat>(Ok(fs::FORMAT)),
            Request::GetHash(get) => self.hash(get).await,
            Request::CheckState(_) => respond::<CheckState>(self.check_state().await),
            Request::StartScrub(StartScrub { repair }) => respond::<StartScrub>(Ok(replica.scrub(repair))),
            Request::GetMembers(_) => respond::<GetMembers>(Ok(replica.members())),
            Request::ChangeMembers(change) => self.change_members(change).await,
            Request::TestAddress(test) => respond::<TestAddress>(Ok(reaches(&test.node_address, test.token).await)),

            Request::TimelySubmit(_) | Request::TimelyPropose(_) | Request::BorrowerRead(_) => {
                unreachable!("unwrapped")
            }
        };
        (response, Bytes::new())
    }
}

impl LocalNode for Server {
    fn identity(&self) -> &Identity {
        &self.inner.own
    }

    fn data_node(&self) -> Option<SocketAddr> {
        self.inner.replica.data_node()
    }

    fn answer_client(&self, request: Request, body: Bytes) -> BoxFuture<'_, (Response, Bytes)> {
        self.answer(None, request, body)
    }
}

#[cfg(test)]
mod tests {
    use super::commands::{is_own_start, may_be_proposed};
    use bytes::Bytes;
    use keelfs_fs::{ClusterTime, Command, Ino, LogIndex, NodeCommand, NodeStart, Refusal, Request, SessionId};

    #[test]
    fn requests_that_no_client_could_mean_are_refused_before_the_log() {
        let in_session = |command| Request { session: SessionId(7), ..Request::sessionless(command) };
        let write = |length| Command::Write { ino: Ino(2), offset: 0, length };
        let body = Bytes::from_static(b"four");
        let none = Bytes::new();
        let refused = [
            (Request::sessionless(Command::Tick), &none),
            (in_session(Command::Expire { ino: Ino(2), deadline: ClusterTime(1) }), &none),
            (in_session(Command::EndSession { session: SessionId(3), last_seen: ClusterTime(1) }), &none),
            (Request::sessionless(Command::Node(NodeCommand::Allocate)), &none),
            (Request::sessionless(write(4)), &body),
            (in_session(Command::OpenSession { label: "n".into() }), &none),
            (in_session(write(5)), &body),
            (in_session(Command::CloseSession), &body),
        ];
        for (request, body) in refused {
            assert_eq!(may_be_proposed(&request, body, None), Err(Refusal::Invalid), "{request:?}");
        }
        let start = NodeStart { instance: 1, incarnation: 1, run: 1, log_end: LogIndex(0) };
        let started = Request::sessionless(Command::Node(NodeCommand::Start { node: 3, start }));
        assert_eq!(may_be_proposed(&started, &none, None), Err(Refusal::Invalid));
        assert_eq!([None, Some(2), Some(3)].map(|from| is_own_start(from, &started)), [false, false, true]);
        assert_eq!(may_be_proposed(&in_session(write(4)), &body, None), Ok(()));
        let open = Request::sessionless(Command::OpenSession { label: "n".into() });
        assert_eq!(may_be_proposed(&open, &none, None), Ok(()));
    }
}
