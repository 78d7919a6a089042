//! The metrics of what a node does in the background: catching up, keeping data as a witness, defragmenting files, and
//! scrubbing.

use super::text::Writer;
use crate::{label, names};
use keelfs_raft::{CatchUp, Replica};
use std::fmt::Result;

pub fn write(writer: &mut Writer, replica: &Replica) -> Result {
    catching_up(writer, replica)?;
    let witnesses = replica.witnesses().into_iter().map(|node| (node, 1));
    writer.gauges(names::WITNESS, "1 for each member that is a witness", label::MEMBER, witnesses)?;
    let help = "On a witness: data of files that too few data nodes have confirmed";
    writer.gauge_if_known(names::WITNESS_KEPT_BYTES, help, replica.kept_bytes())?;
    let help = "Ranges of files that are stored in one piece; each takes memory";
    writer.gauge(names::EXTENTS, help, replica.state().extent_count())?;
    let help = "Data that this node has defragmented as the leader";
    writer.counter("keelfs_rewritten_bytes", help, replica.rewritten_bytes() as f64)?;
    let help = "Defragmentations that have failed while this node was the leader";
    writer.counter("keelfs_failed_rewrites", help, replica.failed_rewrites() as f64)?;
    let help = "When a pass of the scrub last ended, since 1970; 0: never";
    writer.gauge(names::SCRUB_ENDED_TIMESTAMP_SECONDS, help, replica.scrub_ended_seconds().unwrap_or(0))
}

fn catching_up(writer: &mut Writer, replica: &Replica) -> Result {
    let members = replica.catching_up();
    let mut gauges = |name, help, value: fn(&CatchUp) -> Option<u64>| {
        let values = members.iter().filter_map(|(node, progress)| Some((node, value(progress)?)));
        writer.gauges(name, help, label::MEMBER, values)
    };
    gauges(names::CATCH_UP_BYTES, "The most that a member has lacked", |progress| Some(progress.total_bytes))?;
    gauges(names::CATCH_UP_REMAINING_BYTES, "What it still lacks", |progress| Some(progress.remaining_bytes))?;
    gauges(names::CATCH_UP_REMAINING_SECONDS, "How long it will need for that", |progress| progress.remaining_seconds)
}
