//! Results of commands. The state machine computes them, so all replicas return the same reply or refusal. A node can
//! also refuse a command without proposing it, for example as invalid.

use super::delegation::Blocked;
use super::snapshot::Shortage;
use super::types::{Attributes, LogIndex, SessionId};
use serde::{Deserialize, Serialize};

pub type Outcome = Result<Reply, Refusal>;

/// All replies but [`Reply::Aborted`] mean that the command was executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Session(SessionId),
    /// Attributes of the inode that was created, linked or changed, after the command.
    Attributes(Attributes),
    /// Number of bytes that `CopyRange` copied.
    Copied(u64),
    /// `generation` is the fencing token.
    Locked {
        generation: u64,
    },
    /// The request for a lock is queued.
    Waiting,
    /// A new node id.
    Node(u64),
    /// A transaction was executed, or a snapshot was taken.
    Committed {
        /// The entry that has done so.
        index: LogIndex,
        /// For each step of a transaction, the final version of the file at the name that the step has written or
        /// renamed to. 0 if there is no such file, as for a removal.
        versions: Vec<LogIndex>,
    },
    /// A transaction has failed, and has changed nothing. `position` counts through all checks, and then through the
    /// steps.
    Aborted {
        position: u32,
        why: Refusal,
    },
}

/// The state machine refused a command or a query. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("no such file or directory")]
    NoSuchName,
    #[error("the inode no longer exists")]
    NoSuchInode,
    #[error("the name exists")]
    NameTaken,
    #[error("not a directory")]
    NotDirectory,
    #[error("is a directory")]
    IsDirectory,
    #[error("the directory is not empty")]
    NotEmpty,
    #[error("a directory cannot be moved into itself")]
    IntoItself,
    #[error("the operation does not fit this kind of file")]
    WrongKind,
    #[error("too many links")]
    TooManyLinks,
    #[error("the file would be too large")]
    FileTooLarge,
    /// The free space differs between replicas, so only the leader returns this, instead of proposing the command.
    #[error("no space left")]
    NoSpace,
    #[error("invalid argument")]
    Invalid,
    #[error("not permitted")]
    NotPermitted,
    #[error("no such attribute")]
    NoSuchXattr,
    #[error("the attribute exists")]
    XattrExists,
    #[error("the attribute is too large")]
    XattrTooLarge,
    #[error("the attributes of this inode are full")]
    XattrsFull,
    #[error("the version is {}, not the expected one", current.0)]
    VersionMismatch { current: LogIndex },
    #[error("another owner holds a conflicting lock")]
    LockConflict,
    #[error("waiting for this lock would cause a deadlock")]
    Deadlock,
    #[error("too many locks")]
    TooManyLocks,
    /// The name no longer refers to the inode that the proposer saw. Look it up again and submit a new request.
    #[error("the name now refers to another inode")]
    Raced,
    /// The session is unknown or has ended. The command was not executed now; an earlier copy of the request may have
    /// been.
    #[error("the session has ended")]
    SessionEnded,
    /// A delayed copy of a request below `Request::first_outstanding`. The command was not executed now.
    #[error("the client has abandoned the request")]
    GivenUp,
    #[error("too many sessions")]
    TooManySessions,
    #[error("the session has too many unanswered requests")]
    TooManyOutstanding,
    #[error("not supported")]
    Unsupported,
    /// Only a node returns this, never the state machine.
    #[error("the certificate of this client may only read")]
    ReadOnly,
    /// Since format 5.
    #[error("a quota would be exceeded")]
    QuotaExceeded,
    /// No client gets this refusal: its node waits for the end of the delegation, and then the same request can be
    /// executed. Since format 9.
    #[error("the inode is delegated to a client with write-behind")]
    Delegated(Blocked),
    /// Since format 10.
    #[error("{0}")]
    NoSnapshot(Shortage),
    /// As `SessionEnded`, but it is certain that no copy of the request has had a lasting effect. The cluster can know
    /// that only for a registered mount. Since format 13.
    #[error("the session has ended before the request")]
    SessionEndedBefore,
}

/// Refusals that reuse another variant, because released nodes and clients cannot decode a new variant. A caller
/// recognizes them by the command that it has sent, and must not show the message of the reused variant.
impl Refusal {
    /// An exchange or a merge of directories would take too long for one entry.
    pub const TOO_MUCH_WORK: Refusal = Refusal::TooManyLinks;
    /// The cluster has refused a queued change, in this request or an earlier one. The rest of the queue cannot be
    /// executed.
    pub const BROKEN_QUEUE: Refusal = Refusal::Invalid;
    /// A link would bring a file's own expiry to another directory, so only a copy can have the new name. Format 18
    /// also refuses some renames in this way.
    pub const MUST_COPY: Refusal = Refusal::WrongKind;
}
