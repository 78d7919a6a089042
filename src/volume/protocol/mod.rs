//! Requests and responses between a node and its clients, and between nodes.
//!
//! Each request has a type of its own, and [`Call`] ties it to the type of its response. Both are encoded as the header
//! of a message, data bytes are the message's body. A deadline travels as the milliseconds that are left, because
//! clocks differ. Message kinds below 64 belong to `raft`.
//!
//! Nodes and clients of different releases work together: the order of requests, responses and their fields is fixed.

use super::results::{Capacity, Failure};
use super::status::NodeStatus;
use bytes::Bytes;
use keelfs_base::codec::{self, CodecError};
use keelfs_base::limits::{
    ACTIVE_CLIENTS_MAX, ACTIVE_PATHS_MAX, BODY_BYTES_MAX, FRAME_BODY_BYTES_MAX, FRAME_HEADER_BYTES_MAX, PATH_BYTES_MAX,
};
use keelfs_fs::{
    self as fs, Answer, ClusterTime, Command, Ino, LogIndex, Object, Outcome, Query, Queued, Receipt, Refusal,
    Sequence, SessionId,
};
use keelfs_net::{Message, NodeAddress, NodeId};
use keelfs_raft::{Events, Gap, Invalidation, MemberChange, MemberChanged, Roster, TryError};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The lowest message kind of this module.
pub const KIND_FIRST: u8 = 64;
const KIND_REQUEST: u8 = KIND_FIRST;
const KIND_RESPONSE: u8 = KIND_FIRST + 1;

/// The body of the response to [`Submit`] if the refusal is `QuotaExceeded`.
const QUOTA_EXCEEDED: &[u8] = b"quota exceeded";
/// The body of a response that stands for [`TryError::Borrowed`].
const BORROWED: &[u8] = b"inode borrowed";

/// The longest time that a node works on one request, whatever its sender grants.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The most bytes that one response to [`ReadFile`] contains.
pub(super) const READ_BYTES_MAX: u32 = FRAME_BODY_BYTES_MAX as u32 / 2;
/// A report of the activity has a label and a profile for each client, and the paths.
const ACTIVITY_BYTES_MAX: usize = ACTIVE_CLIENTS_MAX * 1024 + ACTIVE_PATHS_MAX * PATH_BYTES_MAX;
/// The most inodes that name the place of deleted files.
const FORMER_INODES_MAX: usize = 8;
/// The rest of a response, beside the data that was asked for.
const RESPONSE_HEAD_BYTES: usize = 256;

const _: () = assert!(BODY_BYTES_MAX <= READ_BYTES_MAX as usize);

/// How fresh an answer must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freshness {
    /// It reflects every command that completed before the query began.
    Linearizable,
    /// It reflects what the node has applied, which may be old.
    Nearest,
    /// As `Linearizable`, and a majority confirms it.
    Confirmed,
}

/// The version and the size of a file at one log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub version: LogIndex,
    /// Bytes of the whole file.
    pub size: u64,
}

/// A range of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct FileRange {
    pub(super) ino: Ino,
    pub(super) offset: u64,
    pub(super) length: u32,
}

impl FileRange {
    pub(super) fn end(self) -> u64 {
        self.offset.saturating_add(self.length.into())
    }

    /// How many of these bytes the file has.
    pub(super) fn bytes_in(self, file: Head) -> usize {
        file.size.saturating_sub(self.offset).min(self.length.into()) as usize
    }
}

/// A range of an entry's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BodyPart {
    pub(super) index: LogIndex,
    pub(super) offset: u32,
    pub(super) length: u32,
}

/// A request, and the type of its response.
pub(super) trait Call: Into<Request> + Send {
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
            pub(super) struct $name {
                $(pub(super) $field: $type,)*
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
        pub(super) enum Request {
            $($name($name),)*
        }

        /// The types of requests.
        #[derive(Clone, Copy)]
        enum Type {
            $($name,)*
        }

        pub(super) const REQUEST_TYPES: &[&str] = &[$(stringify!($name),)*];

        impl Request {
            /// The position of its type in [`REQUEST_TYPES`].
            pub(super) fn position(&self) -> usize {
                match self {
                    $(Request::$name(_) => Type::$name as usize,)*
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
    /// Orphans above `after` about which the cluster asks this session, the first of them.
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
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Read {
    Query(RunQuery),
    File(ReadFile),
    LeasedQuery(LeasedQuery),
    LeasedFile(LeasedRead),
}

/// What a client that keeps answers has to drop, and how long it may keep the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Renewal {
    pub(super) invalidation: Invalidation,
    /// Counted from when the client sent its request. 0: it may keep nothing.
    pub(super) lease_us: u64,
}

/// An answer, and whether the client may keep it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LeasedAnswer {
    pub(super) answer: Result<Answer, Refusal>,
    /// The client may keep the answer until one of these objects is touched. `None`: it may not.
    pub(super) dependencies: Option<Vec<Object>>,
    /// The inodes in the answer that have no extended attributes.
    pub(super) without_xattrs: Vec<Ino>,
}

/// The same for the bytes of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LeasedHead {
    pub(super) head: Head,
    pub(super) dependencies: Option<Vec<Object>>,
}

/// The response of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Response {
    Outcome(Outcome),
    Submitted(Submitted),
    /// [`TryError::NotLeader`]
    NotLeader {
        leader: Option<(NodeId, SocketAddr)>,
    },
    /// [`TryError::Unknown`]
    Unknown,
    Index(LogIndex),
    Answer(Result<Answer, Refusal>),
    Contents(Result<Head, Refusal>),
    Body(()),
    Capacity(Capacity),
    Writable(u64),
    Orphans(Vec<Ino>),
    Status(Box<NodeStatus>),
    Hash(Option<u128>),
    Members(BTreeMap<NodeId, SocketAddr>),
    Roster(Box<Roster>),
    MembersChanged(Result<MemberChanged, String>),
    Checked(Option<String>),
    Scrubbing(Option<u64>),
    /// The other cases of [`TryError`].
    Failed(Failure),
    Reached(Result<(), String>),
    Renewal(Renewal),
    LeasedAnswer(Box<LeasedAnswer>),
    LeasedContents(Result<LeasedHead, Refusal>),
    Clock(u64),
    Metrics(String),
    View(Option<LogIndex>),
    Events(Result<Events, Gap>),
    Format(u32),
    Receipt(Result<Box<Receipt>, Refusal>),
    Activity(fs::Activity),
    Labels(Vec<String>),
}

/// The response to [`Submit`] on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Submitted {
    Outcome { outcome: Outcome, uncertain: bool },
    NotProposed,
    Unknown,
    Stopped(String),
    Borrowed,
}

/// What became of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Executed {
    pub(super) outcome: Outcome,
    /// An earlier try may have been executed too. A refusal that comes before the log then does not mean that nothing
    /// was changed.
    pub(super) uncertain: bool,
}

impl Call for Submit {
    type Response = Executed;

    fn from_response(response: Response) -> Result<Executed, TryError> {
        match response {
            Response::Submitted(Submitted::Outcome { outcome, uncertain }) => Ok(Executed { outcome, uncertain }),
            Response::Submitted(Submitted::NotProposed) => Err(TryError::NotLeader { leader: None }),
            Response::Submitted(Submitted::Stopped(why)) => Err(TryError::Stopped { why }),
            Response::Submitted(Submitted::Borrowed) => Err(TryError::Borrowed),
            _ => Err(TryError::Unknown),
        }
    }

    fn to_response(result: Result<Executed, TryError>) -> Response {
        Response::Submitted(match result {
            Ok(Executed { outcome, uncertain }) => Submitted::Outcome { outcome, uncertain },
            Err(TryError::NotLeader { .. } | TryError::NoMajority) => Submitted::NotProposed,
            Err(TryError::Stopped { why }) => Submitted::Stopped(why),
            Err(TryError::Borrowed) => Submitted::Borrowed,
            Err(TryError::Unknown | TryError::Unreadable { .. } | TryError::Unsupported | TryError::Denied) => {
                Submitted::Unknown
            }
        })
    }
}

/// A [`Submit`], with the time that its client has heard of, if any.
impl From<(Submit, Option<ClusterTime>)> for Request {
    fn from((submit, heard): (Submit, Option<ClusterTime>)) -> Request {
        match heard {
            Some(heard) => TimelySubmit { submit, heard }.into(),
            None => submit.into(),
        }
    }
}

impl Call for (Submit, Option<ClusterTime>) {
    type Response = Executed;
    const IS_COMMAND: bool = true;

    fn may_lack_body(executed: &Executed) -> bool {
        executed.outcome == Err(Refusal::Invalid)
    }

    fn from_response(response: Response) -> Result<Executed, TryError> {
        Submit::from_response(response)
    }

    fn to_response(result: Result<Executed, TryError>) -> Response {
        Submit::to_response(result)
    }
}

impl Executed {
    /// Clients of earlier releases cannot decode a new refusal, and would send the command again and again. They get
    /// the older refusal that is most like it. Newer clients find the exact one in the body of the response.
    pub(super) fn for_all_releases(outcome: Outcome) -> (Executed, Bytes) {
        match outcome {
            Err(Refusal::QuotaExceeded) => {
                let outcome = Err(Refusal::NoSpace);
                (Executed { outcome, uncertain: false }, Bytes::from_static(QUOTA_EXCEEDED))
            }
            outcome => (Executed { outcome, uncertain: false }, Bytes::new()),
        }
    }

    pub(super) fn with_exact_refusal(mut self, body: &Bytes) -> Executed {
        if self.outcome == Err(Refusal::NoSpace) && body == QUOTA_EXCEEDED {
            self.outcome = Err(Refusal::QuotaExceeded);
        }
        self
    }
}

impl Request {
    pub(super) fn message(&self, body: Bytes) -> Result<Message, CodecError> {
        Ok(Message { kind: KIND_REQUEST, header: codec::encode("request", self)?.into(), body })
    }

    pub(super) fn from_message(message: &Message) -> Result<Request, CodecError> {
        decode("request", message, KIND_REQUEST)
    }

    /// A timely request as the plain one, and its time.
    pub(super) fn without_time(self) -> (Request, Option<ClusterTime>) {
        match self {
            Request::TimelySubmit(TimelySubmit { submit, heard }) => (submit.into(), Some(heard)),
            Request::TimelyPropose(TimelyPropose { propose, heard }) => (propose.into(), Some(heard)),
            plain => (plain, None),
        }
    }

    /// This request from the holder of a delegation; 0: from any other client.
    pub(super) fn with_holder(self, holder: SessionId) -> Request {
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

    pub(super) fn without_holder(self) -> (Request, SessionId) {
        let Request::HolderRead(HolderRead { holder, read }) = self else { return (self, SessionId(0)) };
        match read {
            Read::Query(read) => (read.into(), holder),
            Read::File(read) => (read.into(), holder),
            Read::LeasedQuery(read) => (read.into(), holder),
            Read::LeasedFile(read) => (read.into(), holder),
        }
    }

    /// Whether nodes of earlier releases refuse it as a whole.
    pub(super) fn is_new(&self) -> bool {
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
            _ => self.position() >= Type::RenewLease as usize,
        }
    }

    /// The most bytes that the response may have; 0 if it is always small.
    pub(super) fn response_bytes(&self) -> usize {
        let data = match self {
            Request::HolderRead(_) => return self.clone().without_holder().0.response_bytes(),
            Request::ReadFile(ReadFile { range, .. })
            | Request::LeasedRead(LeasedRead { range, .. })
            | Request::ReadView(ReadView { range, .. }) => range.length.min(READ_BYTES_MAX) as usize,
            Request::GetActivity(_) | Request::GetUsersOfDeleted(_) => ACTIVITY_BYTES_MAX,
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
    pub(super) fn check(&self, body: &Bytes) -> Result<(), &'static str> {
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
            Request::Propose(_) | Request::Submit(_) | Request::TimelyPropose(_) | Request::TimelySubmit(_) => Ok(()),
            Request::Flush(_) => Ok(()),
            Request::HolderRead(_) => self.clone().without_holder().0.check(body),
            _ if !body.is_empty() => Err("this request has no body"),
            _ => Ok(()),
        }
    }
}

impl Response {
    /// A response that cannot be encoded becomes a refusal with the reason. One that is too large becomes a failure,
    /// because it would be too large at every node.
    ///
    /// What earlier releases cannot decode travels in the body, beside the older response that is most like it.
    pub(super) fn message(&self, body: Bytes) -> Message {
        let borrowed = Bytes::from_static(BORROWED);
        match self {
            Response::Failed(Failure::Borrowed) => Response::Failed(Failure::NoMajority).encode(borrowed),
            Response::Submitted(Submitted::Borrowed) => Response::Submitted(Submitted::NotProposed).encode(borrowed),
            Response::Receipt(Ok(receipt)) => {
                self.encode(codec::encode("time", &receipt.answered).unwrap_or_default().into())
            }
            _ => self.encode(body),
        }
    }

    fn encode(&self, body: Bytes) -> Message {
        match codec::encode("response", self) {
            Ok(header) if header.len() > FRAME_HEADER_BYTES_MAX => {
                let why =
                    format!("the response has {} bytes, at most {FRAME_HEADER_BYTES_MAX} can be sent", header.len());
                Response::Failed(Failure::Damaged(why)).message(Bytes::new())
            }
            Ok(header) => Message { kind: KIND_RESPONSE, header: header.into(), body },
            Err(e) => Message::refused(e.to_string()),
        }
    }

    pub(super) fn from_message(message: &Message) -> Result<Response, CodecError> {
        let is_borrowed = message.body == BORROWED;
        Ok(match decode("response", message, KIND_RESPONSE)? {
            Response::Failed(Failure::NoMajority) if is_borrowed => Response::Failed(Failure::Borrowed),
            Response::Submitted(Submitted::NotProposed) if is_borrowed => Response::Submitted(Submitted::Borrowed),
            Response::Receipt(Ok(mut receipt)) => {
                receipt.answered = codec::decode("time", &message.body).unwrap_or(None);
                Response::Receipt(Ok(receipt))
            }
            response => response,
        })
    }

    /// Once all nodes know timely requests, the body of the response to a command is a committed cluster time.
    pub(super) fn time(&self, body: &[u8]) -> Option<ClusterTime> {
        let is_to_command = matches!(self, Response::Submitted(_) | Response::Outcome(_) | Response::NotLeader { .. });
        body.try_into().ok().filter(|_| is_to_command).map(|time| ClusterTime(u64::from_le_bytes(time)))
    }

    /// The reason of a response that is not the one that its request should have.
    fn into_error(self) -> TryError {
        match self {
            Response::NotLeader { leader } => TryError::NotLeader { leader },
            Response::Failed(Failure::NoMajority) => TryError::NoMajority,
            Response::Failed(Failure::Borrowed) => TryError::Borrowed,
            Response::Failed(Failure::Stopped(why)) => TryError::Stopped { why },
            Response::Failed(Failure::Damaged(why)) => TryError::Unreadable { why },
            Response::Failed(Failure::Refused(_)) => TryError::Denied,
            Response::Failed(Failure::Unknown) | Response::Unknown => TryError::Unknown,
            other => TryError::Unreadable { why: format!("unexpected response type: {other:?}") },
        }
    }
}

impl From<TryError> for Response {
    fn from(error: TryError) -> Response {
        match error {
            TryError::NotLeader { leader } => Response::NotLeader { leader },
            TryError::NoMajority => Response::Failed(Failure::NoMajority),
            TryError::Borrowed => Response::Failed(Failure::Borrowed),
            TryError::Unknown | TryError::Unsupported => Response::Unknown,
            TryError::Denied => Response::Failed(Failure::Refused(Refusal::NotPermitted)),
            TryError::Unreadable { why } => Response::Failed(Failure::Damaged(why)),
            TryError::Stopped { why } => Response::Failed(Failure::Stopped(why)),
        }
    }
}

/// Refuse a body that does not belong to the command. The state machine checks everything else.
pub(super) fn check_body(command: &Command, body: &Bytes) -> Result<(), Refusal> {
    match body.len() {
        bytes if bytes > BODY_BYTES_MAX => Err(Refusal::FileTooLarge),
        bytes if bytes as u64 != command.body_length() => Err(Refusal::Invalid),
        _ => Ok(()),
    }
}

fn decode<T: DeserializeOwned>(what: &'static str, message: &Message, kind: u8) -> Result<T, CodecError> {
    if message.kind == kind {
        codec::decode(what, &message.header)
    } else {
        Err(CodecError::Undecodable { what, why: format!("message kind {}, not {kind}", message.kind) })
    }
}

/// The time that is left until the deadline, as a request carries it.
pub(super) fn wait_ms(deadline: Instant) -> u32 {
    deadline.saturating_duration_since(Instant::now()).min(WAIT_MAX).as_millis() as u32
}

/// The deadline of a request that has just arrived.
pub(super) fn deadline(wait_ms: u32) -> Instant {
    Instant::now() + Duration::from_millis(wait_ms.into()).min(WAIT_MAX)
}

#[cfg(test)]
mod tests;
