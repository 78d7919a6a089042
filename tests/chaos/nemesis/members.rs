//! Changes of the membership while clients work: a lost machine is replaced, the leader is removed and its machine
//! joins again. Node ids are never reused. The operator also moves the leadership.

use super::{Context, Episode};
use crate::cluster::{EXTRA_NODE, PATIENCE, wait};
use crate::common::random::Choose;
use crate::host::until;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Child;
use std::time::Instant;

/// How `member lead` refuses a node that is not ready: by the node's own report, or by the leader's view.
const REFUSALS: [&str; 2] = ["the leader: it ", "has not caught up"];

/// A node's disk is lost, and a new node takes its place.
pub fn replace(context: &mut Context) -> Episode {
    let place = context.any_node();
    let (before, old) = (members(context)?, number_at(context, place)?);
    context.cluster.kill(place);
    replace_node(context, place, old, &before)
}

/// Replace the stopped node at this place by an empty one.
pub fn replace_node(context: &mut Context, place: u64, old: u64, before: &BTreeMap<u64, String>) -> Episode {
    wipe(context, place)?;
    let (number, data) = (old.to_string(), context.cluster.data(place).display().to_string());
    let others = context.cluster.addresses_but(place);
    context.cluster.keelfs(&["member", "replace", &number, "--data", &data, "--node", &others, "--yes"])?;
    context.cluster.start_node(place)?;
    wait_for_replacement(context, place, before)
}

/// Remove the leader; its machine joins as a new node. A witness leaves and joins with it, because the data nodes
/// must stay a majority.
pub fn remove_leader(context: &mut Context) -> Episode {
    let (place, _) = context.cluster.wait_for_leader()?;
    let witness = context.cluster.witnesses().find(|witness| *witness != place);
    let places: Vec<u64> = [place].into_iter().chain(witness).collect();
    let (before, others) = (members(context)?, context.cluster.addresses_but(place));
    let numbers = places.iter().map(|place| number_at(context, *place).map(|number| number.to_string()));
    let numbers = numbers.collect::<Result<Vec<_>, _>>()?;
    let mut words = vec!["member", "remove", "--node", &others];
    words.extend(numbers.iter().map(String::as_str));
    context.cluster.keelfs(&words)?;
    if !until(PATIENCE, || places.iter().all(|place| !context.cluster.runs(*place))) {
        return Err(format!("the processes of the nodes {numbers:?} did not end after their removal"));
    }
    context.cluster.wait_for_leader_but(Some(place))?;
    context.hold(0, 2000);
    for place in places {
        wipe(context, place)?;
        context.cluster.join(place, &context.cluster.data(place))?;
        context.cluster.start_node(place)?;
    }
    wait_for_replacement(context, place, &before)
}

/// Another node joins, becomes a voter, and leaves again.
pub fn add(context: &mut Context) -> Episode {
    let before = members(context)?;
    let directory = context.cluster.setup.directory.join("extra");
    let (data, all) = (directory.join("data").display().to_string(), context.cluster.addresses_but(0));
    fs::create_dir_all(&directory).map_err(|e| format!("cannot make {}: {e}", directory.display()))?;
    let address = context.cluster.address(EXTRA_NODE);
    context.cluster.join(EXTRA_NODE, &directory.join("data"))?;
    let process = context.cluster.serve(EXTRA_NODE, &directory.join("data"))?;
    let mut extra = ExtraNode { process, directory };
    let grown = voters(context, context.cluster.size() + 1)?;
    let new: Vec<u64> = grown.keys().filter(|number| !before.contains_key(number)).copied().collect();
    let &[number] = new.as_slice() else {
        return Err(format!("expected one new member: {grown:?}, before {before:?}"));
    };
    context.hold(1000, 4000);
    let checked = context.cluster.check(&format!("{all},{address}"))?;
    if checked["agree"] != true {
        return Err(format!("the replicas do not agree: {checked}"));
    }
    if context.rng.percent(50) {
        context.cluster.keelfs(&["member", "remove", &number.to_string(), "--node", &all])?
    } else {
        context.cluster.keelfs(&["leave", "--data", &data])?
    };
    match wait(&mut extra.process, PATIENCE) {
        Some(status) if status.success() => {}
        other => return Err(format!("the process of node {number} ended with {other:?} after its removal")),
    }
    if voters(context, context.cluster.size())?.keys().ne(before.keys()) {
        return Err(format!("a node joined and left, but the members are not {before:?} again"));
    }
    context.cluster.wait_until_healthy()?;
    context.note(format!("node {number} joined, voted and left"));
    Ok(true)
}

/// `keelfs member lead` makes a random data node the leader.
pub fn lead(context: &mut Context) -> Episode {
    let (old, old_term) = context.cluster.wait_for_leader()?;
    let excluded: Vec<u64> = context.cluster.witnesses().chain([old]).collect();
    let place = context.nodes_but(&excluded, 1)[0];
    let number = number_at(context, place)?.to_string();
    let nodes = context.cluster.addresses_but(0);
    let begun = Instant::now();
    match context.cluster.keelfs(&["member", "lead", &number, "--node", &nodes]) {
        Ok(_) => {}
        // Under load, a node may lag too much. The run is void if all are refused.
        Err(why) if REFUSALS.iter().any(|refusal| why.contains(refusal)) => {
            context.note(why);
            return Ok(false);
        }
        Err(why) => return Err(why),
    }
    let took = begun.elapsed().as_secs_f64();
    let (new, term) = context.cluster.wait_for_leader()?;
    if new != place || term <= old_term {
        return Err(format!("`member lead {number}` succeeded in term {old_term}, but {}", context.cluster.describe()));
    }
    context.note(format!("the leadership moved from node {old} to node {new} in {took:.1} s; the term is {term}"));
    // The calls that met the change of the leader should end within the episode.
    context.hold(500, 1500);
    context.cluster.wait_until_healthy()?;
    Ok(true)
}

/// The process and data of the additional node.
struct ExtraNode {
    process: Child,
    directory: PathBuf,
}

impl Drop for ExtraNode {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn wipe(context: &mut Context, place: u64) -> Result<(), String> {
    let data = context.cluster.data(place);
    fs::remove_dir_all(&data).map_err(|e| format!("cannot remove {}: {e}", data.display()))
}

/// Wait for all voters and check that the new one has a new id.
fn wait_for_replacement(context: &mut Context, place: u64, before: &BTreeMap<u64, String>) -> Episode {
    voters(context, context.cluster.size())?;
    context.cluster.wait_until_healthy()?;
    let new = number_at(context, place)?;
    context.note(format!("node {new} runs at place {place}"));
    if before.contains_key(&new) { Err(format!("the node id {new} was used twice")) } else { Ok(true) }
}

/// Wait until the cluster has exactly this many members, all of them voters.
fn voters(context: &mut Context, count: u64) -> Result<BTreeMap<u64, String>, String> {
    let mut last = BTreeMap::new();
    let voting = until(PATIENCE, || {
        last = members(context).unwrap_or_default();
        last.len() as u64 == count && last.values().all(|role| role == "voter" || role == "leader")
    });
    if voting { Ok(last) } else { Err(format!("waited {PATIENCE:?} for {count} voters: {last:?}")) }
}

/// The roles of all members, by node id.
pub fn members(context: &mut Context) -> Result<BTreeMap<u64, String>, String> {
    let nodes = context.cluster.addresses_but(0);
    let printed = context.cluster.keelfs(&["member", "list", "--json", "--node", &nodes])?;
    let rows: Vec<serde_json::Value> =
        serde_json::from_str(&printed).map_err(|e| format!("member list: {e}: {printed}"))?;
    let row = |row: &serde_json::Value| Some((row["id"].as_u64()?, row["role"].as_str()?.to_owned()));
    Ok(rows.iter().filter_map(row).collect())
}

pub fn number_at(context: &Context, place: u64) -> Result<u64, String> {
    let mut number = None;
    until(PATIENCE, || {
        number = context.cluster.number_at(place);
        number.is_some()
    });
    number.ok_or_else(|| format!("the node at place {place} does not respond"))
}
