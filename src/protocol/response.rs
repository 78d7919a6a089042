//! The responses of a node, and how errors travel in them.
//!
//! A client of an earlier release cannot decode a variant that was added later, and would send its command again and
//! again. So a node sends such a response in a *compatible form*: the header has the most similar older response, and
//! the body has what is new. For example, the refusal `QuotaExceeded` travels as `NoSpace` with the body "quota
//! exceeded". An old client ignores the body, and a new client restores the exact response.

use crate::envelope::{KIND_RESPONSE, decode};
use crate::errors::{Failure, TryError};
use crate::members::{MemberChanged, Roster};
use crate::status::NodeStatus;
use crate::values::{Capacity, Events, Gap, Head, LeasedAnswer, LeasedHead, OpenFiles, Renewal};
use bytes::Bytes;
use keelfs_base::codec::{self, CodecError};
use keelfs_base::limits::FRAME_HEADER_BYTES_MAX;
use keelfs_fs::{self as fs, Answer, ClusterTime, DelegationStatus, Ino, LogIndex, Outcome, Refusal};
use keelfs_net::{Message, NodeId};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The response of a node. The list of [requests](crate::Request) says which variant answers which request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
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
    /// Success without a value. Any data is in the body of the message.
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
    Receipt(Result<Box<DelegationStatus>, Refusal>),
    Activity(fs::Activity),
    Labels(Vec<String>),
    OpenFiles(Vec<OpenFiles>),
    Rest(bool),
    LockWaits((Vec<fs::LockWait>, u128)),
}

/// The response to [`Submit`](crate::Submit) on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Submitted {
    /// See [`Executed`](crate::Executed).
    Outcome { outcome: Outcome, uncertain: bool },
    /// This try has certainly not proposed the command.
    NotProposed,
    /// [`TryError::Unknown`]
    Unknown,
    /// [`TryError::Stopped`]
    Stopped(String),
    /// [`TryError::Borrowed`]
    Borrowed,
}

impl Response {
    /// Encode this response, in its compatible form if it has one.
    ///
    /// A response that cannot be encoded becomes a refused message with the reason. A response that is too large
    /// becomes a failure that clients do not retry, because it would be too large at every node.
    pub fn message(&self, body: Bytes) -> Message {
        match self.compatible_form() {
            Some((older, body)) => older.encode(body),
            None => self.encode(body),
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

    pub fn from_message(message: &Message) -> Result<Response, CodecError> {
        let older: Response = decode("response", message, KIND_RESPONSE)?;
        Ok(older.restored_from(&message.body))
    }

    /// The committed cluster time in the body of a response to a command. Nodes send that time once they all know
    /// [`TimelySubmit`](crate::TimelySubmit).
    pub fn time(&self, body: &[u8]) -> Option<ClusterTime> {
        if !matches!(self, Response::Submitted(_) | Response::Outcome(_) | Response::NotLeader { .. }) {
            return None;
        }
        let bytes = body.try_into().ok()?;
        Some(ClusterTime(u64::from_le_bytes(bytes)))
    }

    /// The error that this response stands for, when it is not the variant that the request expects.
    pub(crate) fn into_error(self) -> TryError {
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
            // Clients of all releases then try again, with the time in this response.
            TryError::Late => Response::NotLeader { leader: None },
            TryError::NoMajority => Response::Failed(Failure::NoMajority),
            TryError::Unavailable(cause) => {
                tracing::debug!("cannot answer a request: {cause}");
                Response::Failed(Failure::NoMajority)
            }
            TryError::Borrowed => Response::Failed(Failure::Borrowed),
            TryError::Unknown | TryError::Unsupported => Response::Unknown,
            TryError::Denied => Response::Failed(Failure::Refused(Refusal::NotPermitted)),
            TryError::Unreadable { why } => Response::Failed(Failure::Damaged(why)),
            TryError::Stopped { why } => Response::Failed(Failure::Stopped(why)),
        }
    }
}

/// The compatible forms of responses, which the first comment of this file explains.
impl Response {
    const BORROWED: &[u8] = b"inode borrowed";
    const QUOTA_EXCEEDED: &[u8] = b"quota exceeded";

    /// The response and the body to send instead of this response. `None`: all releases know this response.
    pub(crate) fn compatible_form(&self) -> Option<(Cow<'_, Response>, Bytes)> {
        let (older, body) = match *self {
            Response::Failed(Failure::Borrowed) => (Response::Failed(Failure::NoMajority), Self::BORROWED),
            Response::Submitted(Submitted::Borrowed) => (Response::Submitted(Submitted::NotProposed), Self::BORROWED),
            Response::Submitted(Submitted::Outcome { outcome: Err(Refusal::QuotaExceeded), uncertain }) => {
                let outcome = Err(Refusal::NoSpace);
                (Response::Submitted(Submitted::Outcome { outcome, uncertain }), Self::QUOTA_EXCEEDED)
            }
            Response::Receipt(Ok(ref status)) => {
                // Earlier releases lack the field `answered`, so the header omits it.
                let time = codec::encode("time", &status.answered).unwrap_or_default();
                return Some((Cow::Borrowed(self), time.into()));
            }
            _ => return None,
        };
        Some((Cow::Owned(older), Bytes::from_static(body)))
    }

    /// The inverse of [`Response::compatible_form`]: the exact response, from the received response and its body.
    pub(crate) fn restored_from(mut self, body: &Bytes) -> Response {
        match (&mut self, &body[..]) {
            (Response::Failed(failure @ Failure::NoMajority), Self::BORROWED) => *failure = Failure::Borrowed,
            (Response::Submitted(submitted @ Submitted::NotProposed), Self::BORROWED) => {
                *submitted = Submitted::Borrowed
            }
            (Response::Submitted(Submitted::Outcome { outcome: Err(refusal), .. }), Self::QUOTA_EXCEEDED) => {
                *refusal = Refusal::QuotaExceeded;
            }
            (Response::Receipt(Ok(status)), _) => status.answered = codec::decode("time", body).unwrap_or(None),
            _ => {}
        }
        self
    }
}
