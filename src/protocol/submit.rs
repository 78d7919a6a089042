//! The command of a client, and its outcome in a form that all releases understand.

use crate::errors::TryError;
use crate::request::{Call, Request, Submit, TimelySubmit};
use crate::response::{Response, Submitted};
use bytes::Bytes;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{ClusterTime, Command, Outcome, Refusal};

/// The leader's refusal of a command whose body is missing.
///
/// After a command was refused as late, its client sends it again without the body, which the leader should have kept.
/// If the leader no longer has the body, all releases respond with this refusal. No program sees the refusal, because
/// the client then sends the body again.
pub const BODY_DROPPED: Refusal = Refusal::Invalid;

/// The result of a submitted command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    pub outcome: Outcome,
    /// An earlier try of the same command may have been executed. If this try was refused before it reached the log,
    /// the refusal therefore does not prove that nothing was changed.
    pub uncertain: bool,
}

// Earlier names, kept for programs that use the library. A response translates itself when it is encoded and decoded.
#[doc(hidden)]
impl Executed {
    pub fn for_all_releases(outcome: Outcome) -> (Executed, Bytes) {
        let executed = Executed { outcome, uncertain: false };
        let response = Submit::to_response(Ok(executed.clone()));
        let Some((older, body)) = response.compatible_form() else { return (executed, Bytes::new()) };
        (Submit::from_response(older.into_owned()).unwrap_or(executed), body)
    }

    pub fn with_exact_refusal(self, body: &Bytes) -> Executed {
        let response = Submit::to_response(Ok(self.clone())).restored_from(body);
        Submit::from_response(response).unwrap_or(self)
    }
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
            Err(TryError::NotLeader { .. } | TryError::Late | TryError::NoMajority | TryError::Unavailable(_)) => {
                Submitted::NotProposed
            }
            Err(TryError::Stopped { why }) => Submitted::Stopped(why),
            Err(TryError::Borrowed) => Submitted::Borrowed,
            Err(TryError::Unknown | TryError::Unreadable { .. } | TryError::Unsupported | TryError::Denied) => {
                Submitted::Unknown
            }
        })
    }
}

/// A [`Submit`] becomes a [`TimelySubmit`] if its client has heard of a cluster time.
impl From<(Submit, Option<ClusterTime>)> for Request {
    fn from((submit, heard): (Submit, Option<ClusterTime>)) -> Request {
        match heard {
            Some(heard) => TimelySubmit { submit, heard }.into(),
            None => submit.into(),
        }
    }
}

/// What a client sends for a command: a [`Submit`], and the newest cluster time that the client has heard of, if any.
impl Call for (Submit, Option<ClusterTime>) {
    type Response = Executed;
    const IS_COMMAND: bool = true;

    fn may_lack_body(executed: &Executed) -> bool {
        executed.outcome == Err(BODY_DROPPED)
    }

    fn from_response(response: Response) -> Result<Executed, TryError> {
        Submit::from_response(response)
    }

    fn to_response(result: Result<Executed, TryError>) -> Response {
        Submit::to_response(result)
    }
}

/// Refuse a body that is too large, or whose length is not that of the command. The state machine checks everything
/// else.
pub fn check_body(command: &Command, body: &Bytes) -> Result<(), Refusal> {
    match body.len() {
        bytes if bytes > BODY_BYTES_MAX => Err(Refusal::FileTooLarge),
        bytes if bytes as u64 != command.body_length() => Err(Refusal::Invalid),
        _ => Ok(()),
    }
}
