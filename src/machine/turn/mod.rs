//! Machines take turns to stop their nodes, so that an upgrade or a round of reboots never costs the majority.
//!
//! For example, Ansible upgrades three machines in the same second. Each sees two other ready nodes, and if all went
//! on, the cluster would halt. So before keelfs stops a node on purpose, the machine waits for its *turn*: no other
//! machine has the turn, and a majority is ready without this machine's node.
//!
//! No node keeps track of turns. A machine that wants the turn opens an [`Intent::Turn`], which is a session. So the
//! log orders the intents, and the intent of a dead machine expires. One try has these steps:
//!
//! 1. Open the intent.
//! 2. Read all intents. Give up if an older intent asks for the turn, or if the machine of a voter shuts down.
//! 3. Ask the nodes. Give up unless a majority is ready without this node. Before a reboot or a remount, also give up
//!    unless the other machines have their mounts and [`services`].
//! 4. Stop the node, and close the intent only after that.
//!
//! If two machines try together, the one with the younger intent finds the older intent in step 2. If the other machine
//! has closed its intent by then, step 3 shows whether that machine's node is down.
//!
//! A machine that gives up closes its intent, and tries again later. For example, machine 1 gives up because node 2 is
//! not ready. A restart of node 2 may be the remedy, and an open intent of machine 1 would block that restart. So a
//! machine that waits has only an [`Intent::Waiting`], for `keelfs status`.
//!
//! `tests/models/turns.rs` shows that each of these rules is needed.

pub(crate) mod local;
pub mod reboot;
pub mod restart;
mod rule;
pub mod services;

pub use rule::{Exemption, Obstacle};

use crate::console::has_lost_reader;
use crate::error::{Exit, ExitError, ExitResult};
use crate::host::{manager, mounts};
use crate::process::children::{Daemon, Service};
use crate::remote::{Remote, all_sessions};
use keelfs_base::timing::{MAJORITY_TIMEOUT, MAJORITY_TIMEOUT_LONG};
use keelfs_fs::SessionId;
use keelfs_monitor::intent::Intent;
use keelfs_net::NodeId;
use keelfs_node::DataDirectory;
use keelfs_proxy::Proxy;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What must work on the other machines.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Awaited {
    /// Enough nodes for a majority. That suffices if this machine keeps its mount.
    Nodes,
    /// Also the mounts, and the [`services`] that start after them.
    Services,
}

/// Why this machine may stop its node now.
pub enum Permission {
    /// The machine has the turn, while the session of `intent` is open.
    Turn {
        node: NodeId,
        intent: Proxy,
    },
    Exempt(Exemption),
}

impl Permission {
    /// Lets the next machine have the turn. If this process ends without this call, the turn ends when its session
    /// expires.
    pub async fn release(self) {
        if let Permission::Turn { intent, .. } = self {
            intent.close().await;
        }
    }
}

/// Waits until this machine may stop its node. Tries at least once, and after `limit` returns the obstacle of the last
/// try.
pub async fn wait(awaited: Awaited, limit: Duration, show_step: &dyn Fn(&str)) -> Result<Permission, Obstacle> {
    let waiting = waiting_intent();
    let outcome = try_repeatedly(awaited, limit, waiting.as_ref(), show_step).await;
    if let Some(waiting) = waiting {
        waiting.close().await;
    }
    let permission = outcome?;
    // The user may have cancelled the command during the last try.
    if !limit.is_zero() && has_lost_reader() {
        permission.release().await;
        return Err(Obstacle::Cancelled);
    }
    Ok(permission)
}

/// The session is not opened yet. `None`: the machine has no node.
fn waiting_intent() -> Option<Proxy> {
    let node = DataDirectory::read_identity(&mounts::data_of_node()).ok()?.node;
    Some(cluster().ok()?.proxy(&Intent::Waiting(node).purpose()))
}

async fn try_repeatedly(
    awaited: Awaited,
    limit: Duration,
    waiting: Option<&Proxy>,
    show_step: &dyn Fn(&str),
) -> Result<Permission, Obstacle> {
    let begun = Instant::now();
    let mut last_told = String::new();
    loop {
        let obstacle = match Box::pin(try_once(awaited)).await {
            Ok(permission) => return Ok(permission),
            Err(obstacle) => obstacle,
        };
        if begun.elapsed() >= limit {
            return Err(obstacle);
        }
        let reason = obstacle.to_string();
        if reason != last_told {
            show_step(&format!("waiting for the turn of this machine, because {reason}"));
            last_told = reason;
        }
        if let Some(waiting) = waiting {
            // Without a majority this fails, and the next round tries again.
            let _ = waiting.session(Instant::now() + MAJORITY_TIMEOUT).await;
        }
        sleep(RETRY_INTERVAL).await;
        if has_lost_reader() {
            return Err(Obstacle::Cancelled);
        }
    }
}

async fn try_once(awaited: Awaited) -> Result<Permission, Obstacle> {
    let Some(node) = running_node()? else { return Ok(Permission::Exempt(Exemption::NoNode)) };
    let remote = cluster()?;
    let roster = remote.roster().await?;
    if let Some(exemption) = rule::exemption(&roster, node) {
        let reports = remote.reports(&roster).await;
        // With one or two voters, every majority needs this node. So the node may stop only if it could start again.
        if matches!(exemption, Exemption::AlwaysNeeded(_)) {
            rule::check_can_start(&reports, node)?;
        }
        if awaited == Awaited::Services {
            services::check(&services::faults(&remote, &reports).await, &roster, node)?;
        }
        return Ok(Permission::Exempt(exemption));
    }

    // This first check grants nothing. It keeps a machine that must wait anyway from writing to the log at each try,
    // and from holding back the others if the user presses Ctrl-C.
    check(node, awaited, None).await?;

    let intent = remote.proxy(&Intent::Turn(node).purpose());
    let opened = intent.session(Instant::now() + MAJORITY_TIMEOUT_LONG).await;
    let session = opened.map_err(|why| ExitError::call("open", "a session", &why))?;
    match check(node, awaited, Some(session)).await {
        Ok(()) => Ok(Permission::Turn { node, intent }),
        Err(obstacle) => {
            intent.close().await;
            Err(obstacle)
        }
    }
}

/// Steps 2 and 3 of a try.
async fn check(node: NodeId, awaited: Awaited, own_intent: Option<SessionId>) -> Result<(), Obstacle> {
    let remote = cluster()?;
    // Read the intents before asking the nodes. In the other order, a node could answer that it is ready, stop, and
    // have its intent closed before the intents are read.
    let intents = open_intents(&remote).await?;
    let roster = remote.roster().await?;
    rule::check_intents(&intents, &roster, own_intent)?;
    let reports = remote.reports(&roster).await;
    rule::check_majority(&reports, &roster, node)?;
    match awaited {
        Awaited::Nodes => Ok(()),
        Awaited::Services => services::check(&services::faults(&remote, &reports).await, &roster, node),
    }
}

/// The oldest comes first.
pub async fn open_intents(remote: &Remote) -> ExitResult<Vec<(SessionId, Intent)>> {
    let tree = remote.tree().await?;
    let sessions = all_sessions(&tree).await.map_err(|why| ExitError::call("list", "the sessions", &why))?;
    Ok(sessions.iter().filter_map(|entry| Some((entry.session, Intent::parse(&entry.label)?))).collect())
}

/// A new connection to the cluster, with a time limit of its own.
fn cluster() -> ExitResult<Remote> {
    mounts::cluster_of_node(MAJORITY_TIMEOUT_LONG)
}

/// The id of this machine's node, if the node may be running.
fn running_node() -> Result<Option<NodeId>, Obstacle> {
    let data = mounts::data_of_node();
    let has_node = DataDirectory::exists(&data);
    let may_run = match manager::node_process() {
        Ok(Some(_)) => true,
        // The administrator may have started the node without its service.
        Ok(None) => has_node && Daemon::find(&Service::AnyNode).is_some(),
        Err(_) => has_node,
    };
    if !may_run {
        return Ok(None);
    }
    match DataDirectory::read_identity(&data) {
        Ok(directory) => Ok(Some(directory.node)),
        // A failed read says nothing about the file.
        Err(error) if error.exit == Exit::Failed => Err(error.into()),
        Err(_) => Err(Obstacle::NoIdentity(data)),
    }
}
