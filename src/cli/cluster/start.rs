//! `keelfs cluster start`: creates a trial cluster if its directory has none, and starts the nodes and mounts that do
//! not run.

use super::layout::{checked_mounts, layout};
use super::recover;
use crate::cli::args::StartArgs;
use crate::cli::inspect::status::table;
use crate::cli::output::Output;
use keelfs_machine::cluster::directory::{ClusterDir, NodeConfig};
use keelfs_machine::cluster::start::{
    bring_up, check_directory, check_mount_point, create, remount, take_root_directory, with_running_nodes,
};
use keelfs_machine::cluster::status::{mount_server, report};
use keelfs_machine::console::{shell_word, warn};
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_machine::mount::options::mount_options;
use keelfs_machine::process::runtime::block_on;
use std::fs;
use std::net::SocketAddr;

pub fn start(args: StartArgs, output: Output) -> ExitResult {
    // Refuse wrong options before anything is created.
    mount_options(&args.options)?;
    // The lock needs the directory, so the directory of a new cluster is created first.
    let is_new_cluster = !ClusterDir::exists(&args.at.dir) && !ClusterDir::is_lost(&args.at.dir);
    if is_new_cluster {
        check_directory(&args.at.dir)?;
        fs::create_dir_all(&args.at.dir).context(|| format!("cannot create {}", args.at.dir.display()))?;
    }
    let _lock = ClusterDir::lock(&args.at.dir)?;

    // Another `keelfs cluster start` may have changed the directory before this one got the lock.
    if ClusterDir::is_lost(&args.at.dir) {
        recover::rebuild(&args)?;
    }
    let mut cluster = if ClusterDir::exists(&args.at.dir) { load_existing(&args)? } else { create_new(&args)? };
    if !args.options.is_empty() {
        cluster.config.mount_options = args.options.clone();
        cluster.save()?;
    }

    let all: Vec<_> = cluster.nodes().collect();
    for path in all.iter().filter_map(|node| node.mount.as_deref()) {
        check_mount_point(&cluster, path)?;
    }
    bring_up(&cluster, &all, args.timeout)?;
    // The root directory of a new tree belongs to root, so an ordinary user could not write to their own cluster.
    let is_creator = cluster.is_own();
    if is_creator && !rustix::process::geteuid().is_root() {
        let remote = cluster.remote(args.timeout)?;
        block_on(take_root_directory(&remote)).map_err(|error| with_running_nodes(&cluster, error))?;
    }

    let reports = report(&cluster)?;
    output.show(&reports, || table(&reports))?;
    show_mounts(&cluster, output)
}

fn create_new(args: &StartArgs) -> ExitResult<ClusterDir> {
    let nodes = check_overlap(args.mount.len(), &args.options).and_then(|()| layout(args));
    let created = nodes.and_then(|nodes| create(&args.at.dir, nodes, args.tls));
    if created.is_err() {
        let _ = fs::remove_dir(&args.at.dir);
    }
    created
}

/// The second mount would refuse itself too, but only after all nodes have started.
fn check_overlap(mount_count: usize, options: &[String]) -> ExitResult {
    if mount_count < 2 || mount_options(options)?.may_overlap {
        return Ok(());
    }
    Err(ExitError::usage(format!(
        "{mount_count} mounts would show the same files, and `mv` or `cp` of a file onto itself through two mounts would \
         destroy it; give one --mount, or accept that risk with -o nosharecache"
    )))
}

/// A mount that was already running keeps the options of its own start, so this warns if they differ from those in
/// `cluster.toml`.
fn show_mounts(cluster: &ClusterDir, output: Output) -> ExitResult {
    let wanted = &cluster.config.mount_options;
    let mounts: Vec<_> = cluster.nodes().filter_map(|node| Some((node.id, node.mount.as_ref()?))).collect();
    let mut is_outdated = false;
    for (id, path) in &mounts {
        let given = mount_server(cluster, path).and_then(|server| server.option("-o"));
        let options = given.map_or("defaults".into(), |given| given.to_string_lossy().into_owned());
        output.print_text(&format!("mounted at {} (node {id}), options: {options}", path.display()))?;
        is_outdated |= mount_options(&[options]) != mount_options(wanted);
    }
    // If `wanted` is empty, the user has never given `-o`, not even `-o defaults`.
    if is_outdated && !wanted.is_empty() {
        let option = format!("-o {}", shell_word(wanted.join(",").as_ref()));
        warn(&format!(
            "a running mount keeps its options; to apply {option}, run: {}",
            cluster.remount_command(&option)
        ));
    } else if !mounts.is_empty() {
        output.print_text("to change options, stop the cluster, and start it with -o OPTIONS or -o defaults")?;
    }
    Ok(())
}

/// Load an existing cluster. Its nodes and ports cannot be changed, its mounts can.
fn load_existing(args: &StartArgs) -> ExitResult<ClusterDir> {
    let mut cluster = ClusterDir::load(&args.at.dir)?;
    let count = cluster.config.nodes.len() as u64;
    if args.nodes.is_some_and(|wanted| wanted != count) {
        return Err(ExitError::usage(format!(
            "{} was created with --nodes {count}: omit --nodes",
            cluster.dir.display()
        )));
    }
    if let Some(node) = cluster.config.nodes.iter().find(|node| asks_for_other_ports(args, node)) {
        let cs733 = node.cs733.map(|at| format!(", with the cs733 protocol at {at}")).unwrap_or_default();
        let metrics = node.metrics.map(|at| format!(", with metrics at {at}")).unwrap_or_default();
        return Err(ExitError::usage(format!(
            "the ports of {} are fixed: node {} is at {}{cs733}{metrics}; omit --base-port, --cs733-base-port and \
             --metrics-base-port",
            cluster.dir.display(),
            node.id,
            node.address
        )));
    }
    if args.tls && !cluster.config.tls {
        return Err(ExitError::usage(format!(
            "{} was created without --tls: omit it, or create a new cluster in another directory (--dir)",
            cluster.dir.display()
        )));
    }
    let changes_mounts = args.no_mount || !args.mount.is_empty();
    let saved_count = cluster.nodes().filter(|node| node.mount.is_some()).count();
    let options = if args.options.is_empty() { &cluster.config.mount_options } else { &args.options };
    check_overlap(if changes_mounts { args.mount.len() } else { saved_count }, options)?;
    if changes_mounts {
        let ids: Vec<_> = cluster.config.nodes.iter().map(|node| node.id).collect();
        let wanted = checked_mounts(&ids, &args.mount)?;
        remount(&mut cluster, &wanted)?;
    }
    Ok(cluster)
}

fn asks_for_other_ports(args: &StartArgs, node: &NodeConfig) -> bool {
    let differs = |base: Option<u16>, address: Option<SocketAddr>| {
        base.zip(address).is_some_and(|(base, address)| u64::from(base) + node.id != u64::from(address.port()))
    };
    // Only the port for metrics has no default, and so may be missing.
    let adds_metrics = args.metrics_base_port.is_some() && node.metrics.is_none();
    adds_metrics
        || differs(args.base_port, Some(node.address))
        || differs(args.cs733_base_port, node.cs733)
        || differs(args.metrics_base_port, node.metrics)
}
