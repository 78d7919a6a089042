//! Finds the running processes and mounts of a cluster that `keelfs cluster` has started.
//!
//! A node can report the state of a mount only if it has started that mount itself, and here `keelfs cluster` starts
//! the mounts. So this module adds them to the nodes' reports.

use super::directory::{ClusterDir, NodeConfig};
use crate::error::ExitResult;
use crate::host::mounts;
use crate::mount::points::{self, Found};
use crate::mount::probe::{self, Health};
use crate::process::children::{Daemon, Service};
use crate::process::runtime::block_on;
use crate::remote::Remote;
use crate::settings::SETTINGS;
use keelfs_monitor::health::{NodeReport, Overview, Problem, gather, old_program, with_lags};
use keelfs_net::NodeId;
use keelfs_node::DataDirectory;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use uuid::Uuid;

const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(1);
/// The [`NodeReport::mount_failure`] of a dead mount.
pub const DEAD_MOUNT: &str = "its process has ended";

pub fn report(cluster: &ClusterDir) -> ExitResult<Vec<NodeReport>> {
    let nodes: Vec<_> = cluster.nodes().collect();
    let remote = cluster.remote(REPORT_TIMEOUT)?;
    let addresses = nodes.iter().map(|node| (node.id, node.address));
    let mut reports = block_on(async { Ok(gather(remote.client(), addresses).await) })?;
    for (report, node) in reports.iter_mut().zip(nodes) {
        // A node that hangs reports no pid, but its process can be found on this machine.
        report.pid = server(cluster, node).map(|server| server.pid).or(report.pid);
        report.mount = node.mount.clone();
    }
    let joined = block_on(async { Ok(joined(&remote, &reports).await) })?;
    Ok(with_lags(reports.into_iter().chain(joined).collect()))
}

/// The reports of the members that joined the cluster later, and so have no data in the cluster's directory.
async fn joined(remote: &Remote, reports: &[NodeReport]) -> Vec<NodeReport> {
    let Some(responding) = reports.iter().find(|report| report.responds()) else { return Vec::new() };
    let members = remote.members_at(responding.address, Instant::now() + MEMBERS_TIMEOUT).await;
    let others = members.into_iter().filter(|(node, _)| reports.iter().all(|report| report.id != *node));
    gather(remote.client(), others).await
}

/// The directory of the cluster with this id, if `keelfs cluster` runs one of its nodes on this machine.
pub fn running_cluster(id: Uuid) -> Option<ClusterDir> {
    Daemon::all(&Service::AnyNode).iter().find_map(|node| {
        let data = node.option("--data")?;
        let cluster = ClusterDir::load(Path::new(&data).parent()?).ok()?;
        (cluster.config.cluster == id).then_some(cluster)
    })
}

pub fn restart_advice(cluster: &ClusterDir, reports: &[NodeReport]) -> Option<String> {
    let is_down = |node: &&NodeConfig| reports.iter().any(|report| report.id == node.id && !report.responds());
    let down: Vec<_> = cluster.nodes().filter(is_down).map(|node| node.id.to_string()).collect();
    let restart = cluster.command(&format!("restart {}", down.join(" ")));
    (!down.is_empty()).then(|| format!("to restart the nodes that are down, run: {restart}"))
}

pub fn server(cluster: &ClusterDir, node: &NodeConfig) -> Option<Daemon> {
    Daemon::find(&Service::Node(cluster.data(node.id)))
}

/// The overview of any cluster, and whether a majority has confirmed a read. Adds the problems that only this machine
/// can see.
pub async fn overview_with_mounts(remote: &Remote) -> ExitResult<(Overview, bool)> {
    let (mut overview, has_majority) = remote.confirmed_overview().await?;
    // The nodes of `keelfs cluster` listen on loopback.
    let is_local = overview.nodes.iter().any(|node| node.report.address.ip().is_loopback());
    if is_local && let Some(cluster) = remote.cluster().await.ok().and_then(running_cluster) {
        for (id, path) in dead_mounts(&cluster) {
            overview.add_problem(dead_mount_problem(&cluster, id, &path));
            if let Some(node) = overview.nodes.iter_mut().find(|node| node.report.id == id) {
                node.report.mount_failure = Some(DEAD_MOUNT.into());
            }
        }
    }
    if let Some(node) = outdated_node(&overview) {
        overview.add_problem(old_program(node));
    }
    Ok((overview, has_majority))
}

fn outdated_node(overview: &Overview) -> Option<NodeId> {
    let node = DataDirectory::read_identity(&mounts::data_of_node()).ok()?.node;
    // The overview may be of another cluster, with another node of this id. Then its process is not found here.
    let process = Daemon::open(overview.report(node)?.pid?, &Service::AnyNode)?;
    let is_of_service = process.option("--config").is_some_and(|file| file == SETTINGS);
    (is_of_service && process.is_outdated()).then_some(node)
}

/// No node mounts these again.
pub fn dead_mounts(cluster: &ClusterDir) -> Vec<(NodeId, PathBuf)> {
    let mounts = cluster.nodes().filter_map(|node| Some((node.id, node.mount.clone()?)));
    mounts.filter(|(_, path)| is_dead_mount(cluster, path)).collect()
}

fn is_dead_mount(cluster: &ClusterDir, path: &Path) -> bool {
    is_mounted_without_own_process(cluster, path) && probe::health(path) == Health::Dead
}

fn is_mounted_without_own_process(cluster: &ClusterDir, path: &Path) -> bool {
    let is_keelfs_mount = points::found(path) == Found::Ours;
    is_keelfs_mount && mount_server(cluster, path).is_none()
}

pub fn dead_mount_problem(cluster: &ClusterDir, node: NodeId, path: &Path) -> Problem {
    let what = format!("its mount at {} is down: {DEAD_MOUNT}", path.display());
    Problem::warning("mount-down", what, format!("to mount again, run `{}`", cluster.command("start"))).at(node)
}

pub fn mount_server(cluster: &ClusterDir, path: &Path) -> Option<Daemon> {
    Daemon::find(&Service::Mount { path: path.to_owned(), cluster: cluster.config.cluster })
}

/// A dead mount has no process that would show its cluster, and counts as this cluster's own.
pub(crate) fn is_foreign_mount(cluster: &ClusterDir, path: &Path) -> bool {
    is_mounted_without_own_process(cluster, path) && probe::health(path) != Health::Dead
}
