//! The command of a client, and its outcome in a form that all releases understand.

use crate::errors::TryError;
use crate::request::{Call, Request, Submit, TimelySubmit};
use crate::response::{Response, Submitted};
use bytes::Bytes;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{ClusterTime, Command, Outcome, Refusal};

/// The refusal of a late command that comes again without its body, if the leader no longer has that body. All releases
/// send this value. No program sees it, because the client then sends the body again.
pub const BODY_DROPPED: Refusal = Refusal::Invalid;

/// What became of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    pub outcome: Outcome,
    /// An earlier try may have been executed too. A refusal that comes before the log then does not mean that nothing
    /// was changed.
    pub uncertain: bool,
}

// Released names. A response translates itself when it is encoded and decoded.
#[doc(hidden)]
impl Executed {
    pub fn for_all_releases(outcome: Outcome) -> (Executed, Bytes) {
        let executed = Executed { outcome, uncertain: false };
        let response = Submit::to_response(Ok(executed.clone()));
        let Some((older, body)) = response.compatible_form() else { return (executed, Bytes::new()) };
        (Submit::from_response(older.into_owned()).unwrap_or(executed), body)
    }

    pub fn with_exact_refusal(self, body: &Bytes) -> Executed {
        Submit::from_response(Submit::to_response(Ok(self.clone())).restored_from(body)).unwrap_or(self)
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
        executed.outcome == Err(BODY_DROPPED)
    }

    fn from_response(response: Response) -> Result<Executed, TryError> {
        Submit::from_response(response)
    }

    fn to_response(result: Result<Executed, TryError>) -> Response {
        Submit::to_response(result)
    }
}

/// Refuse a body that does not belong to the command. The state machine checks everything else.
pub fn check_body(command: &Command, body: &Bytes) -> Result<(), Refusal> {
    match body.len() {
        bytes if bytes > BODY_BYTES_MAX => Err(Refusal::FileTooLarge),
        bytes if bytes as u64 != command.body_length() => Err(Refusal::Invalid),
        _ => Ok(()),
    }
}
