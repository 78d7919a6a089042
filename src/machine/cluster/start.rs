//! `keelfs cluster start`: creates a cluster on this machine, starts what is not running, and waits until it is ready.
//!
//! The nodes start first, and the mounts once the nodes know a leader. A start skips what runs already, so it can be
//! repeated after a failure. The processes are detached, and log to files. So if one ends early, or the time runs out,
//! the error quotes the end of its log.

use super::directory::{ClusterConfig, ClusterDir, NodeConfig};
use super::ports;
use super::status::{is_foreign_mount, mount_server, report, server};
use crate::client::{Client, own_credentials};
use crate::fs::{AttributeChanges, Command as Change, Credentials, Ino};
use crate::machine::console::{Progress, shell_word, warn};
use crate::machine::error::{Context, Exit, ExitError, ExitResult};
use crate::machine::mount::beside_node::NodeMount;
use crate::machine::mount::guard::hidden_by_mount;
use crate::machine::mount::points::{self, Found};
use crate::machine::mount::probe::{self, Health};
use crate::machine::process::children;
use crate::machine::remote::Remote;
use crate::monitor::health::{NodeReport, leader};
use crate::net::{NodeAddress, NodeId};
use crate::node::{DataDirectory, InitOptions};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// How often to check whether the cluster is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// Number of log lines in an error message.
const LOG_LINES: usize = 8;
/// What fusermount3 says on a file system that is not on its list, such as `/mnt/c` of WSL2.
const FORBIDDEN_FILE_SYSTEM: &str = "mounting over filesystem type";

/// The directory for a new cluster must be missing or empty.
pub fn check_directory(dir: &Path) -> ExitResult {
    let is_empty = fs::read_dir(dir).map(|entries| entries.flatten().all(|entry| entry.file_name() == "lost+found"));
    match is_empty {
        Ok(true) => Ok(()),
        Ok(false) => Err(ExitError::failed(format!(
            "{} contains other files and no cluster: choose another directory with --dir",
            dir.display()
        ))),
        Err(why) if why.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(why) => Err(why).context(|| format!("cannot use {}", dir.display())),
    }
}

/// Create a new cluster: cluster.toml, and a data directory for each node.
pub fn create(dir: &Path, nodes: Vec<NodeConfig>, tls: bool) -> ExitResult<ClusterDir> {
    for node in &nodes {
        ports::check_free(node.address, "--base-port")?;
        if let Some(address) = node.cs733 {
            ports::check_free(address, "--cs733-base-port")?;
        }
        if let Some(address) = node.metrics {
            ports::check_free(address, "--metrics-base-port")?;
        }
        if let Some(path) = &node.mount {
            prepare_mount(path)?;
        }
    }

    let dir = dir.canonicalize().context(|| format!("cannot open {}", dir.display()))?;
    let cluster = ClusterDir { dir, config: ClusterConfig::new(Uuid::new_v4(), nodes, tls) };
    if let Err(error) = create_files(&cluster) {
        // Remove what was created. No data is lost, because no node has used these directories yet.
        for node in &cluster.config.nodes {
            let _ = fs::remove_dir_all(cluster.data(node.id));
        }
        let _ = fs::remove_dir_all(cluster.all_keys());
        return Err(error);
    }
    Ok(cluster)
}

/// Create the data directories, the certificates, and last cluster.toml.
fn create_files(cluster: &ClusterDir) -> ExitResult {
    let nodes = &cluster.config.nodes;
    let members: BTreeMap<NodeId, NodeAddress> = nodes.iter().map(|node| (node.id, node.address.into())).collect();
    for node in nodes {
        DataDirectory::init(InitOptions {
            data: cluster.data(node.id),
            cluster: cluster.config.cluster,
            node: node.id,
            members: members.clone(),
            joins: false,
        })?;
    }
    cluster.make_keys()?;
    cluster.save()
}

/// Changes the mount points in cluster.toml to `wanted`. A node that is not in `wanted` gets no mount. This only saves
/// the setting: [`bring_up`] mounts. Fails if a mount point that is to be given up is still mounted.
pub fn remount(cluster: &mut ClusterDir, wanted: &BTreeMap<NodeId, PathBuf>) -> ExitResult {
    for node in &cluster.config.nodes {
        let Some(path) = &node.mount else { continue };
        if wanted.get(&node.id) == Some(path) {
            continue;
        }
        // `Found::Ours` is any keelfs mount, and a foreign one is that of another cluster or a user. Only a mount of
        // this cluster must be stopped first.
        if points::found(path) == Found::Ours && !is_foreign_mount(cluster, path) {
            return Err(ExitError::failed(format!(
                "{} is mounted: run `{}` first",
                path.display(),
                cluster.command("stop")
            )));
        }
    }

    // Check all new mount points before anything is saved, so that an error leaves the old settings.
    for node in &cluster.config.nodes {
        let Some(path) = wanted.get(&node.id) else { continue };
        if node.mount.as_ref() == Some(path) {
            continue;
        }
        check_mount_point(cluster, path)?;
        prepare_mount(path)?;
    }

    for node in &mut cluster.config.nodes {
        // After a mount has failed, its mount point stays inaccessible, so that programs do not write to the local disk
        // (see `mount::guard`). Make the old mount point an ordinary directory again.
        if let Some(path) = &node.mount {
            points::reopen(path);
        }
        node.mount = wanted.get(&node.id).cloned();
    }
    cluster.save()
}

/// Fails if another cluster or a user has a keelfs mount at this path.
pub fn check_mount_point(cluster: &ClusterDir, path: &Path) -> ExitResult {
    if is_foreign_mount(cluster, path) {
        Err(ExitError::failed(format!(
            "{} is a keelfs mount that this cluster has not made: run `keelfs umount {}` first, or choose another mount point \
             for this cluster with --mount NODE=PATH",
            path.display(),
            shell_word(path)
        )))
    } else {
        Ok(())
    }
}

/// Creates the mount point if it is missing, checks that it can be used, and warns of the files that the mount will
/// hide.
fn prepare_mount(path: &Path) -> ExitResult {
    if points::found(path) == Found::Nothing {
        fs::create_dir_all(path).context(|| format!("cannot create the mount point {}", path.display()))?;
    }
    points::prepare(path)?;
    if let Some(hidden) = hidden_by_mount(path) {
        warn(&hidden);
    }
    Ok(())
}

/// A process that was just started and is being watched.
struct StartedProcess {
    name: String,
    child: Child,
    log: PathBuf,
    /// Where the output of this start begins in the log.
    log_from: u64,
}

/// Start those of `nodes` that are not running, wait until each knows a leader, and start their mounts.
///
/// After an error the nodes keep running: they are usable without a mount, and a second start continues from there.
pub fn bring_up(cluster: &ClusterDir, nodes: &[&NodeConfig], timeout: Duration) -> ExitResult {
    start_missing(cluster, nodes, timeout).map_err(|error| with_running_nodes(cluster, error))
}

/// Extends an error of `keelfs cluster start`: says how many nodes keep running, and which command stops them.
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
    // Another process may have taken a port while its node was stopped. The texts are advice for the error message.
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

/// Adds to the error of a mount a command that avoids the error. The cluster keeps the paths and options of its mounts,
/// so a plain second start would fail in the same way.
fn with_mount_advice(cluster: &ClusterDir, error: ExitError) -> ExitError {
    // After a timeout, nothing shows that the paths or options are at fault.
    if error.exit == Exit::Unavailable {
        return error;
    }
    // The option `defaults` sets nothing. It serves to replace the saved options.
    let (goal, arguments) = if error.message.contains(FORBIDDEN_FILE_SYSTEM) {
        let nodes = cluster.nodes().filter(|node| node.mount.is_some());
        let mounts: Vec<_> = nodes.map(|node| format!("--mount {}=\"$(mktemp -d)\"", node.id)).collect();
        ("mount on another file system", mounts.join(" "))
    } else if cluster.config.mount_options.iter().any(|option| option != "defaults") {
        ("mount without the saved options", "-o defaults".into())
    } else {
        ("continue without a mount", "--no-mount".into())
    };
    ExitError::new(error.exit, format!("{}\nto {goal}, run: {}", error.message, cluster.remount_command(&arguments)))
}

/// Whether this cluster's mount at this path has a running process, and is mounted.
fn serves_mount(cluster: &ClusterDir, path: &Path) -> bool {
    mount_server(cluster, path).is_some() && points::found(path) == Found::Ours
}

fn start_node(cluster: &ClusterDir, node: &NodeConfig) -> ExitResult<StartedProcess> {
    let data = cluster.data(node.id);
    // With `--own-session`, the node detaches from the terminal.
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
    // The mount tries its own node first, and then the others.
    let others = cluster.config.nodes.iter().filter(|other| other.id != node.id);
    let log = cluster.mount_log(node.id);
    let mount = NodeMount {
        path: path.into(),
        cluster: cluster.config.cluster,
        nodes: [node].into_iter().chain(others).map(|node| node.address.to_string()).collect(),
        keys: cluster.client_directory(),
        options: cluster.config.mount_options.clone(),
        log: Some(log.clone()),
    };
    let log_from = length(&log);
    Ok(StartedProcess { name: format!("the mount at {}", path.display()), child: mount.start()?, log, log_from })
}

fn spawn(name: String, argv: Vec<&OsStr>, log: PathBuf) -> ExitResult<StartedProcess> {
    let log_from = length(&log);
    let child = children::Detached { argv, log: Some(&log) }.start()?;
    Ok(StartedProcess { name, child, log, log_from })
}

fn length(log: &Path) -> u64 {
    fs::metadata(log).map_or(0, |found| found.len())
}

/// Wait until `unready`, which describes what is still missing, returns nothing. Fails if a started process ends, or at
/// the deadline.
fn wait_for(
    cluster: &ClusterDir,
    starting: &mut [StartedProcess],
    deadline: Instant,
    unready: impl Fn(&[NodeReport]) -> Vec<String>,
) -> ExitResult {
    let mut progress = Progress::new();
    loop {
        for process in starting.iter_mut() {
            check_running(process)?;
        }
        let waiting_for = unready(&report(cluster)?);
        if waiting_for.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            // Erase the line of progress from the terminal.
            drop(progress);
            return Err(timed_out(starting, &waiting_for));
        }
        progress.show(&format!("waiting: {}", waiting_for.join(", ")));
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The nodes that are not ready, with the reason. A node must respond. It must also know a leader, but only if a
/// majority of the nodes is running, because otherwise there can be none.
fn unready_nodes(nodes: &[&NodeConfig], reports: &[NodeReport]) -> Vec<String> {
    let has_leader = leader(reports).is_some();
    let mut unready = Vec::new();
    for node in nodes {
        // A node that was removed from the membership has no report, and is not waited for.
        let Some(report) = reports.iter().find(|report| report.id == node.id) else { continue };
        // A node may still name a leader that has stopped. So some node must also report that it leads.
        let knows_leader = has_leader && report.leader.is_some();
        let what = if !report.responds() {
            "does not respond"
        } else if !knows_leader && have_majority(reports) {
            "knows no leader"
        } else {
            continue;
        };
        unready.push(format!("node {} {what}", node.id));
    }
    unready
}

/// The mounts that do not respond. If no majority of the nodes is running, no mount can respond, so none is waited for.
fn unready_mounts(cluster: &ClusterDir, nodes: &[&NodeConfig], reports: &[NodeReport]) -> Vec<String> {
    let mounts = nodes.iter().filter_map(|node| node.mount.as_deref());
    let responds = |path: &Path| serves_mount(cluster, path) && probe::health(path) == Health::Responds;
    let unready = mounts.filter(|path| have_majority(reports) && !responds(path));
    unready.map(|path| format!("{} does not respond", path.display())).collect()
}

/// Whether more than half of the nodes have a process.
fn have_majority(reports: &[NodeReport]) -> bool {
    reports.iter().filter(|report| report.pid.is_some()).count() > reports.len() / 2
}

fn check_running(started: &mut StartedProcess) -> ExitResult {
    let StartedProcess { name, child, log, log_from } = started;
    match child.try_wait().context(|| format!("cannot watch {name}"))? {
        None => Ok(()),
        Some(status) => {
            let how = status.code().map_or("was killed".into(), |code| format!("ended with exit code {code}"));
            let lines = children::last_lines(log, *log_from, LOG_LINES);
            Err(ExitError::failed(format!("{name} {how}; the end of {}:{lines}", log.display())))
        }
    }
}

fn timed_out(starting: &[StartedProcess], waiting_for: &[String]) -> ExitError {
    let quoted: String = starting
        .iter()
        .map(|started| {
            let lines = children::last_lines(&started.log, started.log_from, LOG_LINES);
            format!("\n  {}; the end of {}:{lines}", started.name, started.log.display())
        })
        .collect();
    let reasons = waiting_for.join(", ");
    ExitError::new(Exit::Unavailable, format!("the cluster was not ready in time (--timeout): {reasons}{quoted}"))
}

/// Give the root directory of a new tree, which belongs to root, to the current user. Otherwise a user who is not root
/// could not write to the mount of their own cluster.
pub async fn take_root_directory(remote: &Remote) -> ExitResult {
    remote.with_tree(chown_root).await
}

async fn chown_root(client: &Client) -> ExitResult {
    // A root directory that has been given to a user already keeps its owner.
    if client.metadata("/").await?.uid() != 0 {
        return Ok(());
    }
    let Credentials { uid, gid } = own_credentials();
    let changes = AttributeChanges { uid: Some(uid), gid: Some(gid), ..AttributeChanges::default() };
    let taken = client.run(Change::SetAttributes { ino: Ino::ROOT, changes }).await;
    taken.map_err(|failure| ExitError::call("take over", "/", &failure))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_other_files_is_refused() {
        let tmp = tempfile::tempdir().unwrap();
        check_directory(&tmp.path().join("new")).unwrap();
        check_directory(tmp.path()).unwrap();
        fs::write(tmp.path().join("mine"), "").unwrap();
        assert!(check_directory(tmp.path()).unwrap_err().message.contains("--dir"));
    }
}
