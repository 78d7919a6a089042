//! Why a change of the membership was not made, or may not have been made.
//!
//! An operator who adds or removes a node must learn whether anything was changed, and whether to try again. openraft's
//! errors do not always tell that, because a change of the voters takes two entries, and can fail between them. So
//! [`to_member_error`] also looks at whether the membership has changed.

use crate::base::types::{LogId, Types};
use keelfs_net::NodeId;
use keelfs_protocol::TryError;
use openraft::errors::ChangeMembershipError::{InProgress, UncommittedLeaderLog};
use openraft::errors::{ClientWriteError, PreconditionFailed, RaftError};

/// The text of [`MemberError::InProgress`]. That condition ends by itself, usually within a second.
pub const IN_PROGRESS: &str = "another change of the membership is in progress: wait a moment and try again";

/// Why a change has not succeeded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// This attempt has failed, for example because this node does not lead. After [`TryError::Unknown`], the change
    /// may have been made all the same.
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

/// Translate openraft's error about a change of the membership. The main question is whether anything was changed.
///
/// A change of the voters has two steps: one entry with both sets of voters, and then one with only the new set. Each
/// step names the membership that it expects to replace. An error may come from either step.
///
/// `checked` is the entry of the membership for which the change was checked, and which the first step expects. `now`
/// is the entry of the current membership. If the two are equal, nothing was changed. If they differ, the first step
/// may have been made.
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
        // In the next two cases the membership is still the checked one, so the first step was not made.
        ClientWriteError::ForwardToLeader(_) if now == checked => TryError::NotLeader { leader: None }.into(),
        ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_)) if now == checked => {
            MemberError::InProgress
        }
        // The membership is not the checked one any more, so the error may come from the second step. If so, this
        // leader or the next one will finish the change.
        ClientWriteError::ForwardToLeader(_)
        | ClientWriteError::PreconditionFailed(_)
        | ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_)) => TryError::Unknown.into(),
        other => MemberError::Refused(other.to_string()),
    }
}

/// Node ids for the text of a refusal, as in "1, 2, 3".
pub(super) fn listed<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    nodes.into_iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}
