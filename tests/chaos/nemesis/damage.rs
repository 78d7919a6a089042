//! Damaged logs: a torn record, a flipped bit.

use super::members::{members, number_at, replace_node};
use super::storage::NOTICE_LIMIT;
use super::{Context, Episode};
use crate::common::random::Choose;
use crate::disk::{self, Record, records_of, segments};
use crate::host::{self, Loss};
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The exit code for damaged data.
const DAMAGED: i32 = 75;
/// Parts of the messages of a node that has found damage.
const FOUND: [&str; 3] = ["damage", "repaired", "torn"];

/// How long a follower keeps writing while the leader does not receive its responses.
const UNHEARD: Duration = Duration::from_millis(300);

/// Kill a follower and wait until the others are well ahead. The end of its log can then be damaged without losing
/// entries that a majority does not have, or, under load, that the node had acknowledged.
fn kill_and_go_ahead(context: &mut Context) -> Result<u64, String> {
    let (leader, _) = context.cluster.wait_for_leader()?;
    let node = context.nodes_but(&[leader], 1)[0];
    let last = context.cluster.statuses().iter().map(|status| status.replica.last_log).max().unwrap_or(0);
    context.cluster.network.drop_packets(&[(node, leader, Loss::Percent(100))]);
    std::thread::sleep(UNHEARD);
    context.cluster.kill(node);
    context.cluster.network.drop_packets(&[]);
    let ahead = |context: &mut Context| {
        let others = context.cluster.statuses();
        others.len() as u64 == context.cluster.size() - 1
            && others.iter().all(|status| status.replica.applied > last + 20)
    };
    if host::until(NOTICE_LIMIT, || ahead(context)) {
        Ok(node)
    } else {
        Err(format!("the other nodes made no progress without node {node}: {}", context.cluster.describe()))
    }
}

/// Cut a log in the middle of its last record, as if the power had failed during the write. If the leader knows that
/// the node had acknowledged this record, the node is rejected and replaced, as its message says.
pub fn torn(context: &mut Context) -> Episode {
    let (before, numbers) =
        (members(context)?, (1..=context.cluster.size()).map(|place| number_at(context, place)).collect::<Vec<_>>());
    let node = kill_and_go_ahead(context)?;
    let log = context.cluster.log(node);
    let segment = segments(&log)?.pop().ok_or("no segment")?;
    let records = records_of(&segment)?;
    let Some(last) = records.last().filter(|last| last.bytes > 1) else { return Ok(false) };
    let at = last.at + context.rng.u64(1..=last.bytes - 1);
    let kept_before = kept_copies(&log);
    disk::tear(&segment, at).map_err(|e| format!("cannot tear {}: {e}", segment.display()))?;
    context.cluster.start_node(node)?;
    if context.cluster.ends_or_catches_up(node)? {
        was_reverted(context, node)?;
        context.note(format!("node {node}: torn record at {}, which it had acknowledged: it was rejected", last.at));
        let number = numbers[node as usize - 1].clone()?;
        return replace_node(context, node, number, &before).map(|_| false);
    }
    context.cluster.wait_until_healthy()?;
    // If only zeros were cut off, the record was complete.
    let kept = kept_copies(&log).saturating_sub(kept_before);
    context.note(format!("node {node}: record at {} torn at {at}, {kept} copies kept", last.at));
    Ok(kept > 0)
}

fn was_reverted(context: &mut Context, node: u64) -> Result<(), String> {
    let (code, output) = (context.cluster.wait_for_end(node, Duration::ZERO), context.cluster.last_output(node));
    if code == Some(DAMAGED) && output.contains("has been reverted") {
        Ok(())
    } else {
        Err(format!("node {node} ended with {code:?} after a torn record: {output}"))
    }
}

fn kept_copies(log: &Path) -> usize {
    let names = fs::read_dir(log).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter(|name| name.to_string_lossy().starts_with("torn-")).count()
}

/// Where to flip a bit: anywhere in the log, possibly in data that is no longer needed; or, if that had no effect, in
/// the header of a record in the last segment, which every start reads.
enum Aim {
    Anywhere,
    Header,
}

/// The bytes of a record's header.
const HEADER_BYTES: u64 = 64;
/// Only entries have records of this size; marks, votes and purges are smaller.
const ENTRY_BYTES: u64 = 512;

/// Flip a bit of a stopped node's log. The node must repair it, or refuse to start and report where it is; then the bit
/// is flipped back. The clients check that no wrong data is served.
pub fn flip(context: &mut Context) -> Episode {
    Ok(flip_one(context, Aim::Anywhere)? || flip_one(context, Aim::Header)?)
}

/// Returns whether the node found the damage, at its start or when it was told to verify its data.
fn flip_one(context: &mut Context, aim: Aim) -> Episode {
    let node = kill_and_go_ahead(context)?;
    let all = segments(&context.cluster.log(node))?;
    let (segment, smallest, most) = match aim {
        Aim::Anywhere => (context.rng.pick(&all).clone(), 0, u64::MAX),
        Aim::Header => (all[all.len() - 1].clone(), ENTRY_BYTES, HEADER_BYTES),
    };
    let records: Vec<Record> = records_of(&segment)?.into_iter().filter(|record| record.bytes >= smallest).collect();
    if records.is_empty() {
        context.cluster.start_node(node)?;
        context.cluster.wait_until_healthy()?;
        return Ok(false);
    }
    let Record { at, bytes } = *context.rng.pick(&records);
    let (at, bit) = (at + context.rng.u64(..bytes.min(most)), context.rng.u32(..8));
    let turn = || disk::flip(&segment, at, bit).map_err(|e| format!("cannot flip a bit of {}: {e}", segment.display()));
    turn()?;
    let before = context.cluster.output(node).len();
    context.cluster.start_node(node)?;
    std::thread::sleep(Duration::from_millis(1500));
    let refused = !context.cluster.runs(node);
    if refused {
        let (code, output) = (context.cluster.wait_for_end(node, Duration::ZERO), context.cluster.last_output(node));
        if code != Some(DAMAGED) || !output.contains(&*segment.to_string_lossy()) {
            return Err(format!("node {node} ended with {code:?} after a flipped bit: {output}"));
        }
        turn()?;
        context.cluster.start_node(node)?;
    }
    context.cluster.wait_until_healthy()?;
    let address = context.cluster.address(node);
    context.cluster.keelfs(&["check", "--repair", "--json", "--timeout", "60s", "--node", &address])?;
    let words = context.cluster.output(node);
    let output = words.get(before..).unwrap_or_default();
    let found = refused || FOUND.iter().any(|word| output.contains(word));
    let came = match (refused, found) {
        (true, _) => "refused to start",
        (false, true) => "repaired it",
        (false, false) => "did not find it",
    };
    if !found {
        // The bit was in data that is no longer needed: a mark, padding, or an old body. Flip it back, because the
        // checks at the end read the whole log.
        turn()?;
    }
    context.note(format!("node {node}: flipped a bit at {at} in one of {} segments; the node {came}", all.len()));
    Ok(found)
}
