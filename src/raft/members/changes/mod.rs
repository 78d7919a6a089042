//! The rules for changes of the membership.
//!
//! A new node is a learner first. When it has caught up, the leader makes it a voter, if that is its purpose. A node
//! that replaces another one takes its place in the same step. Voters change by joint consensus, so any number of them
//! may change together. (Ongaro's thesis, chapter 4; openraft, `docs/cluster_control/joint-consensus.md`.)
//!
//! This module refuses unsafe changes before openraft is asked. For example, one of three voters is down, and the
//! operator removes another one. openraft would begin that change, but could commit neither it nor any other entry
//! until the failed node is back. A member that has only just failed must not mislead this check, so a member counts as
//! alive only if it has responded since the change was requested.
//!
//! Decision: the membership itself records what each learner is to become, its *target role*, and every leader acts on
//! that. So `join` need not wait until the new node has caught up, and a change of leaders does not matter. If a leader
//! fails while there are two sets of voters, the next leader finishes the change.

mod errors;
mod majorities;
mod requests;
mod steps;
mod view;

pub use errors::{IN_PROGRESS, MemberError, to_member_error};
pub use steps::MembershipStep;
pub use view::MembershipView;

use keelfs_base::limits::MEMBER_NAME_BYTES_MAX;
use keelfs_net::NodeId;
use keelfs_protocol::Member;
use openraft::ChangeMembers;

pub type Changes = ChangeMembers<NodeId, Member>;

/// Check the name of a member. It must fit on one line.
pub fn member_name(text: &str) -> Result<String, String> {
    if text.len() > MEMBER_NAME_BYTES_MAX {
        return Err(format!("a node's name has at most {MEMBER_NAME_BYTES_MAX} bytes, not {}", text.len()));
    }
    if text.chars().any(char::is_control) {
        return Err("a node's name cannot contain control characters".into());
    }
    Ok(text.into())
}

#[cfg(test)]
mod tests;
