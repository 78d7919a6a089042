//! How the result of a [`Submit`] is translated to and from a [`Response`].
//!
//! The client must know whether a failed try may have executed the command, so [`Submitted`] distinguishes "not
//! proposed" from "unknown".

use crate::errors::TryError;
use crate::request::{Call, Request, Submit, TimelySubmit};
use crate::response::{Response, Submitted};
use bytes::Bytes;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{ClusterTime, Command, Outcome, Refusal};

/// The leader's refusal of a command whose body is missing.
///
/// On a slow link, a large body can take so long to send that every try would be late. To avoid that:
///
/// 1. The leader keeps the body of a late try for a while.
/// 2. The client repeats the command without the body.
/// 3. If the leader has dropped the body by then, it responds with this refusal, in all releases.
/// 4. The client sends the command with its body again, so no program sees the refusal.
pub const BODY_DROPPED: Refusal = Refusal::Invalid;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    pub outcome: Outcome,
    /// An earlier try may have been executed. A refusal before the log, as for a full disk, then does not prove that
    /// nothing was changed.
    pub uncertain: bool,
}

impl Call for Submit {
    type Response = Executed;

    fn from_response(response: Response) -> Result<Executed, TryError> {
        match response {
            Response::Submitted(Submitted::Outcome { outcome, uncertain }) => Ok(Executed { outcome, uncertain }),
            // The cause is unknown. After `NotLeader` the client tries the same node again, whereas `NoMajority` would
            // make it leave the node.
            Response::Submitted(Submitted::NotProposed) => Err(TryError::NotLeader { leader: None }),
            Response::Submitted(Submitted::Stopped(why)) => Err(TryError::Stopped { why }),
            Response::Submitted(Submitted::Borrowed) => Err(TryError::Borrowed),
            _ => Err(TryError::Unknown),
        }
    }

    fn to_response(result: Result<Executed, TryError>) -> Response {
        Response::Submitted(match result {
            Ok(Executed { outcome, uncertain }) => Submitted::Outcome { outcome, uncertain },
            Err(TryError::NotLeader { .. } | TryError::Late | TryError::NoMajority | TryError::Unavailable(_)) => {
                Submitted::NotProposed
            }
            Err(TryError::Stopped { why }) => Submitted::Stopped(why),
            Err(TryError::Borrowed) => Submitted::Borrowed,
            // `Submitted` has no variants for these errors. `Unknown` is a safe substitute, because it promises
            // nothing.
            Err(TryError::Unknown | TryError::Unreadable { .. } | TryError::Unsupported | TryError::Denied) => {
                Submitted::Unknown
            }
        })
    }
}

impl From<(Submit, Option<ClusterTime>)> for Request {
    fn from((submit, heard): (Submit, Option<ClusterTime>)) -> Request {
        match heard {
            Some(heard) => TimelySubmit { submit, heard }.into(),
            None => submit.into(),
        }
    }
}

/// What a client sends for a command: a [`Submit`], and the newest cluster time that the client knows, if any.
impl Call for (Submit, Option<ClusterTime>) {
    type Response = Executed;
    const IS_COMMAND: bool = true;

    fn may_lack_body(executed: &Executed) -> bool {
        // This refusal may also mean that the command itself is invalid.
        executed.outcome == Err(BODY_DROPPED)
    }

    fn from_response(response: Response) -> Result<Executed, TryError> {
        Submit::from_response(response)
    }

    fn to_response(result: Result<Executed, TryError>) -> Response {
        Submit::to_response(result)
    }
}

/// The state machine does not see bodies, so it cannot check their length. It checks everything else.
pub fn check_body(command: &Command, body: &Bytes) -> Result<(), Refusal> {
    match body.len() {
        bytes if bytes > BODY_BYTES_MAX => Err(Refusal::FileTooLarge),
        bytes if bytes as u64 != command.body_length() => Err(Refusal::Invalid),
        _ => Ok(()),
    }
}
