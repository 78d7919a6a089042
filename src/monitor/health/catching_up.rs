//! Nodes that join or catch up, as the metrics tell it.

use super::work::value;
use crate::net::NodeId;
use crate::raft::CatchUp;
use crate::text::size;

/// The progress of a member, from its own metrics or the leader's. `None`: it lacks little or nothing.
pub fn parse(metrics: &str, member: NodeId) -> Option<CatchUp> {
    let number = |part| Some(value(metrics, &format!("keelfs_catch_up_{part}{{member=\"{member}\"}}"))? as u64);
    Some(CatchUp {
        total_bytes: number("bytes")?,
        remaining_bytes: number("remaining_bytes")?,
        remaining_seconds: number("remaining_seconds"),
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
