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
use std::mem::discriminant;
use std::net::SocketAddr;

/// `request.rs` says which variant answers which request. `NotLeader`, `Unknown` and `Failed` encode a [`TryError`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Outcome(Outcome),
    Submitted(Submitted),
    NotLeader {
        leader: Option<(NodeId, SocketAddr)>,
    },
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

/// The response to [`Submit`](crate::Submit), by which a client sends a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Submitted {
    /// `uncertain`: an earlier try may have been executed too.
    Outcome {
        outcome: Outcome,
        uncertain: bool,
    },
    /// This try has certainly not proposed the command.
    NotProposed,
    /// The command may have been executed, or may still be.
    Unknown,
    Stopped(String),
    /// The command was not executed, because it needs an inode that is delegated to another client.
    Borrowed,
}

impl Response {
    /// A compatible form needs the body for itself, so `body` is then not sent.
    pub fn message(&self, body: Bytes) -> Message {
        match self.compatible_form() {
            Some((older, body_of_form)) => older.encode(body_of_form),
            None => self.encode(body),
        }
    }

    /// A response that is too large for a header becomes `Failure::Damaged`, after which clients do not retry: the
    /// response would be too large at every node.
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
        let received: Response = decode("response", message, KIND_RESPONSE)?;
        Ok(received.restored_from(&message.body))
    }

    /// The cluster time in the body of a response to a command. `None` for other responses.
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
            // A refusal by the state machine travels inside the expected variant. A node sends `Failed` with a refusal
            // only if the client's certificate does not allow the request.
            Response::Failed(Failure::Refused(_)) => TryError::Denied,
            Response::Failed(Failure::Unknown) | Response::Unknown => TryError::Unknown,
            // The error may be logged, so it must not show what the response has read from a file.
            other => TryError::Unreadable { why: format!("unexpected response type: {:?}", discriminant(&other)) },
        }
    }
}

impl From<TryError> for Response {
    fn from(error: TryError) -> Response {
        match error {
            TryError::NotLeader { leader } => Response::NotLeader { leader },
            // `Response` has no variant for this, but clients of all releases retry after `NotLeader`. The retry
            // carries the newer cluster time from the body of this response.
            TryError::Late => Response::NotLeader { leader: None },
            TryError::NoMajority => Response::Failed(Failure::NoMajority),
            TryError::Unavailable(cause) => {
                tracing::debug!("cannot answer a request: {cause}");
                Response::Failed(Failure::NoMajority)
            }
            TryError::Borrowed => Response::Failed(Failure::Borrowed),
            // No node reports `Unsupported`: the sender of a request infers it. `Unknown` is a safe substitute, because
            // it promises nothing.
            TryError::Unknown | TryError::Unsupported => Response::Unknown,
            TryError::Denied => Response::Failed(Failure::Refused(Refusal::NotPermitted)),
            TryError::Unreadable { why } => Response::Failed(Failure::Damaged(why)),
            TryError::Stopped { why } => Response::Failed(Failure::Stopped(why)),
        }
    }
}

impl Response {
    // The bodies that mark a compatible form.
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
                // The field `answered` was added later, and the encoding of the status skips it.
                let time = codec::encode("time", &status.answered).unwrap_or_default();
                return Some((Cow::Borrowed(self), time.into()));
            }
            _ => return None,
        };
        Some((Cow::Owned(older), Bytes::from_static(body)))
    }

    /// The inverse of [`Response::compatible_form`].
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
