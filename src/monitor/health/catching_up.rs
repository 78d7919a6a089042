//! The progress of a node that has joined or was away, and now copies the data that it lacks from the other nodes.

use super::series::of_member;
use crate::names;
use keelfs_base::text::size;
use keelfs_net::NodeId;
use keelfs_raft::CatchUp;

/// The progress of a member, from its own metrics or the leader's. `None`: it lacks little or nothing.
pub fn parse(metrics: &str, member: NodeId) -> Option<CatchUp> {
    Some(CatchUp {
        total_bytes: of_member(metrics, names::CATCH_UP_BYTES, member)?,
        remaining_bytes: of_member(metrics, names::CATCH_UP_REMAINING_BYTES, member)?,
        remaining_seconds: of_member(metrics, names::CATCH_UP_REMAINING_SECONDS, member),
    })
}

pub fn describe(progress: &CatchUp) -> String {
    let copied = size(progress.total_bytes.saturating_sub(progress.remaining_bytes));
    let time = match progress.remaining_seconds {
        None => String::new(),
        Some(seconds @ ..120) => format!(", about {seconds} s left"),
        Some(seconds @ ..7200) => format!(", about {} min left", seconds / 60),
        Some(seconds) => format!(", about {} h left", seconds / 3600),
    };
    format!("catching up: {copied} of {}{time}", size(progress.total_bytes))
}
