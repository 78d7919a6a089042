//! Asks the leader for a change of the members, and explains its answer.

use crate::cli::error::{CliResult, Exit, ExitError};
use crate::cli::remote::Remote;
use crate::fs::Refusal;
use crate::net::NodeId;
use crate::raft::{MemberChange, MemberChanged, Roster};
use crate::volume::Failure;

/// Change the membership, and return the id of the node concerned.
pub async fn change_members(remote: &Remote, change: MemberChange, what: &str) -> CliResult<NodeId> {
    remote.check_access().await?;
    outcome(remote.change_members(change).await, what)
}

pub fn outcome(changed: Result<Result<MemberChanged, String>, Failure>, what: &str) -> CliResult<NodeId> {
    let unknown = "no response in time: the outcome is unknown. Check with `keelfs member list` before you try again";
    match changed {
        Ok(Ok(changed)) => Ok(match changed {
            MemberChanged::Added(node)
            | MemberChanged::Promoted(node)
            | MemberChanged::Removed(node)
            | MemberChanged::Moved(node)
            | MemberChanged::Nothing(node) => node,
        }),
        Ok(Err(why)) => Err(ExitError::failed(format!("cannot {what}: {why}"))),
        Err(Failure::Unknown) => Err(ExitError::new(Exit::NoMajority, format!("cannot {what}: {unknown}"))),
        Err(Failure::Refused(Refusal::Unsupported)) => Err(ExitError::failed(format!(
            "cannot {what}: the leader runs an earlier release, which does not know this change; upgrade all nodes first"
        ))),
        Err(failure) => {
            let (action, object) = what.rsplit_once(' ').unwrap_or((what, ""));
            Err(ExitError::call(action, object, &failure))
        }
    }
}

pub fn no_member(roster: &Roster, node: NodeId) -> ExitError {
    let known: Vec<_> = roster.nodes.keys().map(u64::to_string).collect();
    ExitError::usage(format!("node {node} is not a member: the members are {}", known.join(", ")))
}
