//! `keelfs init` and `keelfs serve`: create a node's data directory, and run the node.

use crate::cli::args::{InitArgs, ServeArgs};
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_machine::console::is_journal;
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_machine::mount::beside_node::NodeMount;
use keelfs_machine::mount::options::mount_options;
use keelfs_machine::node::serve::run_node;
use keelfs_machine::process::children::detach_from_terminal;
use keelfs_machine::settings::local::members;
use keelfs_machine::settings::remedy;
use keelfs_node::{DataDirectory, InitOptions, NodeOptions};
use keelfs_raft::Timing;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use uuid::Uuid;

/// The log of the node's mount in the data directory, unless the node logs to systemd's journal.
const MOUNT_LOG: &str = "mount.log";
/// The file in which the node's mount records its session.
const MOUNT_SESSION: &str = "mount.session";

pub fn init(args: InitArgs, output: Output) -> ExitResult {
    let mut members = BTreeMap::new();
    for member in &args.members {
        let earlier = members.insert(member.node, member.node_address.clone());
        if earlier.is_some() {
            return Err(ExitError::usage(format!("--member names node {} twice", member.node)));
        }
    }
    let InitArgs { local, address, cluster, node, .. } = args;
    let local = find::node(&local)?;
    let node = node.unwrap_or(1);
    let data = &local.data;
    if members.is_empty() {
        let own_address = match address {
            Some(address) => address,
            None => local.address()?,
        };
        members.insert(node, own_address);
    }
    let cluster = cluster.unwrap_or_else(Uuid::new_v4);
    DataDirectory::init(InitOptions { data: data.clone(), cluster, node, members, joins: false })?;
    output.show(&json!({ "data": data.to_string_lossy(), "cluster": cluster, "node": node }), || {
        format!("{} is node {node} of cluster {cluster}. Start it with: {}", data.display(), local.start_command())
    })
}

/// Returns when the node has ended. The node's mount is a separate process, and keeps running.
pub fn serve(args: ServeArgs) -> ExitResult {
    run(&args).map_err(|error| remedy::explain(error, args.config.as_deref(), &args.data, args.tls.as_deref()))
}

fn run(args: &ServeArgs) -> ExitResult {
    // `keelfs cluster` starts its nodes with this flag, so that Ctrl-C and a hangup of the terminal do not end them.
    if args.own_session {
        detach_from_terminal()?;
    }
    // Refuse wrong mount options before the node starts.
    mount_options(&args.options)?;
    let mount = args.mount.as_deref().map(|path| node_mount(args, path)).transpose()?;
    let options = NodeOptions {
        data: args.data.clone(),
        listen: args.listen,
        cs733_listen: args.cs733_listen,
        // The node only shows this path in its status.
        mounts: mount.iter().map(|mount| mount.path.clone()).collect(),
        timing: Timing::default(),
        // `run_node` loads the certificate.
        keys: None,
        insecure_no_tls: args.insecure_no_tls,
        scrub_bytes_per_second: args.scrub_rate,
        metrics: args.metrics.map(|address| keelfs_monitor::Options {
            address,
            password: args.metrics_password.clone(),
            // `--insecure-no-tls` declares the network as trusted, so the metrics need no password either.
            trusted: args.insecure_no_tls,
        }),
    };
    run_node(options, args.tls.as_deref(), args.rewrite, mount)
}

/// The mount connects to this node before trying the other members.
fn node_mount(args: &ServeArgs, path: &Path) -> ExitResult<NodeMount> {
    let directory = DataDirectory::open(&args.data)?;
    let addresses = members(&directory).0;
    let absolute = |path: &Path| std::path::absolute(path).context(|| format!("cannot use {}", path.display()));
    Ok(NodeMount {
        path: absolute(path)?,
        cluster: directory.cluster,
        nodes: addresses.iter().map(ToString::to_string).collect(),
        keys: args.tls.as_deref().map(absolute).transpose()?,
        options: args.options.clone(),
        log: if is_journal() { None } else { Some(absolute(&args.data)?.join(MOUNT_LOG)) },
        session_file: Some(absolute(&args.data)?.join(MOUNT_SESSION)),
    })
}
