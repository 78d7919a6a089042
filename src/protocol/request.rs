//! The requests to a node, each with the type of its response.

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
    self as fs, Answer, ClusterTime, Ino, LogIndex, Outcome, Query, Queued, Receipt, Refusal, Sequence, SessionId,
};
use keelfs_net::{Message, NodeAddress, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use uuid::Uuid;

/// The most bytes that one response to [`ReadFile`] contains.
pub const READ_BYTES_MAX: u32 = FRAME_BODY_BYTES_MAX as u32 / 2;
/// A report of the activity has a label and a profile for each client, and the paths.
const ACTIVITY_BYTES_MAX: usize = ACTIVE_CLIENTS_MAX * 1024 + ACTIVE_PATHS_MAX * PATH_BYTES_MAX;
/// The most files that a mount reports as open, and the most mounts whose reports a node collects.
pub const OPEN_FILES_MAX: usize = 4096;
pub const REPORTING_MOUNTS_MAX: usize = 64;
/// The most inodes that name the place of deleted files.
const FORMER_INODES_MAX: usize = 8;
/// The rest of a response, beside the data that was asked for.
pub(crate) const RESPONSE_HEAD_BYTES: usize = 256;

const _: () = assert!(BODY_BYTES_MAX <= READ_BYTES_MAX as usize);

/// A request, and the type of its response.
pub trait Call: Into<Request> + Send {
    type Response: Send;
    /// It is a client's command.
    const IS_COMMAND: bool = false;

    /// Whether this is what nodes of all releases answer to a command whose body they do not have.
    fn may_lack_body(_: &Self::Response) -> bool {
        false
    }

    fn from_response(response: Response) -> Result<Self::Response, TryError>;
    fn to_response(result: Result<Self::Response, TryError>) -> Response;
}

/// Defines the requests in the order of the wire format: name, fields, and the variant of [`Response`] with its type.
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

        /// The types of requests.
        #[derive(Clone, Copy)]
        enum RequestType {
            $($name,)*
        }

        pub const REQUEST_TYPES: &[&str] = &[$(stringify!($name),)*];

        impl Request {
            /// The position of its type in [`REQUEST_TYPES`].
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
    /// From a client: have this command proposed by whichever node leads.
    Submit { request: fs::Request, wait_ms: u32 };
    /// From a node to the leader: a log index at or above all that has completed.
    ReadIndex { wait_ms: u32 } -> Index(LogIndex);
    RunQuery { query: Query, freshness: Freshness, wait_ms: u32 } -> Answer(Result<Answer, Refusal>);
    /// The bytes are the body of the response.
    ReadFile { range: FileRange, freshness: Freshness, wait_ms: u32 } -> Contents(Result<Head, Refusal>);
    /// From node to node: a part of an entry's body that the sender's disk has lost. The bytes are the body of the
    /// response.
    FetchBody { part: BodyPart } -> Body(());
    GetCapacity { wait_ms: u32 } -> Capacity(Capacity);
    /// From a node to the leader: the bytes that a majority's disks have space for.
    GetWritable {} -> Writable(u64);
    /// Orphans above `after` about which the cluster asks this session, the first of them. The response has a body if the
    /// node wants [`ReportOpenFiles`].
    GetOrphans { session: SessionId, after: Ino } -> Orphans(Vec<Ino>);
    /// The applied index, once it is above `seen`, or when the time is up.
    AwaitChange { seen: LogIndex, wait_ms: u32 } -> Index(LogIndex);
    GetStatus {} -> Status(Box<NodeStatus>);
    /// The state's hash right after this entry, once it is applied. `None`: not applied in time, or no longer known.
    GetHash { index: LogIndex, wait_ms: u32 } -> Hash(Option<u128>);
    GetMembers {} -> Members(BTreeMap<NodeId, SocketAddr>);
    /// The body of the response has the ids of the witnesses (u64, little endian).
    GetRoster {} -> Roster(Box<Roster>);
    /// To the leader. `Err`: refused, with the reason; nothing was changed.
    ChangeMembers { change: MemberChange, wait_ms: u32 } -> MembersChanged(Result<MemberChanged, String>);
    /// Test every invariant of the node's state. Returns the first one that does not hold.
    CheckState {} -> Checked(Option<String>);
    /// Read and verify all that the node stores. Returns the number of the pass; `None`: too many are waiting. The
    /// node's status shows the progress and the result.
    StartScrub { repair: bool } -> Scrubbing(Option<u64>);
    /// Whether a program at this address answers with this word. `Err`: it does not, and why.
    TestAddress { node_address: NodeAddress, token: Uuid } -> Reached(Result<(), String>);
    /// As `ReadIndex`, after a majority has confirmed that the node leads.
    ConfirmIndex { wait_ms: u32 } -> Index(LogIndex);
    /// From a client that keeps answers: it has dropped what entries up to `dropped` touch; `None`: it keeps nothing.
    RenewLease { client: u64, dropped: Option<u64> } -> Renewal(Renewal);
    /// As `RunQuery`, for a client that keeps answers.
    LeasedQuery { query: Query, wait_ms: u32 } -> LeasedAnswer(Box<LeasedAnswer>);
    /// As `ReadFile`, for a client that keeps answers.
    LeasedRead { range: FileRange, wait_ms: u32 } -> LeasedContents(Result<LeasedHead, Refusal>);
    /// The node's wall clock, in nanoseconds since 1970.
    GetClock {} -> Clock(u64);
    /// The node's metrics, in the text format of Prometheus.
    GetMetrics {} -> Metrics(String);
    /// From a backup: keep the current state of this node, and return its index. `None`: the node keeps too many.
    KeepView { wait_ms: u32 } -> View(Option<LogIndex>);
    /// The backup no longer needs the state at this index.
    EndView { at: LogIndex } -> View(Option<LogIndex>);
    /// As `RunQuery`, on a state that the node keeps. Refused as `SessionEnded` if it no longer does.
    QueryView { at: LogIndex, query: Query } -> Answer(Result<Answer, Refusal>);
    /// As `ReadFile`, from a state that the node keeps.
    ReadView { at: LogIndex, range: FileRange, wait_ms: u32 } -> Contents(Result<Head, Refusal>);
    /// From a client with a lease: it need not be told about the commands of its session, from this one on.
    NameSession { client: u64, session: SessionId, first: Sequence } -> Body(());
    /// The events at or below a path after an entry; `None`: after the newest one. Without those that the kernel of
    /// `except` has raised. The node waits for some for half of the time.
    AwaitEvents { path: Bytes, after: Option<LogIndex>, except: SessionId, wait_ms: u32 } -> Events(Result<Events, Gap>);
    /// The newest format of the state that the node reads.
    GetFormat {} -> Format(u32);
    /// From a client that has `heard` of this cluster time. The command is not proposed if it comes late.
    TimelySubmit { submit: Submit, heard: ClusterTime };
    /// The same from a node to the leader.
    TimelyPropose { propose: Propose, heard: ClusterTime };
    /// From a client that writes behind, and from its node to the leader: propose these entries in order. Their bodies
    /// follow each other in that of the message. Without entries, the node answers from its own state.
    Flush { session: SessionId, first_outstanding: Sequence, entries: Vec<Queued>, wait_ms: u32 }
        -> Receipt(Result<Box<Receipt>, Refusal>);
    /// A read that does not recall the delegation of this session.
    HolderRead { holder: SessionId, read: Read };
    /// The mounts, and the changes of the last seconds, as far as this node has applied them.
    GetActivity {} -> Activity(fs::Activity);
    /// The labels of the mounts that may still use files which were deleted at this place.
    GetUsersOfDeleted { place: fs::FormerPlace, wait_ms: u32 } -> Labels(Vec<String>);
    /// Ask the mounts that use this node which files are open. Takes two seconds.
    ListOpenFiles {} -> OpenFiles(Vec<OpenFiles>);
    /// The answer of a mount.
    ReportOpenFiles { session: SessionId, files: Vec<Ino> } -> Body(());
    /// Whether the session [may rest](fs::State::may_rest), by a state that is not older than `heard`.
    MayRest { session: SessionId, heard: fs::ClusterTime } -> Rest(bool);
    /// The [waiting requests](fs::State::lock_waits) of a session, as soon as their hash is another one, or the time is up.
    AwaitLocks { session: SessionId, seen: u128, count_max: u16, wait_ms: u32 } -> LockWaits((Vec<fs::LockWait>, u128));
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

    /// A timely request as the plain one, and its time.
    pub fn without_time(self) -> (Request, Option<ClusterTime>) {
        match self {
            Request::TimelySubmit(TimelySubmit { submit, heard }) => (submit.into(), Some(heard)),
            Request::TimelyPropose(TimelyPropose { propose, heard }) => (propose.into(), Some(heard)),
            plain => (plain, None),
        }
    }

    /// This request from the holder of a delegation; 0: from any other client.
    pub fn with_holder(self, holder: SessionId) -> Request {
        let read = match self {
            _ if holder == SessionId(0) => return self,
            Request::RunQuery(read) => Read::Query(read),
            Request::ReadFile(read) => Read::File(read),
            Request::LeasedQuery(read) => Read::LeasedQuery(read),
            Request::LeasedRead(read) => Read::LeasedFile(read),
            other => return other,
        };
        HolderRead { holder, read }.into()
    }

    pub fn without_holder(self) -> (Request, SessionId) {
        let Request::HolderRead(HolderRead { holder, read }) = self else { return (self, SessionId(0)) };
        match read {
            Read::Query(read) => (read.into(), holder),
            Read::File(read) => (read.into(), holder),
            Read::LeasedQuery(read) => (read.into(), holder),
            Read::LeasedFile(read) => (read.into(), holder),
        }
    }

    /// Whether nodes of earlier releases refuse it as a whole.
    pub fn is_new(&self) -> bool {
        match self {
            Request::Submit(submit) | Request::TimelySubmit(TimelySubmit { submit, .. }) => {
                submit.request.command.is_newer_than_some_builds()
            }
            Request::ChangeMembers(_) => true,
            Request::RunQuery(RunQuery { query, freshness, .. }) => {
                *freshness == Freshness::Confirmed || query.is_newer_than_some_builds()
            }
            Request::ReadFile(ReadFile { freshness, .. }) => *freshness == Freshness::Confirmed,
            // The first release for which this matters does not know these and the later ones.
            _ => self.position() >= RequestType::RenewLease as usize,
        }
    }

    /// The most bytes that the response may have; 0 if it is always small.
    pub fn response_bytes(&self) -> usize {
        let data = match self {
            Request::HolderRead(_) => return self.clone().without_holder().0.response_bytes(),
            Request::ReadFile(ReadFile { range, .. })
            | Request::LeasedRead(LeasedRead { range, .. })
            | Request::ReadView(ReadView { range, .. }) => range.length.min(READ_BYTES_MAX) as usize,
            Request::GetActivity(_) | Request::GetUsersOfDeleted(_) => ACTIVITY_BYTES_MAX,
            Request::AwaitLocks(wait) => usize::from(wait.count_max) * size_of::<fs::LockWait>(),
            Request::ListOpenFiles(_) => REPORTING_MOUNTS_MAX * (OPEN_FILES_MAX * 9 + 1024),
            Request::FetchBody(FetchBody { part }) => (part.length as usize).min(BODY_BYTES_MAX),
            Request::RunQuery(RunQuery { query, .. })
            | Request::LeasedQuery(LeasedQuery { query, .. })
            | Request::QueryView(QueryView { query, .. }) => match query.answer_bytes_max() {
                Some(bytes) => bytes,
                None => return 0,
            },
            _ => return 0,
        };
        data + RESPONSE_HEAD_BYTES
    }

    /// Whether a node answers this request, with such a body. `Err`: no, and why.
    pub fn check(&self, body: &Bytes) -> Result<(), &'static str> {
        match self {
            // Its answer has one piece for each extent of a file, however many. Nodes run it themselves, for one read.
            Request::RunQuery(RunQuery { query: Query::Content { .. }, .. })
            | Request::LeasedQuery(LeasedQuery { query: Query::Content { .. }, .. })
            | Request::QueryView(QueryView { query: Query::Content { .. }, .. }) => {
                Err("clients cannot query where the bytes of a file are")
            }
            Request::AwaitEvents(AwaitEvents { path, .. }) if path.len() > PATH_BYTES_MAX => {
                Err("the path is too long")
            }
            Request::GetUsersOfDeleted(request) if request.place.within.len() > FORMER_INODES_MAX => {
                Err("the place has too many inodes")
            }
            Request::ReportOpenFiles(report) if report.files.len() > OPEN_FILES_MAX => Err("there are too many files"),
            Request::Propose(_) | Request::Submit(_) | Request::TimelyPropose(_) | Request::TimelySubmit(_) => Ok(()),
            Request::Flush(_) => Ok(()),
            Request::HolderRead(_) => self.clone().without_holder().0.check(body),
            _ if !body.is_empty() => Err("this request has no body"),
            _ => Ok(()),
        }
    }
}
