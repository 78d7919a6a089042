//! Faults of whole disks: power cuts, failing and slow syncs.

use super::{Context, Episode};
use rustix::process::Signal;
use std::fs;
use std::time::{Duration, Instant};

/// The exit code for a failed disk.
const STORAGE_FAILED: i32 = 74;
/// Written before a power failure, but not synced.
const WITNESS: &[u8] = b"not synced";
/// How long a node may take to notice a fault.
pub const NOTICE_LIMIT: Duration = Duration::from_secs(40);

/// How long every sync takes two seconds.
const SLOW_TIME: Duration = Duration::from_secs(8);

/// Cut the power of these nodes at the same time, and start them in this order. True if unsynced data was lost.
fn cut_power(context: &mut Context, nodes: &[u64]) -> Episode {
    for node in nodes {
        // Data that is only in memory.
        let witness = context.cluster.node(*node).disk.path.join("witness");
        fs::write(&witness, WITNESS).map_err(|e| format!("cannot write {}: {e}", witness.display()))?;
        context.cluster.signal(*node, Signal::STOP);
    }
    nodes.iter().try_for_each(|node| context.cluster.node(*node).disk.cut())?;
    nodes.iter().for_each(|node| context.cluster.kill(*node));
    let mut lost = false;
    for node in nodes {
        let disk = &context.cluster.node(*node).disk;
        disk.unmount()?;
        disk.mount()?;
        // Its name may have been synced with something else, but not its content.
        lost |= fs::read(disk.path.join("witness")).ok().as_deref() != Some(WITNESS);
    }
    for node in nodes {
        context.cluster.start_node(*node)?;
        context.hold(0, 300);
    }
    context.cluster.wait_until_healthy()?;
    Ok(lost)
}

pub fn power_one(context: &mut Context) -> Episode {
    let node = context.any_node();
    cut_power(context, &[node])
}

/// The old leader starts first.
pub fn power_all(context: &mut Context) -> Episode {
    let (leader, term) = context.cluster.wait_for_leader()?;
    let mut order = vec![leader];
    order.extend(context.nodes_but(&[leader], context.cluster.size() as usize - 1));
    let lost = cut_power(context, &order)?;
    match context.cluster.wait_for_leader()? {
        (_, next) if next > term => Ok(lost),
        (node, next) => Err(format!("after the power cut node {node} leads in term {next}, which is not above {term}")),
    }
}

/// All writes and syncs fail from now on. The node must notice and end.
pub fn failing_disk(context: &mut Context) -> Episode {
    let node = context.any_node();
    context.cluster.node(node).disk.fail()?;
    let begun = Instant::now();
    let code = context.cluster.wait_for_end(node, NOTICE_LIMIT);
    let (took, output) = (begun.elapsed(), context.cluster.last_output(node));
    context.cluster.kill(node);
    context.cluster.node(node).disk.unmount()?;
    context.cluster.node(node).disk.mount()?;
    context.cluster.start_node(node)?;
    context.cluster.wait_until_healthy()?;
    match code {
        Some(STORAGE_FAILED) => {
            context.note(format!("node {node} ended with 74, {} ms after its disk failed", took.as_millis()));
            Ok(true)
        }
        code => Err(format!("node {node} ended with {code:?} after its disk failed: {output}")),
    }
}

/// First every sync of the leader takes two seconds, then every sync of a follower.
pub fn slow_disk(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    slow(context, leader, "the leader")?;
    let (leader, _) = context.cluster.wait_for_leader()?;
    let follower = context.nodes_but(&[leader], 1)[0];
    slow(context, follower, "a follower")?;
    Ok(true)
}

/// The leader's disk stops until another node leads.
pub fn hung_disk(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    let disk = &context.cluster.node(leader).disk;
    disk.freeze()?;
    let replaced = context.cluster.wait_for_leader_but(Some(leader));
    std::thread::sleep(SLOW_TIME);
    disk.thaw()?;
    replaced?;
    context.cluster.wait_until_healthy().map(|()| true)
}

/// Slow down a node's disk. There may be at most one change of leader.
fn slow(context: &mut Context, node: u64, what: &str) -> Result<(), String> {
    let (_, term) = context.cluster.wait_for_leader()?;
    let begun = Instant::now();
    while begun.elapsed() < SLOW_TIME {
        let disk = &context.cluster.node(node).disk;
        disk.freeze()?;
        std::thread::sleep(Duration::from_secs(2));
        disk.thaw()?;
        std::thread::sleep(Duration::from_millis(60));
    }
    context.cluster.wait_until_healthy()?;
    let (_, next) = context.cluster.wait_for_leader()?;
    context.note(format!("{} changes of leader while each sync of {what} took 2 s", next - term));
    match next - term {
        0..2 => Ok(()),
        many => Err(format!("{many} elections while the disk of {what} was slow")),
    }
}
