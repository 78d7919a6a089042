//! The requests to a node, each with the type of its response.
//!
//! In the macro `requests!`, the line `GetClock {} -> Clock(u64)` defines the struct [`GetClock`], the variant
//! `Request::GetClock`, and an implementation of [`Call`] that takes the `u64` out of `Response::Clock`. In all
//! requests, `wait_ms` is the time that the node may take.
//!
//! The fields of a released request cannot change. So a later addition is a new request that wraps the old one, and
//! gets its response: [`TimelySubmit`] and [`TimelyPropose`] add a cluster time, and [`BorrowerRead`] adds a session.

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
/// The response to [`GetActivity`] has 1 KiB for the description of each client, and the busiest paths.
const ACTIVITY_BYTES_MAX: usize = ACTIVE_CLIENTS_MAX * 1024 + ACTIVE_PATHS_MAX * PATH_BYTES_MAX;
/// The most files that a mount reports as open.
pub const OPEN_FILES_MAX: usize = 4096;
/// The most mounts whose reports of open files a node collects.
pub const REPORTING_MOUNTS_MAX: usize = 64;
/// The most inodes in `place.within` of a [`GetUsersOfDeleted`].
const FILTER_INODES_MAX: usize = 8;
const ENCODED_INO_BYTES_MAX: usize = 9;
/// One mount's [`OpenFiles`] has its inode numbers, and 1 KiB for its label.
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

    /// Whether this response to a command without its body may be [`BODY_DROPPED`](crate::BODY_DROPPED).
    fn may_lack_body(_: &Self::Response) -> bool {
        false
    }

    fn from_response(response: Response) -> Result<Self::Response, TryError>;
    fn to_response(result: Result<Self::Response, TryError>) -> Response;
}

/// Defines the requests in the order of the wire format. Without an arrow, no [`Call`] is generated.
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

        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Request {
            $($name($name),)*
        }

        /// The variants of [`Request`] without their fields, so that they convert to their positions.
        #[derive(Clone, Copy)]
        enum RequestType {
            $($name,)*
        }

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
    /// From a node to the leader: propose this command.
    Propose { request: fs::Request, wait_ms: u32 } -> Outcome(Outcome);
    /// From a client: have this command proposed by whichever node leads. Its [`Call`] is in `submit.rs`.
    Submit { request: fs::Request, wait_ms: u32 };
    /// From a node to the leader: get a log index at or above that of every completed change.
    ReadIndex { wait_ms: u32 } -> Index(LogIndex);
    RunQuery { query: Query, freshness: Freshness, wait_ms: u32 } -> Answer(Result<Answer, Refusal>);
    /// Read a range of a file. The bytes are the body of the response.
    ReadFile { range: FileRange, freshness: Freshness, wait_ms: u32 } -> Contents(Result<Head, Refusal>);
    /// From node to node: get a part of an entry's body that the sender's disk has lost.
    FetchBody { part: BodyPart } -> Body(());
    GetCapacity { wait_ms: u32 } -> Capacity(Capacity);
    /// From a node to the leader: get the number of bytes that still fit on the disks of a majority.
    GetWritable {} -> Writable(u64);
    /// From a mount: get the orphans above `after` that this session has not yet reported as unused.
    ///
    /// During a [`ListOpenFiles`], the response has a body, which asks the mount for a [`ReportOpenFiles`].
    GetOrphans { session: SessionId, after: Ino } -> Orphans(Vec<Ino>);
    /// Nobody sends this. It keeps the positions of the later requests.
    AwaitChange { seen: LogIndex, wait_ms: u32 } -> Index(LogIndex);
    GetStatus {} -> Status(Box<NodeStatus>);
    /// Get the state's hash right after this entry. `None`: the entry was not applied in time, or its hash is no longer
    /// known.
    GetHash { index: LogIndex, wait_ms: u32 } -> Hash(Option<u128>);
    GetMembers {} -> Members(BTreeMap<NodeId, SocketAddr>);
    /// Get the membership. The body of the response has the ids of the witnesses (u64, little endian).
    GetRoster {} -> Roster(Box<Roster>);
    /// To the leader: change the membership. `Err` has the reason of a refusal; nothing was changed then.
    ChangeMembers { change: MemberChange, wait_ms: u32 } -> MembersChanged(Result<MemberChanged, String>);
    /// Test every invariant of the node's state. Returns the first one that does not hold.
    CheckState {} -> Checked(Option<String>);
    /// Request a pass of the scrub. Returns the number of the pass, or `None` if too many passes are waiting.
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
    /// Keep the node's current state as a view, and return its index. `None`: the node has too many views.
    KeepView { wait_ms: u32 } -> View(Option<LogIndex>);
    /// The client ignores the index in the response.
    EndView { at: LogIndex } -> View(Option<LogIndex>);
    /// As `RunQuery`, on a view. Refused as `SessionEnded` if the node no longer keeps the view.
    QueryView { at: LogIndex, query: Query } -> Answer(Result<Answer, Refusal>);
    /// As `ReadFile`, from a view.
    ReadView { at: LogIndex, range: FileRange, wait_ms: u32 } -> Contents(Result<Head, Refusal>);
    /// From a client with the lease `client`: name its own session. From the sequence number `first` on, the node sends
    /// no invalidations for the commands of this session, because the client invalidates its cache for them itself.
    NameSession { client: u64, session: SessionId, first: Sequence } -> Body(());
    /// Get the events at or below `path` after the entry `after`, or with `None`, after the newest entry. A mount names
    /// its own session as `except`, because its kernel has already reported its own changes to programs. The node waits
    /// for events only for half of `wait_ms`, so that an empty response still reaches the client in time.
    AwaitEvents { path: Bytes, after: Option<LogIndex>, except: SessionId, wait_ms: u32 } -> Events(Result<Events, Gap>);
    /// Get the newest format of the state that the node can read.
    GetFormat {} -> Format(u32);
    /// A `Submit` with `heard`, the newest cluster time that the client knows, by which the leader recognizes a late
    /// command.
    TimelySubmit { submit: Submit, heard: ClusterTime };
    /// A `Propose` with the time of a `TimelySubmit`.
    TimelyPropose { propose: Propose, heard: ClusterTime };
    /// From a client with write-behind, and from its node to the leader: propose these queued entries in order. The
    /// body of the message is the concatenation of their bodies. `first_outstanding` is as in [`fs::Request`].
    ///
    /// With empty `entries`, the client only asks about its delegation, and the node responds from its own state.
    Flush { session: SessionId, first_outstanding: Sequence, entries: Vec<Queued>, wait_ms: u32 }
        -> Receipt(Result<Box<DelegationStatus>, Refusal>);
    /// A query or a read that must not recall the delegation of the session `borrower`, which has sent it.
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
    /// A node whose state is older than `heard` says no, because the state may lack the mount's last commands.
    MayRest { session: SessionId, heard: fs::ClusterTime } -> Rest(bool);
    /// Get up to `count_max` [waiting lock requests](fs::State::lock_waits) of a session, and the hash of that list.
    /// `seen` is the hash from the previous response. The node responds when the hash differs, or the time is up.
    AwaitLocks { session: SessionId, seen: u128, count_max: u16, wait_ms: u32 } -> LockWaits((Vec<fs::LockWait>, u128));
    /// Get the services and containers on the node's machine that need its mounts, and do not work.
    GetUnitsDown {} -> Labels(Vec<String>);
}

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

    /// Unwrap a [`TimelySubmit`] or a [`TimelyPropose`].
    pub fn without_time(self) -> (Request, Option<ClusterTime>) {
        match self {
            Request::TimelySubmit(TimelySubmit { submit, heard }) => (submit.into(), Some(heard)),
            Request::TimelyPropose(TimelyPropose { propose, heard }) => (propose.into(), Some(heard)),
            plain => (plain, None),
        }
    }

    /// Wrap a query or a read in a [`BorrowerRead`]. The session 0 means "no borrower".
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

    /// Unwrap a [`BorrowerRead`]. Any other request has the session 0.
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
            // All supported releases know the requests before `RenewLease`.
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
            // `GetUsersOfDeleted` returns at most `ACTIVE_CLIENTS_MAX` labels.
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

    pub fn check(&self, body: &Bytes) -> Result<(), &'static str> {
        match self {
            // The answer lists each extent in a range, so its size has no bound. Only a node itself runs this query,
            // for the limited range of one read.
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
