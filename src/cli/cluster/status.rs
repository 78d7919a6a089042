//! `keelfs cluster status`, and the functions that find the running processes and mounts of a cluster.

use crate::cli::args::DirArgs;
use crate::cli::error::CliResult;
use crate::cli::inspect::status::table;
use crate::cli::mount::points::{self, Found, Health};
use crate::cli::output::{Output, warn};
use crate::cli::process::children::{Daemon, Service};
use crate::cli::remote::Remote;
use crate::cli::remote::cluster_file::{ClusterDir, NodeConfig};
use crate::cli::runtime::block_on;
use crate::monitor::health::{NodeReport, gather, leader, with_lags};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a node may take to report the members.
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(1);

/// The status of each node, with its process and its mount on this machine.
pub fn report(cluster: &ClusterDir) -> CliResult<Vec<NodeReport>> {
    let nodes: Vec<_> = cluster.nodes().collect();
    let remote = Remote::of_cluster(cluster, Duration::from_secs(5))?;
    let mut reports =
        block_on(async { Ok(gather(remote.client(), nodes.iter().map(|node| (node.id, node.address))).await) })?;
    for (report, node) in reports.iter_mut().zip(nodes) {
        report.pid = server(cluster, node).map(|server| server.pid).or(report.pid);
        report.mount = node.mount.clone();
    }
    let joined = block_on(async { Ok(joined(&remote, &reports).await) })?;
    Ok(with_lags(reports.into_iter().chain(joined).collect()))
}

/// The nodes that joined the cluster later and are not in this directory.
async fn joined(remote: &Remote, reports: &[NodeReport]) -> Vec<NodeReport> {
    let Some(one) = reports.iter().find(|report| report.responds()) else { return Vec::new() };
    let members = remote.members_at(one.address, Instant::now() + MEMBERS_TIMEOUT).await;
    let others = members.into_iter().filter(|(node, _)| reports.iter().all(|report| report.id != *node));
    gather(remote.client(), others).await
}

pub fn server(cluster: &ClusterDir, node: &NodeConfig) -> Option<Daemon> {
    Daemon::find(&Service::Node(cluster.data(node.id)))
}

/// The process of this cluster's mount at this path, if it runs.
pub fn mount_server(cluster: &ClusterDir, path: &Path) -> Option<Daemon> {
    Daemon::find(&Service::Mount { path: path.to_owned(), cluster: cluster.config.cluster })
}

/// Whether there is a keelfs mount at this path that does not belong to this cluster. A dead mount counts as this
/// cluster's own.
pub fn is_foreign_mount(cluster: &ClusterDir, path: &Path) -> bool {
    points::found(path) == Found::Ours && mount_server(cluster, path).is_none() && points::health(path) != Health::Dead
}

/// `keelfs cluster status`
pub fn status(args: DirArgs, output: Output) -> CliResult {
    let cluster = ClusterDir::load(&args.dir)?;
    let reports = report(&cluster)?;
    output.show(&reports, || table(&reports))?;
    if leader(&reports).is_none() {
        warn(&no_leader(&cluster, &reports));
    }
    Ok(())
}

fn no_leader(cluster: &ClusterDir, reports: &[NodeReport]) -> String {
    let (up, all) = (reports.iter().filter(|report| report.responds()).count(), reports.len());
    let dir = cluster.dir.display();
    format!(
        "no node leads; {up} of {all} nodes respond, and {} are needed. `keelfs cluster start --dir {dir}` starts the others",
        all / 2 + 1
    )
}
