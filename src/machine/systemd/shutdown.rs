//! The order of a shutdown: services stop, then the mounts send their last changes and close their sessions, then the
//! node stops. The network is up until the end.
//!
//! This is the stop command of `keelfs-shutdown.service`. No unit is ordered to start after this unit, so systemd runs
//! this command as soon as the shutdown begins. This unit is ordered to start after the node, the mounts of fstab and
//! the network, so systemd stops those only when this command has ended.
//!
//! Other machines may shut down at the same time: see `majority`. No step is skipped because an earlier one has failed:
//! each saves something that the others do not.

use super::{majority, survivors};
use crate::error::{ExitError, ExitResult};
use crate::host::{fstab, manager, mounts};
use crate::mount::points::{self, Found};
use crate::process::children::{self, Daemon, Service};
use crate::remote::Remote;
use crate::settings::SETTINGS;
use futures_util::future::join_all;
use keelfs_base::timing::{MAJORITY_TIMEOUT, MAJORITY_TIMEOUT_LONG};
use keelfs_fuse::table;
use keelfs_monitor::intent::Intent;
use keelfs_net::{NodeId, NodeList};
use keelfs_node::DataDirectory;
use keelfs_proxy::Proxy;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// How long all services may take to stop. Each has its own limit too. All steps together must fit into the 29 minutes
/// that this unit may take to stop, because systemd forces the power off after 30.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(17 * 60);
/// How long a container, a mount or the node may take to end: the default of systemd for a service.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(90);
const QUESTION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A single check could fall between the end of one stop and the start of the next.
const QUIET_CHECKS: u32 = 3;

/// If a line of fstab names no certificate directory, `own_keys` finds one for its nodes.
pub async fn shut_down(own_keys: fn(&NodeList) -> Option<PathBuf>) -> ExitResult {
    // The unit also stops when the package is removed, or on the order of a user. Then the mounts must stay.
    match ask(manager::is_shutting_down).await {
        Ok(true) => {}
        Ok(false) => return Ok(()),
        Err(why) => {
            // It is unknown whether the machine shuts down. A sync does no harm if it keeps running.
            sync_mounts();
            return Err(why);
        }
    }

    // Ask the nodes of other machines to stay until our mounts have ended.
    let intents = intents(own_keys);
    let deadline = Instant::now() + MAJORITY_TIMEOUT;
    join_all(intents.iter().map(|intent| intent.session(deadline))).await;

    match timeout(SERVICES_TIMEOUT, wait_for_services()).await {
        Ok(Ok(())) => {}
        Ok(Err(why)) => tracing::warn!("the mounts end, although services may still be stopping: {why}"),
        Err(_) => tracing::warn!("services are still stopping: the mounts end without them"),
    }

    // `survivors::end` has a time limit, but needs a second one around it: examining a process can block if that
    // process waits for a file system.
    let outer_limit = PROCESS_TIMEOUT + QUESTION_TIMEOUT;
    let ended = timeout(outer_limit, spawn_blocking(|| survivors::end(PROCESS_TIMEOUT))).await;
    if ended.is_err() {
        tracing::warn!("cannot find all programs that still use the mounts: the mounts end without them");
    }

    // End the mounts by a signal, because umount(8) would not wait until a mount has sent its queued changes.
    end_all(&Daemon::all(&Service::AnyMount), "mount");

    // Open the second intent before the first ones are closed. In a gap between them, the node would look ready, and
    // another machine could count on it and stop its own node.
    let node = StoppingNode::announce().await;
    join_all(intents.iter().map(Proxy::close)).await;
    if let Some(node) = node {
        node.stop().await;
    }
    Ok(())
}

async fn ask<T>(question: fn() -> ExitResult<T>) -> ExitResult<T> {
    let deadline = Instant::now() + QUESTION_TIMEOUT;
    loop {
        let answer = question();
        if answer.is_ok() || Instant::now() >= deadline {
            return answer;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn sync_mounts() {
    for mount in table::mounts().iter().filter(|mount| mount.is_ours()) {
        if let Err(why) = points::sync(&mount.path) {
            tracing::warn!("cannot sync {}: {why}", mount.path.display());
        }
    }
}

/// The proxies for the [`Intent::Mounts`], not yet opened. Only that for the cluster of this machine's node names the
/// node. A line of fstab may mount another cluster, in which the same number would mean another node.
fn intents(own_keys: fn(&NodeList) -> Option<PathBuf>) -> Vec<Proxy> {
    let mut lines = fstab::lines();
    lines.retain(|line| !line.is_bind() && points::found(&line.target) == Found::Ours);
    let mut intents = Vec::new();
    for line in &lines {
        intents.extend(intent(mounts::cluster_of(line, own_keys, MAJORITY_TIMEOUT), None));
    }

    let data = mounts::data_of_node();
    if DataDirectory::exists(&data) {
        let node = DataDirectory::read_identity(&data).ok().map(|identity| identity.node);
        intents.extend(intent(mounts::cluster_of_node(MAJORITY_TIMEOUT), node));
    }
    intents
}

fn intent(cluster: ExitResult<Remote>, node: Option<NodeId>) -> Option<Proxy> {
    match cluster {
        Ok(remote) => Some(remote.proxy(&Intent::Mounts(node).purpose())),
        Err(why) => {
            tracing::warn!("cannot announce the shutdown to the cluster: {why}");
            None
        }
    }
}

/// This includes container engines, the logins of users, and services that do not declare that they use the tree.
async fn wait_for_services() -> ExitResult {
    let mut quiet_checks = 0;
    while quiet_checks < QUIET_CHECKS {
        sleep(POLL_INTERVAL).await;
        quiet_checks = if ask(manager::is_stopping_others).await? { 0 } else { quiet_checks + 1 };
    }
    Ok(())
}

/// Each process gets a thread, so that one that cannot be ended does not affect the others.
fn end_all(processes: &[Daemon], kind: &str) {
    std::thread::scope(|scope| {
        for process in processes {
            scope.spawn(move || end(process, kind));
        }
    });
}

fn end(process: &Daemon, kind: &str) {
    match children::end(std::slice::from_ref(process), PROCESS_TIMEOUT) {
        Ok(killed) if killed.is_empty() => {}
        Ok(_) => tracing::warn!("the {kind} of process {} has not ended in time, and was killed", process.pid),
        Err(why) => tracing::warn!("cannot end a {kind}: {why}"),
    }
}

struct StoppingNode {
    process: Daemon,
    /// The cluster, and the open [`Intent::Node`].
    announced: Option<(Remote, Proxy)>,
}

impl StoppingNode {
    /// `None`: no node runs.
    async fn announce() -> Option<StoppingNode> {
        let process = node_process().await?;
        let announced = open_intent_of_node().await;
        if let Err(why) = &announced {
            tracing::warn!("the node stops, although other machines may need it for a majority: {why}");
        }
        Some(StoppingNode { process, announced: announced.ok() })
    }

    /// This command stops the node itself, because the node's intent is closed afterwards. That needs the network,
    /// including any VPN to the other nodes, and systemd keeps those up only while this command runs.
    async fn stop(self) {
        let open_intent = match self.announced {
            Some((remote, intent)) => majority::wait_until_spare(&remote, intent).await,
            None => None,
        };
        end_all(&[self.process], "node");
        if let Some(intent) = open_intent {
            intent.close().await;
        }
    }
}

async fn open_intent_of_node() -> ExitResult<(Remote, Proxy)> {
    let node = DataDirectory::read_identity(&mounts::data_of_node())?.node;
    let remote = mounts::cluster_of_node(MAJORITY_TIMEOUT)?;
    let intent = remote.proxy(&Intent::Node(node).purpose());
    let opened = intent.session(Instant::now() + MAJORITY_TIMEOUT_LONG).await;
    opened.map_err(|why| ExitError::call("open", "a session", &why))?;
    Ok((remote, intent))
}

async fn node_process() -> Option<Daemon> {
    match ask(manager::node_process).await {
        Ok(pid) => Daemon::open(pid?, &Service::AnyNode),
        Err(why) => {
            tracing::warn!("{why}");
            let has_settings = |node: &Daemon| node.option("--config").is_some_and(|file| file == SETTINGS);
            Daemon::all(&Service::AnyNode).into_iter().find(has_settings)
        }
    }
}
