//! Starts the processes of a cluster on this machine: first the nodes, and the mounts once the nodes know a leader.

use super::mount_points::{check_mount_point, prepare_mount};
use super::readiness::{StartedProcess, serves_mount, unready_mounts, unready_nodes, wait_for};
use crate::cluster::directory::{ClusterDir, NodeConfig};
use crate::cluster::ports;
use crate::cluster::status::server;
use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::mount::beside_node::NodeMount;
use crate::process::children;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// What fusermount3 says on a file system that is not on its list, such as `/mnt/c` of WSL2.
const FORBIDDEN_FILE_SYSTEM: &str = "mounting over filesystem type";

/// After an error the nodes keep running: they are usable without a mount, and a second start continues from there.
pub fn bring_up(cluster: &ClusterDir, nodes: &[&NodeConfig], timeout: Duration) -> ExitResult {
    cluster.make_private()?;
    start_missing(cluster, nodes, timeout).map_err(|error| with_running_nodes(cluster, error))
}

pub fn with_running_nodes(cluster: &ClusterDir, error: ExitError) -> ExitError {
    let running = match cluster.nodes().filter(|node| server(cluster, node).is_some()).count() {
        0 => return error,
        1 => "1 node keeps running".to_owned(),
        count => format!("{count} nodes keep running"),
    };
    let stop = cluster.command("stop");
    ExitError::new(error.exit, format!("{}\n{running}; to stop the cluster, run: {stop}", error.message))
}

fn start_missing(cluster: &ClusterDir, nodes: &[&NodeConfig], timeout: Duration) -> ExitResult {
    let stopped: Vec<_> = nodes.iter().filter(|node| server(cluster, node).is_none()).collect();
    // Another process may have taken a port while its node was stopped.
    for node in &stopped {
        ports::check_free(node.address, "another --base-port in a new cluster")?;
        if let Some(address) = node.cs733 {
            ports::check_free(address, "another --cs733-base-port in a new cluster")?;
        }
        if let Some(address) = node.metrics {
            ports::check_free(address, "another --metrics-base-port in a new cluster")?;
        }
    }

    let deadline = Instant::now() + timeout;
    let mut started_nodes = Vec::new();
    for node in stopped {
        started_nodes.push(start_node(cluster, node)?);
    }
    wait_for(cluster, &mut started_nodes, deadline, |reports| unready_nodes(nodes, reports))?;

    let mounts = nodes.iter().filter_map(|node| Some((*node, node.mount.as_deref()?)));
    let missing: Vec<_> = mounts.filter(|(_, path)| !serves_mount(cluster, path)).collect();
    let mut started_mounts = Vec::new();
    for (node, path) in missing {
        started_mounts.push(start_mount(cluster, node, path)?);
    }
    wait_for(cluster, &mut started_mounts, deadline, |reports| unready_mounts(cluster, nodes, reports))
        .map_err(|error| with_mount_advice(cluster, error))
}

/// The cluster keeps the paths and options of its mounts, so a plain second start would fail in the same way.
fn with_mount_advice(cluster: &ClusterDir, error: ExitError) -> ExitError {
    // After a timeout, nothing shows that the paths or options are at fault.
    if error.exit == Exit::Unavailable {
        return error;
    }
    // The option `defaults` sets nothing. It serves to replace the saved options.
    let has_several_mounts = cluster.nodes().filter(|node| node.mount.is_some()).count() > 1;
    let has_accepted_overlaps = cluster.config.mount_options.iter().any(|option| option == "nosharecache");
    let fewest = if has_several_mounts && has_accepted_overlaps { "nosharecache" } else { "defaults" };
    let (goal, arguments) = if error.message.contains(FORBIDDEN_FILE_SYSTEM) {
        let nodes = cluster.nodes().filter(|node| node.mount.is_some());
        let mounts: Vec<_> = nodes.map(|node| format!("--mount {}=\"$(mktemp -d)\"", node.id)).collect();
        ("mount on another file system", mounts.join(" "))
    } else if cluster.config.mount_options.iter().any(|option| option != "defaults" && option != fewest) {
        ("mount without the saved options", format!("-o {fewest}"))
    } else {
        ("continue without a mount", "--no-mount".into())
    };
    ExitError::new(error.exit, format!("{}\nto {goal}, run: {}", error.message, cluster.remount_command(&arguments)))
}

fn start_node(cluster: &ClusterDir, node: &NodeConfig) -> ExitResult<StartedProcess> {
    let data = cluster.data(node.id);
    let mut argv: Vec<&OsStr> = ["serve", "--own-session", "--data"].map(OsStr::new).into();
    argv.push(data.as_os_str());
    let cs733 = node.cs733.map(|address| address.to_string());
    if let Some(address) = &cs733 {
        argv.extend([OsStr::new("--cs733-listen"), OsStr::new(address)]);
    }
    let metrics = node.metrics.map(|address| address.to_string());
    if let Some(address) = &metrics {
        argv.extend([OsStr::new("--metrics"), OsStr::new(address)]);
    }
    let keys = cluster.node_keys(node.id);
    if let Some(keys) = &keys {
        argv.extend([OsStr::new("--tls"), keys.as_os_str()]);
    }

    let started = spawn(format!("node {}", node.id), argv, cluster.log(node.id))?;
    let pid_file = cluster.pid_file(node.id);
    fs::write(&pid_file, format!("{}\n", started.child.id()))
        .context(|| format!("cannot write {}", pid_file.display()))?;
    Ok(started)
}

fn start_mount(cluster: &ClusterDir, node: &NodeConfig, path: &Path) -> ExitResult<StartedProcess> {
    check_mount_point(cluster, path)?;
    prepare_mount(path)?;
    let others = cluster.config.nodes.iter().filter(|other| other.id != node.id);
    let log = cluster.mount_log(node.id);
    let mount = NodeMount {
        path: path.into(),
        cluster: cluster.config.cluster,
        nodes: [node].into_iter().chain(others).map(|node| node.address.to_string()).collect(),
        keys: cluster.client_directory(),
        options: cluster.config.mount_options.clone(),
        log: Some(log.clone()),
        session_file: None,
    };
    let log_from = length(&log);
    Ok(StartedProcess { name: format!("the mount at {}", path.display()), child: mount.start()?, log, log_from })
}

fn spawn(name: String, argv: Vec<&OsStr>, log: PathBuf) -> ExitResult<StartedProcess> {
    let log_from = length(&log);
    let child = children::Detached { argv, variable: None, log: Some(&log) }.start()?;
    Ok(StartedProcess { name, child, log, log_from })
}

fn length(log: &Path) -> u64 {
    fs::metadata(log).map_or(0, |found| found.len())
}
