//! The requests to a node, each with the type of its response.
//!
//! The macro `requests!` has one line for each request. For example, `GetClock {} -> Clock(u64)` defines the struct
//! [`GetClock`], the variant `Request::GetClock`, and an implementation of [`Call`] that takes the `u64` out of
//! `Response::Clock`. In all requests, `wait_ms` is the time that the node may take.
//!
//! Bulk data, such as the bytes of a file, travels beside the encoded request or response, as the *body* of the
//! message. The response `Body(())` has no value of its own. It answers requests that return only a body, or nothing.
//!
//! The fields of a released request cannot change. So a later addition is a new request that wraps the old one:
//! [`TimelySubmit`] and [`TimelyPropose`] add a cluster time, and [`BorrowerRead`] adds a session. A node unwraps them
//! first, with [`Request::without_time`] and [`Request::without_borrower`].

use crate::envelope::{KIND_REQUEST, decode};
use crate::errors::TryError;
use crate::members::{MemberChange, MemberChanged, Roster};
use crate::response::Response;
use crate::status::NodeStatus;
use crate::values::{
    BodyPart, Capacity, Events, FileRange, Freshness, Gap, Head, LeasedAnswer, LeasedHead, OpenFiles, Renewal,
};
use bytes::Bytes;
use keelfs_base::codec::{self, CodecError};
use keelfs_base::limits::{ACTIVE_CLIENTS_MAX, ACTIVE_PATHS_MAX, BODY_BYTES_MAX, FRAME_BODY_BYTES_MAX, PATH_BYTES_MAX};
use keelfs_fs::{
    self as fs, Answer, ClusterTime, DelegationStatus, Ino, LogIndex, Outcome, Query, Queued, Refusal, Sequence,
    SessionId,
};
use keelfs_net::{Message, NodeAddress, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use uuid::Uuid;

/// The most bytes that one response to [`ReadFile`] contains.
pub const READ_BYTES_MAX: u32 = FRAME_BODY_BYTES_MAX as u32 / 2;
/// The most bytes of a response to [`GetActivity`]: 1 KiB for the description of each client, and the busiest paths.
const ACTIVITY_BYTES_MAX: usize = ACTIVE_CLIENTS_MAX * 1024 + ACTIVE_PATHS_MAX * PATH_BYTES_MAX;
/// The most files that a mount reports as open.
pub const OPEN_FILES_MAX: usize = 4096;
/// The most mounts whose reports of open files a node collects.
pub const REPORTING_MOUNTS_MAX: usize = 64;
/// The most inodes in `place.within` of a [`GetUsersOfDeleted`].
const FILTER_INODES_MAX: usize = 8;
/// The most bytes that an encoded inode number takes.
const ENCODED_INO_BYTES_MAX: usize = 9;
/// The most bytes of one mount's [`OpenFiles`]: its inode numbers, and 1 KiB for its label.
const OPEN_FILES_BYTES_MAX: usize = OPEN_FILES_MAX * ENCODED_INO_BYTES_MAX + 1024;
/// The most bytes that a response needs in addition to the requested data.
pub(crate) const RESPONSE_HEAD_BYTES: usize = 256;

// One read can return as many bytes as one write can store.
const _: () = assert!(BODY_BYTES_MAX <= READ_BYTES_MAX as usize);

/// A request, and the type of its response.
pub trait Call: Into<Request> + Send {
    type Response: Send;
    /// Whether the request carries a client's command.
    const IS_COMMAND: bool = false;

    /// Whether the client must send the command's body again after this response.
    ///
    /// The leader refuses a command that was sent too long ago, but keeps its body for a while. So the client repeats
    /// the command without the body. This function tests the response to that repetition: it may mean that the leader
    /// no longer has the body ([`BODY_DROPPED`](crate::BODY_DROPPED)).
    fn may_lack_body(_: &Self::Response) -> bool {
        false
    }

    /// For the client: take the result out of a response.
    fn from_response(response: Response) -> Result<Self::Response, TryError>;
    /// For the node: put a result into a response.
    fn to_response(result: Result<Self::Response, TryError>) -> Response;
}

/// Defines the requests in the order of the wire format. Each has a name, fields, and after the arrow, the variant of
/// [`Response`] that answers it, with the type in that variant. Without an arrow, no [`Call`] is generated.
macro_rules! requests {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty),* } $(-> $variant:ident($response:ty))?;)*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
            pub struct $name {
                $(pub $field: $type,)*
            }

            impl From<$name> for Request {
                fn from(request: $name) -> Request {
                    Request::$name(request)
                }
            }

            $(impl Call for $name {
                type Response = $response;

                fn from_response(response: Response) -> Result<$response, TryError> {
                    match response {
                        Response::$variant(value) => Ok(value),
                        other => Err(other.into_error()),
                    }
                }

                fn to_response(result: Result<$response, TryError>) -> Response {
                    result.map_or_else(Response::from, Response::$variant)
                }
            })?
        )*

        /// A request to a node.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Request {
            $($name($name),)*
        }

        /// The variants of [`Request`] without their fields, so that they can be converted to their positions.
        #[derive(Clone, Copy)]
        enum RequestType {
            $($name,)*
        }

        /// The names of all types of requests.
        pub const REQUEST_TYPES: &[&str] = &[$(stringify!($name),)*];

        impl Request {
            /// The position of this request's type in [`REQUEST_TYPES`].
            pub fn position(&self) -> usize {
                match self {
                    $(Request::$name(_) => RequestType::$name as usize,)*
                }
            }
        }
    };
}

requests! {
    /// From a node to the leader: propose this command. Its data is the message's body.
    Propose { request: fs::Request, wait_ms: u32 } -> Outcome(Outcome);
    /// From a client: have this command proposed by whichever node leads. Its [`Call`] is in `submit.rs`.
    Submit { request: fs::Request, wait_ms: u32 };
    /// From a node to the leader: get a log index at or above that of every completed change.
    ReadIndex { wait_ms: u32 } -> Index(LogIndex);
    /// Run a query on the node's state.
    RunQuery { query: Query, freshness: Freshness, wait_ms: u32 } -> Answer(Result<Answer, Refusal>);
    /// Read a range of a file. The bytes are the body of the response.
    ReadFile { range: FileRange, freshness: Freshness, wait_ms: u32 } -> Contents(Result<Head, Refusal>);
    /// From node to node: get a part of an entry's body that the sender's disk has lost. The bytes are the body of the
    /// response.
    FetchBody { part: BodyPart } -> Body(());
    /// Get the total and the free space of the cluster.
    GetCapacity { wait_ms: u32 } -> Capacity(Capacity);
    /// From a node to the leader: get the number of bytes that still fit on the disks of a majority.
    GetWritable {} -> Writable(u64);
    /// From a mount: get the *orphans*, inodes without a name, that this session has not yet reported as unused. The
    /// list begins after the inode `after`.
    ///
    /// Mounts send this regularly, so the node also uses the response to ask for their open files: while the node runs
    /// a [`ListOpenFiles`], the response has a body, and the mount then sends a [`ReportOpenFiles`].
    GetOrphans { session: SessionId, after: Ino } -> Orphans(Vec<Ino>);
    /// Nobody sends this. It keeps the positions of the later requests.
    AwaitChange { seen: LogIndex, wait_ms: u32 } -> Index(LogIndex);
    GetStatus {} -> Status(Box<NodeStatus>);
    /// Get the state's hash right after this entry. `None`: the entry was not applied in time, or its hash is no longer
    /// known.
    GetHash { index: LogIndex, wait_ms: u32 } -> Hash(Option<u128>);
    /// Get the addresses of the members.
    GetMembers {} -> Members(BTreeMap<NodeId, SocketAddr>);
    /// Get the membership. The body of the response has the ids of the witnesses (u64, little endian).
    GetRoster {} -> Roster(Box<Roster>);
    /// To the leader: change the membership. `Err` has the reason of a refusal; nothing was changed then.
    ChangeMembers { change: MemberChange, wait_ms: u32 } -> MembersChanged(Result<MemberChanged, String>);
    /// Test every invariant of the node's state. Returns the first one that does not hold.
    CheckState {} -> Checked(Option<String>);
    /// Request a pass of the scrub, which reads and verifies all that the node stores. Returns the number of the pass,
    /// or `None` if too many passes are waiting. The node's status shows the progress and the result.
    StartScrub { repair: bool } -> Scrubbing(Option<u64>);
    /// Test whether the node can connect to an address, such as that of a future member. The sender listens there, and
    /// proves that by answering with `token`. `Err` says why the test has failed.
    TestAddress { node_address: NodeAddress, token: Uuid } -> Reached(Result<(), String>);
    /// As `ReadIndex`, but the leader always lets a majority confirm that it leads, instead of relying on its clock.
    ConfirmIndex { wait_ms: u32 } -> Index(LogIndex);
    /// From a client with a cache: begin or renew the lease that has the number `client`.
    ///
    /// * `dropped: Some(index)`: the client has dropped the cached answers that the entries up to that index touch.
    /// * `dropped: None`: the client gives the lease back.
    RenewLease { client: u64, dropped: Option<u64> } -> Renewal(Renewal);
    /// As `RunQuery`, for a client that wants to cache the answer.
    LeasedQuery { query: Query, wait_ms: u32 } -> LeasedAnswer(Box<LeasedAnswer>);
    /// As `ReadFile`, for a client that wants to cache the bytes.
    LeasedRead { range: FileRange, wait_ms: u32 } -> LeasedContents(Result<LeasedHead, Refusal>);
    /// Get the node's wall clock, in nanoseconds since 1970.
    GetClock {} -> Clock(u64);
    /// Get the node's metrics, in the text format of Prometheus.
    GetMetrics {} -> Metrics(String);
    /// From a backup: keep the node's current state as a *view*, from which the backup can read while the tree changes.
    /// Returns the index of the view. `None`: the node has too many views.
    KeepView { wait_ms: u32 } -> View(Option<LogIndex>);
    /// From a backup: the view at this index is no longer needed. The client ignores the index in the response.
    EndView { at: LogIndex } -> View(Option<LogIndex>);
    /// As `RunQuery`, on a view. Refused as `SessionEnded` if the node no longer keeps the view.
    QueryView { at: LogIndex, query: Query } -> Answer(Result<Answer, Refusal>);
    /// As `ReadFile`, from a view.
    ReadView { at: LogIndex, range: FileRange, wait_ms: u32 } -> Contents(Result<Head, Refusal>);
    /// From a client with the lease `client`: tell the node which session is the client's own. The client invalidates
    /// its cache for its own commands by itself. So from the sequence number `first` on, the node sends it no
    /// invalidations for the commands of this session.
    NameSession { client: u64, session: SessionId, first: Sequence } -> Body(());
    /// Get the events, which describe changes, at or below `path`. They begin after the entry `after`, or with `None`,
    /// after the newest entry. A mount names its own session as `except` to leave its own changes out, because its
    /// kernel has already reported these to programs. If there are no events, the node waits for some, but only for
    /// half of `wait_ms`, so that the empty response still reaches the client in time.
    AwaitEvents { path: Bytes, after: Option<LogIndex>, except: SessionId, wait_ms: u32 } -> Events(Result<Events, Gap>);
    /// Get the newest format of the state that the node can read.
    GetFormat {} -> Format(u32);
    /// A `Submit` with `heard`, the newest cluster time that the client knows. If that time is too old, the caller may
    /// have given up: the command is *late*, and is not proposed. Like each wrapper, this gets the response of the
    /// request in it.
    TimelySubmit { submit: Submit, heard: ClusterTime };
    /// A `Propose` with the time of a `TimelySubmit`.
    TimelyPropose { propose: Propose, heard: ClusterTime };
    /// From a client with write-behind, and from its node to the leader: propose these entries of the client's queue in
    /// order. The body of the message is the concatenation of their bodies.
    ///
    /// The response describes the client's *delegation*, which reserves inodes for that client. With empty `entries`,
    /// the client only asks for that description, and the node responds from its own state, without the leader.
    ///
    /// `first_outstanding` is as in [`fs::Request`]: the lowest sequence number for which the client awaits a reply.
    Flush { session: SessionId, first_outstanding: Sequence, entries: Vec<Queued>, wait_ms: u32 }
        -> Receipt(Result<Box<DelegationStatus>, Refusal>);
    /// A query or a read from the session `borrower`, which has a delegation. A read of a delegated inode normally makes
    /// the node end that delegation first, but a holder's own read must not.
    BorrowerRead { borrower: SessionId, read: Read };
    /// Get the mounts, and the changes of the last seconds, as far as this node has applied them.
    GetActivity {} -> Activity(fs::Activity);
    /// Get the labels of the mounts that may still use deleted files. `place` selects the files by where in the tree
    /// they had their last names.
    GetUsersOfDeleted { place: fs::DeletedFilesFilter, wait_ms: u32 } -> Labels(Vec<String>);
    /// Ask the mounts that use this node which files are open. Takes two seconds.
    ListOpenFiles {} -> OpenFiles(Vec<OpenFiles>);
    /// From a mount: its open files, for a running `ListOpenFiles`.
    ReportOpenFiles { session: SessionId, files: Vec<Ino> } -> Body(());
    /// From an idle mount: ask whether its session [holds nothing](fs::State::may_idle), and so may be renewed seldom.
    /// `heard` is the newest cluster time that the mount knows. A node whose state is older than that says no, because
    /// the state may lack the mount's last commands.
    MayRest { session: SessionId, heard: fs::ClusterTime } -> Rest(bool);
    /// Get up to `count_max` [waiting lock requests](fs::State::lock_waits) of a session, and the hash of that list.
    /// `seen` is the hash from the previous response. The node responds when the hash differs, or the time is up.
    AwaitLocks { session: SessionId, seen: u128, count_max: u16, wait_ms: u32 } -> LockWaits((Vec<fs::LockWait>, u128));
    /// Get the names of the systemd units on the node's machine that start after its mounts, and do not run.
    GetUnitsDown {} -> Labels(Vec<String>);
}

/// The requests that a [`BorrowerRead`] can wrap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Read {
    Query(RunQuery),
    File(ReadFile),
    LeasedQuery(LeasedQuery),
    LeasedFile(LeasedRead),
}

impl Request {
    pub fn message(&self, body: Bytes) -> Result<Message, CodecError> {
        Ok(Message { kind: KIND_REQUEST, header: codec::encode("request", self)?.into(), body })
    }

    pub fn from_message(message: &Message) -> Result<Request, CodecError> {
        decode("request", message, KIND_REQUEST)
    }

    /// Unwrap a [`TimelySubmit`] or a [`TimelyPropose`] into the inner request and the time. Other requests have no
    /// time.
    pub fn without_time(self) -> (Request, Option<ClusterTime>) {
        match self {
            Request::TimelySubmit(TimelySubmit { submit, heard }) => (submit.into(), Some(heard)),
            Request::TimelyPropose(TimelyPropose { propose, heard }) => (propose.into(), Some(heard)),
            plain => (plain, None),
        }
    }

    /// Wrap a query or a read in a [`BorrowerRead`]. Other requests stay as they are. No session has the id 0, so that
    /// `borrower` means "no holder", and nothing is wrapped.
    pub fn with_borrower(self, borrower: SessionId) -> Request {
        if borrower == SessionId(0) {
            return self;
        }
        let read = match self {
            Request::RunQuery(read) => Read::Query(read),
            Request::ReadFile(read) => Read::File(read),
            Request::LeasedQuery(read) => Read::LeasedQuery(read),
            Request::LeasedRead(read) => Read::LeasedFile(read),
            other => return other,
        };
        BorrowerRead { borrower, read }.into()
    }

    /// Unwrap a [`BorrowerRead`] into the inner request and the holder. Any other request is returned as it is, with the
    /// session 0 for "no holder".
    pub fn without_borrower(self) -> (Request, SessionId) {
        let Request::BorrowerRead(BorrowerRead { borrower, read }) = self else { return (self, SessionId(0)) };
        match read {
            Read::Query(read) => (read.into(), borrower),
            Read::File(read) => (read.into(), borrower),
            Read::LeasedQuery(read) => (read.into(), borrower),
            Read::LeasedFile(read) => (read.into(), borrower),
        }
    }

    /// Whether nodes of earlier releases may be unable to decode this request, and so refuse the whole message.
    pub fn is_new(&self) -> bool {
        match self {
            Request::Submit(submit) | Request::TimelySubmit(TimelySubmit { submit, .. }) => {
                submit.request.command.is_newer_than_some_builds()
            }
            // Later releases have added variants to `MemberChange`, and `Confirmed` to `Freshness`.
            Request::ChangeMembers(_) => true,
            Request::RunQuery(RunQuery { query, freshness, .. }) => {
                *freshness == Freshness::Confirmed || query.is_newer_than_some_builds()
            }
            Request::ReadFile(ReadFile { freshness, .. }) => *freshness == Freshness::Confirmed,
            // New types of requests are added at the end, and all supported releases know those before `RenewLease`.
            _ => self.position() >= RequestType::RenewLease as usize,
        }
    }

    /// The most bytes that the response may have, so that the node can reserve memory for it. 0 if it is always small.
    pub fn response_bytes(&self) -> usize {
        let data_bytes = match self {
            Request::BorrowerRead(_) => {
                let (inner, _borrower) = self.clone().without_borrower();
                return inner.response_bytes();
            }
            Request::ReadFile(ReadFile { range, .. })
            | Request::LeasedRead(LeasedRead { range, .. })
            | Request::ReadView(ReadView { range, .. }) => range.length.min(READ_BYTES_MAX) as usize,
            // `GetUsersOfDeleted` returns at most `ACTIVE_CLIENTS_MAX` labels, so the same bound covers its response.
            Request::GetActivity(_) | Request::GetUsersOfDeleted(_) => ACTIVITY_BYTES_MAX,
            Request::AwaitLocks(wait) => usize::from(wait.count_max) * size_of::<fs::LockWait>(),
            Request::ListOpenFiles(_) => REPORTING_MOUNTS_MAX * OPEN_FILES_BYTES_MAX,
            Request::FetchBody(FetchBody { part }) => (part.length as usize).min(BODY_BYTES_MAX),
            Request::RunQuery(RunQuery { query, .. })
            | Request::LeasedQuery(LeasedQuery { query, .. })
            | Request::QueryView(QueryView { query, .. }) => match query.answer_bytes_max() {
                Some(bytes) => bytes,
                None => return 0,
            },
            _ => return 0,
        };
        data_bytes + RESPONSE_HEAD_BYTES
    }

    /// Check that a node may answer this request with this body. `Err` has the reason for refusing the request.
    pub fn check(&self, body: &Bytes) -> Result<(), &'static str> {
        match self {
            // The answer to `Query::Content` lists each extent in a range, so its size has no bound. Only a node itself
            // runs that query, for the limited range of one read.
            Request::RunQuery(RunQuery { query: Query::Content { .. }, .. })
            | Request::LeasedQuery(LeasedQuery { query: Query::Content { .. }, .. })
            | Request::QueryView(QueryView { query: Query::Content { .. }, .. }) => {
                Err("clients cannot query where the bytes of a file are")
            }
            Request::AwaitEvents(AwaitEvents { path, .. }) if path.len() > PATH_BYTES_MAX => {
                Err("the path is too long")
            }
            Request::GetUsersOfDeleted(request) if request.place.within.len() > FILTER_INODES_MAX => {
                Err("the place has too many inodes")
            }
            Request::ReportOpenFiles(report) if report.files.len() > OPEN_FILES_MAX => Err("there are too many files"),
            // Only the requests that carry commands may have a body.
            Request::Propose(_) | Request::Submit(_) | Request::TimelyPropose(_) | Request::TimelySubmit(_) => Ok(()),
            Request::Flush(_) => Ok(()),
            Request::BorrowerRead(_) => {
                let (inner, _borrower) = self.clone().without_borrower();
                inner.check(body)
            }
            _ if !body.is_empty() => Err("this request has no body"),
            _ => Ok(()),
        }
    }
}
