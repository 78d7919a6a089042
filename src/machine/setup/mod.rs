//! `keelfs setup`: from the installed package to a mounted directory, with one command on each machine.
//!
//! Setup only composes what other commands do: `keys`, `init` or `join`, the service and the mount. Each step is
//! skipped if its result exists, so a second run completes an interrupted one.
//!
//! Decision: an invitation contains the new machine's certificate. If the machine had to fetch its certificate from a
//! node, that node would need a port that answers callers without a certificate.

mod client;
mod credentials;
mod enroll;
mod join_plan;
pub mod machine;
pub mod options;
mod progress;
mod start;

use crate::console::{shell_word, warn};
use crate::error::{Exit, ExitError, ExitResult};
use crate::keys::invitation::Invitation;
use crate::mount::points::is_usable;
use keelfs_net::NodeId;
use keelfs_node::witness;
use keelfs_raft::{FailureTolerance, TargetRole};
use machine::{Choices, Machine};
use std::time::{Duration, Instant};

const HINT_TIMEOUT: Duration = Duration::from_secs(10);

pub struct SetupOutcome {
    /// `None`: the machine is a client.
    pub node: Option<NodeId>,
    pub is_witness: bool,
    /// `None`: the node does not run, because no service starts it.
    pub tolerance: Option<FailureTolerance>,
    pub has_snapshot_schedule: bool,
}

/// Sets this machine up, and waits until its mount is usable.
pub async fn run(machine: &Machine, invitation: Option<&Invitation>, choices: &Choices) -> ExitResult<SetupOutcome> {
    // Here and below, large futures are boxed, so that they take no space on the stack.
    if choices.rejoin {
        Box::pin(enroll::rejoin(machine, invitation, choices)).await?;
    } else {
        check_address(machine, choices)?;
        match invitation {
            Some(invitation) => Box::pin(enroll::accept(machine, invitation, choices)).await?,
            None => Box::pin(enroll::create_cluster(machine, choices.address.clone())).await?,
        }
    }

    let node = machine.node()?.map(|own| own.node);
    // A node has its mount options in the settings, which are saved by now. A client has them in `/etc/fstab`.
    let has_new_options = match node {
        Some(_) => machine.has_new_options(),
        None => client::add_options(&machine.asked_options(choices))?,
    };
    if has_new_options && machine.mount.as_deref().is_some_and(is_usable) {
        warn("the running mount keeps its options. To get the new ones, run `keelfs remount`");
    }

    let tolerance = bring_up_with_progress(machine, node, choices.timeout).await?;
    let is_running = tolerance.is_some();
    let is_running_node = node.is_some() && is_running;
    let has_snapshot_schedule =
        if is_running_node { Box::pin(has_schedule(machine)).await.unwrap_or(false) } else { false };
    // A witness marks its data directory only once it runs. Until then, only the invitation shows the kind of the node.
    let is_witness = witness::is_marked(&machine.data) || invitation.is_some_and(|invitation| invitation.witness);
    Ok(SetupOutcome { node, is_witness, tolerance, has_snapshot_schedule })
}

async fn bring_up_with_progress(
    machine: &Machine,
    node: Option<NodeId>,
    timeout: Duration,
) -> ExitResult<Option<FailureTolerance>> {
    let deadline = Instant::now() + timeout;
    let started = tokio::select! {
        started = Box::pin(bring_up(machine, node, deadline)) => started,
        never = Box::pin(progress::show(machine, node)) => match never {},
    };
    let has_timed_out = matches!(started, Err(ExitError { exit: Exit::Unavailable, .. }));
    if has_timed_out && let Some(node) = node {
        let progress = Box::pin(progress::of_node(machine, node)).await;
        if let Some(progress) = progress {
            let why = format!("the node is still {progress}. It continues automatically: see `keelfs status`");
            return Err(ExitError::new(Exit::Unavailable, why));
        }
    }
    started
}

async fn has_schedule(machine: &Machine) -> ExitResult<bool> {
    let remote = machine.remote(HINT_TIMEOUT)?;
    let schedules = remote.tree().await?.schedules().await?;
    Ok(!schedules.is_empty())
}

fn check_address(machine: &Machine, choices: &Choices) -> ExitResult {
    match (machine.node()?, &choices.address) {
        (Some(own), Some(address)) if own.address() != Some(address) => Err(ExitError::failed(format!(
            "this node has another address: change it with `keelfs member move {} {address}`",
            own.node
        ))),
        _ => Ok(()),
    }
}

/// `None`: the node does not run, because no service starts it.
async fn bring_up(machine: &Machine, node: Option<NodeId>, deadline: Instant) -> ExitResult<Option<FailureTolerance>> {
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

/// Waits until the cluster has a leader, and this machine's node has its final role. Then checks that the mount
/// responds.
async fn await_usable(machine: &Machine, node: Option<NodeId>, deadline: Instant) -> ExitResult<FailureTolerance> {
    let remote = machine.remote(deadline - Instant::now())?;
    let tolerance = loop {
        let roster = remote.roster().await?;
        let own = node.and_then(|node| roster.nodes.get(&node));
        let is_ready = own.is_none_or(|own| {
            let has_final_role = own.voter || own.member.becomes == TargetRole::Learner;
            let is_silent = own.answers == Some(false);
            !is_silent && has_final_role
        });
        let are_voters_changing = roster.changing;
        // Only the leader's roster has a failure tolerance.
        if is_ready
            && !are_voters_changing
            && let Some(tolerance) = roster.failure_tolerance()
        {
            // The leader's tolerance counts on every voter that responds, even on one that is full or far behind.
            let may_fail = remote.readiness(&roster).await.may_fail();
            break FailureTolerance { may_fail, ..tolerance };
        }
        if Instant::now() + start::POLL_INTERVAL >= deadline {
            let why = "the node still copies the data, or waits for a majority: see `keelfs status`, and repeat `keelfs setup`";
            return Err(ExitError::new(Exit::Unavailable, why));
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
