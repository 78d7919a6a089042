//! `keelfs setup` and `keelfs invite`: from the package to a mounted directory, with one command on each machine.
//!
//! They only compose keys, `init` or `join`, the service and the mount. Each step is skipped if its result exists, so a
//! second run completes an interrupted one.
//!
//! Decision: an invitation carries the keys themselves. So no node needs a port that answers without keys.

mod authority;
mod client;
mod credentials;
mod enroll;
mod invitation;
mod invite;
mod machine;
mod paste;
mod progress;
mod registry;
mod revoke;
mod seat;
mod start;

pub use invite::invite;

use crate::cli::args::{AUTHORITY, SETTINGS, SetupArgs};
use crate::cli::error::{CliResult, Exit, ExitError};
use crate::cli::node::serve::is_usable;
use crate::cli::output::{Output, shell_word, warn};
use crate::cli::remote::Remote;
use crate::cli::remote::local::Local;
use crate::net::NodeId;
use crate::node::witness;
use crate::raft::{FailureTolerance, TargetRole};
use invitation::Invitation;
use machine::Machine;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};

pub async fn setup(args: SetupArgs, output: Output) -> CliResult {
    if !rustix::process::geteuid().is_root() {
        return Err(ExitError::failed("only root can set up a machine: use sudo, or try `keelfs cluster start`"));
    }
    let invitation = args.invitation.as_deref().map(Invitation::read).transpose()?;
    let machine = Machine::open(&args, invitation.as_ref())?;
    if args.rejoin {
        Box::pin(enroll::rejoin(&machine, invitation.as_ref(), &args)).await?;
    } else {
        check_address(&machine, &args)?;
        match &invitation {
            Some(invitation) => Box::pin(enroll::accept(&machine, invitation, &args)).await?,
            None => Box::pin(enroll::found(&machine, args.address)).await?,
        }
    }
    let node = machine.node()?.map(|own| own.node);
    let has_new_options = match node {
        Some(_) => machine.has_new_options(),
        None => machine.containers && client::add_container_options()?,
    };
    if has_new_options && machine.mount.as_deref().is_some_and(is_usable) {
        warn("the running mount keeps its options. To get the new ones, run `keelfs remount`");
    }
    let deadline = Instant::now() + args.timeout;
    let started = tokio::select! {
        started = Box::pin(bring_up(&machine, node, deadline)) => started,
        never = Box::pin(progress::show(&machine, node)) => match never {},
    };
    let has_timed_out = matches!(started, Err(ExitError { exit: Exit::NoMajority, .. }));
    if has_timed_out && let Some(node) = node {
        let progress = Box::pin(progress::of_node(&machine, node)).await;
        if let Some(progress) = progress {
            let why = format!("the node is still {progress}. It continues by itself: see `keelfs status`");
            return Err(ExitError::new(Exit::NoMajority, why));
        }
    }
    let tolerance = started?;
    let is_running_node = node.is_some() && tolerance.is_some();
    let has_undo = if is_running_node { Box::pin(has_schedule(&machine)).await.unwrap_or(false) } else { false };
    let is_witness = witness::is_marked(&machine.data) || invitation.is_some_and(|invitation| invitation.witness);
    report(&machine, node, is_witness, tolerance, has_undo, output)
}

async fn has_schedule(machine: &Machine) -> CliResult<bool> {
    // Only a hint depends on the answer.
    const ANSWER_TIME: Duration = Duration::from_secs(10);
    let remote = Remote::of_machine(&Local::of_package()?, Some(&machine.keys), ANSWER_TIME)?;
    let schedules = remote.tree().await?.schedules().await?;
    Ok(!schedules.is_empty())
}

fn check_address(machine: &Machine, args: &SetupArgs) -> CliResult {
    match (machine.node()?, &args.address) {
        (Some(own), Some(address)) if own.address() != Some(address) => Err(ExitError::failed(format!(
            "this node has another address: change it with `keelfs member move {} {address}`",
            own.node
        ))),
        _ => Ok(()),
    }
}

/// `None`: this machine has no service that starts the node.
async fn bring_up(machine: &Machine, node: Option<NodeId>, deadline: Instant) -> CliResult<Option<FailureTolerance>> {
    if node.is_some() {
        let has_service = start::service(machine, deadline).await?;
        // Without a service, a usable mount shows that the administrator has started the node.
        if !has_service && !machine.mount.as_deref().is_some_and(is_usable) {
            return Ok(None);
        }
    } else {
        start::client(machine, deadline).await?;
    }
    Ok(Some(await_usable(machine, node, deadline).await?))
}

/// A new node counts only when it votes.
async fn await_usable(machine: &Machine, node: Option<NodeId>, deadline: Instant) -> CliResult<FailureTolerance> {
    let remote = Remote::of_machine(&Local::of_package()?, Some(&machine.keys), deadline - Instant::now())?;
    let tolerance = loop {
        let roster = remote.roster().await?;
        let own = node.and_then(|node| roster.nodes.get(&node));
        let is_ready = own
            .is_none_or(|own| own.answers != Some(false) && (own.voter || own.member.becomes == TargetRole::Learner));
        if is_ready
            && !roster.changing
            && let Some(tolerance) = roster.failure_tolerance()
        {
            break tolerance;
        }
        if Instant::now() + start::POLL_INTERVAL >= deadline {
            let why = "the node still copies the data, or waits for a majority: see `keelfs status`, and repeat `keelfs setup`";
            return Err(ExitError::new(Exit::NoMajority, why));
        }
        tokio::time::sleep(start::POLL_INTERVAL).await;
    };
    if let Some(mount) = &machine.mount
        && !is_usable(mount)
    {
        let mount = shell_word(mount);
        return Err(ExitError::failed(format!("no mount responds at {mount}: run `keelfs remount`")));
    }
    Ok(tolerance)
}

fn report(
    machine: &Machine,
    node: Option<NodeId>,
    is_witness: bool,
    tolerance: Option<FailureTolerance>,
    has_undo: bool,
    output: Output,
) -> CliResult {
    let name = machine.name_of_keys();
    let authority = Path::new(AUTHORITY).exists().then_some(AUTHORITY);
    let start = tolerance.is_none().then(|| format!("keelfs serve --config {SETTINGS}"));
    let role = match node {
        Some(node) if is_witness => format!("node {node}, a witness"),
        Some(node) => format!("node {node}"),
        None => "a client".into(),
    };
    let keys = name.as_ref().map(|name| format!(", with the keys named {name}")).unwrap_or_default();
    let mut lines = vec![format!("This machine is {role}{keys}.")];
    if let Some(start) = &start {
        lines.push(format!("No service of systemd starts it. Run, now and at each boot: {start}"));
    }
    if let Some(FailureTolerance { voters, may_fail, .. }) = &tolerance {
        if let Some(mount) = &machine.mount {
            lines.push(format!("{} is ready.", mount.display()));
        }
        lines.push(format!("Nodes: {voters}. Failures that the cluster survives: {may_fail}."));
        let next = match voters {
            1 | 2 | 4 | 6 => {
                "add a machine. On the one with the authority: keelfs invite | ssh HOST keelfs setup --invitation -"
            }
            _ if has_undo => "check the cluster: keelfs status",
            _ => "turn on undo: keelfs snapshot schedule hourly --every 1h --keep 24",
        };
        if node.is_some() {
            lines.push(format!("Next, {next}"));
        }
    }
    if let Some(authority) = authority {
        lines.push(format!(
            "The authority is in {authority}, for root alone. Whoever has it can create keys. Copy it to a safe place \
             (scp -rp). If you move it there, give `invite` its place with --authority."
        ));
    }
    let voters = tolerance.as_ref().map(|tolerance| tolerance.voters);
    let may_fail = tolerance.as_ref().map(|tolerance| tolerance.may_fail);
    let object = json!({
        "node": node, "name": name, "mount": machine.mount.as_deref().map(Path::to_string_lossy), "voters": voters,
        "may_fail": may_fail, "authority": authority, "start": start, "witness": is_witness,
    });
    output.show(&object, || lines.join("\n"))
}
