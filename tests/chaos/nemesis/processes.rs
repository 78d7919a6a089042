//! Faults of processes: killed, paused, restarted.

use super::held::HeldLock;
use super::{Context, Episode};
use crate::cluster::{PATIENCE, wait};
use crate::common::random::Choose;
use crate::host;
use rustix::process::Signal;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// How long a killed program may take to end.
const KILLED_LIMIT: Duration = Duration::from_secs(20);

pub fn kill_leader(context: &mut Context) -> Episode {
    let (leader, term) = context.cluster.wait_for_leader()?;
    context.cluster.kill(leader);
    let (_, next) = context.cluster.wait_for_leader_but(Some(leader))?;
    context.hold(0, 3000);
    context.cluster.start_node(leader)?;
    context.cluster.wait_until_healthy()?;
    Ok(next > term)
}

pub fn kill_followers(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    let minority = context.minority_but(leader);
    minority.iter().for_each(|node| context.cluster.kill(*node));
    context.hold(1500, 4000);
    let (_, _) = context.cluster.wait_for_leader()?;
    minority.iter().try_for_each(|node| context.cluster.start_node(*node))?;
    context.cluster.wait_until_healthy()?;
    Ok(true)
}

/// Service must return when one of the killed nodes does. Before that, a waiting program can be killed.
pub fn kill_majority(context: &mut Context) -> Episode {
    let (leader, _) = context.cluster.wait_for_leader()?;
    let mut majority = context.minority_but(leader);
    majority.push(leader);
    let left = context.nodes_but(&majority, 1)[0];
    majority.iter().for_each(|node| context.cluster.kill(*node));
    kill_a_caller(context, left)?;
    context.hold_perhaps_until_calls_fail(500, 3000);
    let Some((first, rest)) = majority.split_first() else { return Ok(false) };
    context.cluster.start_node(*first)?;
    context.cluster.wait_for_leader()?;
    rest.iter().try_for_each(|node| context.cluster.start_node(*node))?;
    context.cluster.wait_until_healthy()?;
    Ok(true)
}

/// A program that writes waits without a majority; when it is killed, it must end.
fn kill_a_caller(context: &mut Context, node: u64) -> Result<(), String> {
    let path = context.cluster.node(node).mount.join("killed");
    let mut caller = Command::new("dd");
    caller.args(["if=/dev/zero", "bs=1", "count=1", "conv=notrunc", &format!("of={}", path.display())]);
    let mut caller =
        caller.stdin(Stdio::null()).stderr(Stdio::null()).spawn().map_err(|e| format!("cannot run dd: {e}"))?;
    if wait(&mut caller, Duration::from_millis(700)).is_some_and(|status| status.success()) {
        return Err("a write was acknowledged without a majority".into());
    }
    let _ = caller.kill();
    let begun = Instant::now();
    match wait(&mut caller, KILLED_LIMIT) {
        Some(_) => {
            context.note(format!("a waiting program ended {} ms after it was killed", begun.elapsed().as_millis()))
        }
        None => return Err(format!("a waiting program did not end within {KILLED_LIMIT:?} after it was killed")),
    }
    Ok(())
}

pub fn kill_all(context: &mut Context) -> Episode {
    let (_, term) = context.cluster.wait_for_leader()?;
    (1..=context.cluster.size()).for_each(|node| context.cluster.kill(node));
    context.hold(0, 1000);
    for node in context.nodes_but(&[], context.cluster.size() as usize) {
        context.cluster.start_node(node)?;
        context.hold(0, 600);
    }
    context.cluster.wait_until_healthy()?;
    let (_, next) = context.cluster.wait_for_leader()?;
    if next > term {
        Ok(true)
    } else {
        Err(format!("the term after all nodes were killed is {next}, not above {term}: an old leader resumed its term"))
    }
}

pub fn pause_leader(context: &mut Context) -> Episode {
    let (leader, term) = context.cluster.wait_for_leader()?;
    context.cluster.signal(leader, Signal::STOP);
    let next = context.cluster.wait_for_leader_but(Some(leader));
    if context.rng.percent(30) {
        context.hold(10_000, 10_500)
    } else {
        context.hold(500, 6000)
    }
    context.cluster.signal(leader, Signal::CONT);
    let (_, next) = next?;
    context.cluster.wait_until_healthy()?;
    Ok(next > term)
}

/// Pause one or two followers. The service must continue, and no election may happen when they resume.
pub fn pause_followers(context: &mut Context) -> Episode {
    let (leader, term) = context.cluster.wait_for_leader()?;
    let count = context.rng.usize(1..=context.cluster.minority());
    let some = context.nodes_but(&[leader], count);
    some.iter().for_each(|node| context.cluster.signal(*node, Signal::STOP));
    context.hold(3000, 9000);
    let answered = context.cluster.statuses().len();
    some.iter().for_each(|node| context.cluster.signal(*node, Signal::CONT));
    context.cluster.wait_until_healthy()?;
    let (_, next) = context.cluster.wait_for_leader()?;
    context.note(format!("{some:?} were paused; the term went from {term} to {next}"));
    Ok(answered + count <= context.cluster.size() as usize)
}

pub fn rolling_restart(context: &mut Context) -> Episode {
    for node in context.nodes_but(&[], context.cluster.size() as usize) {
        match context.cluster.stop(node)? {
            Some(0) => {}
            code => return Err(format!("node {node} ended with {code:?} on SIGTERM")),
        }
        context.cluster.start_node(node)?;
        context.cluster.wait_until_healthy()?;
    }
    Ok(true)
}

/// Pause a mount for longer than its session lives. Others get its locks, and it begins a new session when it resumes.
pub fn pause_mount(context: &mut Context) -> Episode {
    let node = context.any_node();
    let other = context.nodes_but(&[node], 1)[0];
    let held = HeldLock::by(context, node)?;
    context.cluster.signal_mount(node, Signal::STOP);
    let lost = held.moves_to(context, other);
    context.cluster.signal_mount(node, Signal::CONT);
    let lost = lost?;
    context.hold(500, 3000);
    lost.expect_lost()?;
    let file = context.cluster.node(node).mount.join("awake").display().to_string();
    let write = || host::try_run(&["timeout", "-k", "5", "40", "sh", "-c", &format!("echo again >> {file}")]).is_ok();
    if host::until(PATIENCE, write) {
        Ok(true)
    } else {
        Err(format!("no write through the mount of node {node} succeeds after it was paused"))
    }
}
