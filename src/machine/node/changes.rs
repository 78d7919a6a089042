//! Asks the leader for a change of the members, and explains its answer.

use crate::error::{Exit, ExitError, ExitResult};
use crate::remote::Remote;
use keelfs_fs::Refusal;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_proxy::Failure;
use keelfs_raft::{Member, MemberChange, MemberChanged, Roster};

/// Returns the id of the node concerned. `what` names the change for errors, as in `remove node 3`.
pub async fn change_members(remote: &Remote, change: MemberChange, what: &str) -> ExitResult<NodeId> {
    // Fail early, and with the cause.
    remote.check_access().await?;
    outcome(remote.change_members(change).await, what)
}

/// Explains the result of [`Remote::change_members`].
pub fn outcome(changed: Result<Result<MemberChanged, String>, Failure>, what: &str) -> ExitResult<NodeId> {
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
        Err(Failure::Unknown) => Err(ExitError::new(Exit::Unavailable, format!("cannot {what}: {unknown}"))),
        Err(Failure::Refused(Refusal::Unsupported)) => Err(ExitError::failed(format!(
            "cannot {what}: the leader runs an earlier release, which does not know this change; upgrade all nodes first"
        ))),
        Err(failure) => {
            let (action, object) = what.rsplit_once(' ').unwrap_or((what, ""));
            Err(ExitError::call(action, object, &failure))
        }
    }
}

/// `name` is a node id, a host, or else the label that the member got when it joined. A node id is returned without a
/// check that it belongs to a member.
pub fn find_member(roster: &Roster, name: &str) -> ExitResult<NodeId> {
    if let Ok(node) = name.parse() {
        return Ok(node);
    }
    let mut found = members_where(roster, |member| {
        member.address.parse().is_ok_and(|address: NodeAddress| address.is_called(name))
    });
    // A member without a label has an empty `name`, which must not match an empty argument.
    if found.is_empty() && !name.is_empty() {
        found = members_where(roster, |member| member.name == name);
    }
    match found[..] {
        [node] => Ok(node),
        [] => Err(no_member(roster, name)),
        _ => Err(ExitError::usage(format!("several nodes are called {name}: give one of the numbers {found:?}"))),
    }
}

fn members_where(roster: &Roster, matches: impl Fn(&Member) -> bool) -> Vec<NodeId> {
    roster.nodes.iter().filter(|(_, entry)| matches(&entry.member)).map(|(node, _)| *node).collect()
}

pub fn no_member(roster: &Roster, node: impl std::fmt::Display) -> ExitError {
    let ids: Vec<_> = roster.nodes.keys().map(u64::to_string).collect();
    let addresses: Vec<_> = roster.nodes.values().map(|entry| entry.member.address.as_str()).collect();
    ExitError::usage(format!(
        "node {node} is not a member: the members are {} ({})",
        ids.join(", "),
        addresses.join(", ")
    ))
}
