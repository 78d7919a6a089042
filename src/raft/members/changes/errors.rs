//! Why a change of the membership was not made, or may not have been made.

use crate::base::types::{LogId, Types};
use keelfs_net::NodeId;
use keelfs_protocol::TryError;
use openraft::errors::ChangeMembershipError::{InProgress, UncommittedLeaderLog};
use openraft::errors::{ClientWriteError, PreconditionFailed, RaftError};

/// The text of [`MemberError::InProgress`]. That condition ends by itself, usually within a second.
pub const IN_PROGRESS: &str = "another change of the membership is in progress: wait a moment and try again";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// After [`TryError::Unknown`], the change may have been made all the same.
    #[error(transparent)]
    Failed(#[from] TryError),
    /// The change would harm the cluster, or makes no sense. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// Nothing was changed, and the same request may succeed in a moment.
    #[error("{IN_PROGRESS}")]
    InProgress,
}

/// Between nodes, a refusal travels as its text, so `InProgress` is recognized by its text too.
impl From<String> for MemberError {
    fn from(why: String) -> MemberError {
        if why == IN_PROGRESS { MemberError::InProgress } else { MemberError::Refused(why) }
    }
}

/// Translate openraft's error, so that the operator learns whether anything was changed.
///
/// A change of the voters has two steps, and each step names the membership that it expects to replace. An error may
/// come from either step. `checked` is the entry of the membership that the first step expects, and `now` is that of
/// the current membership. If they differ, the first step may have been made.
pub fn to_member_error(
    error: RaftError<Types, ClientWriteError<Types>>,
    checked: Option<LogId>,
    now: Option<LogId>,
) -> MemberError {
    let error = match error {
        RaftError::Fatal(fatal) => return TryError::Stopped { why: fatal.to_string() }.into(),
        RaftError::APIError(error) => error,
    };
    match error {
        // The entry was appended, and may be committed under another leader.
        ClientWriteError::LogEntryDiscarded(_) => TryError::Unknown.into(),
        // The first step expected the checked membership, and another change had replaced that.
        ClientWriteError::PreconditionFailed(PreconditionFailed::LastMembershipLogIdMismatch { expected, .. })
            if expected == checked =>
        {
            MemberError::InProgress
        }
        ClientWriteError::ForwardToLeader(_) if now == checked => TryError::NotLeader { leader: None }.into(),
        ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_)) if now == checked => {
            MemberError::InProgress
        }
        // The error may come from the second step. If so, this leader or the next one will finish the change.
        ClientWriteError::ForwardToLeader(_)
        | ClientWriteError::PreconditionFailed(_)
        | ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_)) => TryError::Unknown.into(),
        other => MemberError::Refused(other.to_string()),
    }
}

pub(super) fn listed<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    nodes.into_iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}
