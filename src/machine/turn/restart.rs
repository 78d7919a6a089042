//! Restarts the node after an upgrade, for the package's script `postinst`.
//!
//! The machine keeps the turn until the node is ready again. So the nodes restart one by one, even in a cluster of
//! five, which could spare two. If the node does not come back, the turn ends anyway, and the other machines treat the
//! node like any dead one.
//!
//! This code runs in the newly installed program, and needs no new feature of the nodes. So the turns also work while
//! all nodes run an earlier release.

use super::{Awaited, Exemption, Permission, cluster, running_node};
use crate::console::warn;
use crate::error::{Exit, ExitError, ExitResult};
use crate::host::manager::{self, NODE_UNIT};
use crate::mount::next_boot;
use crate::process::programs;
use crate::settings::local::Local;
use keelfs_monitor::health::TO_RESTART_IN_TURN;
use keelfs_net::{NodeId, Release};
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the node may take to restart, and then again to become ready. Without a majority it never does, and the
/// installation must end anyway.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn run(local: &Local, limit: Duration, show_step: &dyn Fn(&str)) -> ExitResult {
    if let Some(why) = next_boot::bad_option_of_node(local) {
        let later = format!("Then {TO_RESTART_IN_TURN}");
        return Err(ExitError::failed(format!("the node keeps running the previous program, because {why}. {later}")));
    }
    if let Err(why) = check_releases().await {
        let later = "See docs/upgrades.md";
        return Err(ExitError::failed(format!("the node keeps running the previous program, because {why}. {later}")));
    }
    let permission = super::wait(Awaited::Nodes, limit, show_step).await.map_err(|obstacle| {
        let why = format!("the node keeps running the previous program, because {obstacle}");
        let later = format!("Later, {TO_RESTART_IN_TURN}");
        ExitError::new(Exit::Unavailable, format!("{why}. {}", obstacle.advice(&later)))
    })?;
    if matches!(permission, Permission::Exempt(Exemption::NoNode)) {
        return Ok(());
    }

    let restarted = restart(&permission).await;
    permission.release().await;
    restarted.map_err(|why| {
        ExitError::failed(format!("the node is not ready after its restart: {why}. See `journalctl -u keelfs`"))
    })
}

/// `Err`: a node runs a release with which the new program would not work. Nodes that do not respond pass.
async fn check_releases() -> Result<(), String> {
    let (Ok(Some(_)), Ok(remote)) = (running_node(), cluster()) else { return Ok(()) };
    let Ok(roster) = remote.roster().await else { return Ok(()) };
    for report in remote.reports(&roster).await {
        if let Some(release) = report.version.as_deref().and_then(Release::parse) {
            release.check_peer(report.id)?;
        }
    }
    Ok(())
}

async fn restart(permission: &Permission) -> ExitResult {
    let former_process = manager::node_process().unwrap_or(None);
    // Unlike systemctl, this helper of Debian obeys an administrator who forbids restarts by `policy-rc.d`.
    programs::run(Command::new("deb-systemd-invoke").args(["try-restart", NODE_UNIT]), READY_TIMEOUT)?;
    if former_process.is_some() && manager::node_process().unwrap_or(None) == former_process {
        // Up to systemd 249, `try-restart` does nothing for a unit that is still starting.
        let why = "policy-rc.d forbids its restart, or the node still waits for a majority";
        warn(&format!("the node keeps running the previous program, because {why}"));
    }
    match permission {
        Permission::Turn { node, .. } => wait_until_ready(*node).await,
        Permission::Exempt(_) => Ok(()),
    }
}

async fn wait_until_ready(node: NodeId) -> ExitResult {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let checked = Box::pin(check_ready(node)).await;
        if checked.is_ok() || Instant::now() >= deadline {
            return checked;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn check_ready(node: NodeId) -> ExitResult {
    let remote = cluster()?;
    let readiness = remote.readiness(&remote.roster().await?).await;
    match readiness.unready.get(&node) {
        Some(fault) => Err(ExitError::failed(format!("it {fault}"))),
        None => Ok(()),
    }
}
