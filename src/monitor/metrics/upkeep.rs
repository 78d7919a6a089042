//! The metrics of what a node does in the background.

use super::text::Writer;
use crate::raft::Replica;
use std::fmt::Result;

pub fn write(writer: &mut Writer, replica: &Replica) -> Result {
    let help = "When a pass of the scrub last ended, since 1970; 0: never";
    writer.gauge("keelfs_scrub_ended_timestamp_seconds", help, replica.scrub_ended_seconds().unwrap_or(0))
}
