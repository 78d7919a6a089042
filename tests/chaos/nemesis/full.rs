//! Full disks: of a minority, which lags behind but still votes, or of a majority, so that writes are refused.

use super::storage::NOTICE_LIMIT;
use super::{Context, Episode};
use crate::host;
use std::collections::BTreeSet;
use std::time::Duration;

/// More than a node with a full disk can store in the rest of its segment and in its reserve.
const TOO_MUCH_MIB: u64 = 400;

pub fn leader(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    fill(context, &[leader])
}

pub fn followers(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    let minority = context.minority_but(leader);
    fill(context, &minority)
}

/// Fill these disks and write more than a segment holds; the other nodes must accept it. True if all these nodes
/// reported a full disk and none of them leads.
fn fill(context: &mut Context, nodes: &[u64]) -> Episode {
    nodes.iter().try_for_each(|node| context.cluster.node(*node).disk.fill())?;
    let writer = context.nodes_but(nodes, 1)[0];
    let file = context.cluster.node(writer).mount.join("filler").display().to_string();
    // A run with witnesses has deleted more than a segment, whose space a node may get back only now.
    let mebibytes = if context.cluster.witnesses().is_empty() { 80 } else { 160 };
    let writing = std::thread::spawn({
        let file = file.clone();
        move || write(&file, mebibytes)
    });
    // A node can free dead data, and is then full only for a while.
    let mut full = BTreeSet::new();
    while !writing.is_finished() {
        std::thread::sleep(Duration::from_millis(100));
        full.extend(context.cluster.full());
    }
    writing.join().expect("no panic")?;
    let leader = context.cluster.leader();
    expect_running(context, nodes)?;
    nodes.iter().for_each(|node| context.cluster.node(*node).disk.empty());
    context.cluster.wait_until_healthy()?;
    remove(&file)?;
    context.note(format!(
        "the disks of {nodes:?} were filled: {full:?} reported it, the leader is {leader:?} (node, term)"
    ));
    Ok(nodes.iter().all(|node| full.contains(node)) && leader.is_none_or(|(leader, _)| !nodes.contains(&leader)))
}

/// Fill most disks. Writes must fail without any effect, deletes must succeed, and everything must work again
/// when there is space.
pub fn majority(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    let mut majority = context.minority_but(leader);
    majority.push(leader);
    let writer = context.any_node();
    let mount = context.cluster.node(writer).mount.clone();
    let [old, new] = ["ballast", "filler"].map(|name| mount.join(name).display().to_string());
    write(&old, 4)?;
    majority.iter().try_for_each(|node| context.cluster.node(*node).disk.fill())?;
    match write(&new, TOO_MUCH_MIB) {
        Err(why) if why.contains("No space left on device") => {}
        other => return Err(format!("{TOO_MUCH_MIB} MiB were written while most disks were full: {other:?}")),
    }
    // The clients' writes use up the rest. A witness has more left than the others, and the leader may refuse writes a
    // little before that is used up.
    let witnesses = context.cluster.witnesses();
    let data_nodes = || majority.iter().filter(|node| !witnesses.contains(node));
    let all_full = |context: &Context| data_nodes().all(|node| context.cluster.full().contains(node));
    let reported = host::until(NOTICE_LIMIT, || all_full(context));
    remove(&old).map_err(|why| format!("a delete failed while most disks were full: {why}"))?;
    context.hold(500, 2500);
    expect_running(context, &majority)?;
    majority.iter().for_each(|node| context.cluster.node(*node).disk.empty());
    context.cluster.wait_until_healthy()?;
    if !host::until(NOTICE_LIMIT, || write(&old, 4).is_ok()) {
        return Err(format!(
            "no write succeeds although there is space again: {:?} report full disks",
            context.cluster.full()
        ));
    }
    remove(&old)?;
    remove(&new)?;
    context.note(format!("the disks of {majority:?} were filled; all reported it: {reported}"));
    Ok(reported)
}

fn expect_running(context: &mut Context, nodes: &[u64]) -> Result<(), String> {
    match nodes.iter().find(|node| !context.cluster.runs(**node)) {
        Some(node) => Err(format!("node {node} ended while its disk was full: {}", context.cluster.last_output(*node))),
        None => Ok(()),
    }
}

fn write(file: &str, mebibytes: u64) -> Result<(), String> {
    let (to, count) = (format!("of={file}"), format!("count={mebibytes}"));
    host::try_run(&["timeout", "-k", "5", "120", "dd", "if=/dev/urandom", &to, "bs=1M", &count]).map(drop)
}

fn remove(file: &str) -> Result<(), String> {
    host::try_run(&["timeout", "-k", "5", "120", "rm", "-f", file]).map(drop)
}
