//! `keelfs cluster`: a whole cluster on this machine, for first steps, for tests, and to try out failures.
//!
//! Such a *trial cluster* lives in one directory, `./cluster` by default, which has `cluster.toml` and the data of each
//! node. Its nodes and mounts are ordinary processes that run in the background.
//!
//! Subcommands that start or stop nodes hold the directory's lock. `kill` only sends a signal, and takes no lock.

mod layout;
mod recover;
mod start;
mod status;
mod stop;

use crate::cli::args::{ClusterCommand, KillArgs, RestartArgs};
use crate::cli::find;
use crate::cli::inspect::status::table;
use crate::cli::output::Output;
use keelfs_machine::cluster::directory::{ClusterDir, NodeConfig, NodeSelection};
use keelfs_machine::cluster::start::bring_up;
use keelfs_machine::cluster::status::{report, server};
use keelfs_machine::cluster::stop::end_nodes;
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_monitor::health::leader;
use rustix::process::Signal;
use serde_json::json;
use std::fmt::Display;
use std::time::{Duration, Instant};

/// How long a killed process may take to end.
const KILL_TIME: Duration = Duration::from_secs(5);

pub fn run(subcommand: ClusterCommand, output: Output) -> ExitResult {
    match subcommand {
        ClusterCommand::Start(args) => start::start(args, output),
        ClusterCommand::Status(args) => status::status(args, output),
        ClusterCommand::Kill(args) => kill(args, output),
        ClusterCommand::Restart(args) => restart(args, output),
        ClusterCommand::Stop(args) => stop::stop(args, output),
        ClusterCommand::Destroy(args) => stop::destroy(args, output),
    }
}

fn kill(args: KillArgs, output: Output) -> ExitResult {
    let cluster = find::trial_cluster(&args.at.dir)?;
    let leader = leader_if_selected(&cluster, &args.which)?;
    let signal = Signal::from_named_raw(args.signal as i32).ok_or_else(|| ExitError::usage("unknown signal"))?;
    let mut killed = Vec::new();
    for node in cluster.chosen(&args.which, leader)? {
        let Some(process) = server(&cluster, node) else {
            output.print_text(&format!("node {} is not running", node.id))?;
            continue;
        };
        process.signal(signal)?;
        if signal == Signal::KILL {
            // Until the process has ended, its port and its data directory are in use, so a restart would fail. A
            // timeout is no error: the output says only that the signal was sent.
            process.wait_ended(Instant::now() + KILL_TIME);
        }
        output.print_text(&kill_line(node, leader, process.pid, args.signal))?;
        killed.push(json!({ "id": node.id, "pid": process.pid, "signal": args.signal.to_string() }));
    }
    if output.json { output.show(&killed, String::new) } else { Ok(()) }
}

fn leader_if_selected(cluster: &ClusterDir, selection: &[NodeSelection]) -> ExitResult<Option<u64>> {
    if !selection.contains(&NodeSelection::Leader) {
        return Ok(None);
    }
    let node_reports = report(cluster)?;
    Ok(leader(&node_reports))
}

fn kill_line(node: &NodeConfig, leader: Option<u64>, pid: u32, signal: impl Display) -> String {
    let role = if leader == Some(node.id) { ", the leader" } else { "" };
    format!("sent {signal} to node {}{role} (pid {pid})", node.id)
}

fn restart(args: RestartArgs, output: Output) -> ExitResult {
    let cluster = find::trial_cluster(&args.at.dir)?;
    let _lock = ClusterDir::lock(&cluster.dir)?;
    let leader = leader_if_selected(&cluster, &args.which)?;
    let chosen = cluster.chosen(&args.which, leader)?;
    // The mounts keep running. They use the other nodes while the chosen ones restart.
    end_nodes(&cluster, &chosen, |line| output.print_text(line))?;
    bring_up(&cluster, &chosen, args.timeout)?;
    let reports = report(&cluster)?;
    output.show(&reports, || table(&reports))
}
