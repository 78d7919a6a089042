//! Finds the cluster, and the node of this machine, that the arguments of a subcommand mean.

use crate::cli::args::{LocalArgs, RemoteArgs};
use crate::cli::config;
use crate::client::{self, NODES_VARIABLE, look_up, nodes_of_environment};
use crate::machine::cluster::directory::ClusterDir;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::remote::{DEFAULT_DIR, Remote};
use crate::machine::settings::local::{Local, is_same};
use crate::machine::settings::{DATA_DIRECTORY, SETTINGS};
use crate::net::NodeList;
use std::fs::File;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// From `--node` or `--dir`, else from KEELFS_NODES, else from `./cluster`, else from the settings of this machine.
pub fn cluster(args: &RemoteArgs) -> ExitResult<Remote> {
    choose(args, None)
}

/// The same for a subcommand of this machine's node. Named nodes are reached with its keys, unless there are
/// others.
pub fn cluster_with_own_keys(args: &RemoteArgs, local: &Local) -> ExitResult<Remote> {
    let are_named = args.node.is_some() || (args.dir.is_none() && nodes_of_environment()?.is_some());
    let tls = if are_named { local.keys(args.tls.as_deref()) } else { args.tls.clone() };
    choose(&RemoteArgs { tls, ..args.clone() }, Some(local))
}

fn choose(args: &RemoteArgs, local: Option<&Local>) -> ExitResult<Remote> {
    let here = Path::new(DEFAULT_DIR);
    // Nil: any cluster that responds at the addresses.
    let at = |nodes: NodeList| {
        let keys = args.tls.clone().or_else(|| keys_for(&nodes));
        let keys = client::load_keys(keys.as_deref())?;
        Remote::to(look_up(&nodes)?, Uuid::nil(), keys, args.timeout)
    };
    if let Some(nodes) = &args.node {
        return at(nodes.clone());
    }
    if let Some(dir) = &args.dir {
        return ClusterDir::load(dir)?.remote(args.timeout);
    }
    match nodes_of_environment()? {
        Some(nodes) => at(nodes),
        None if ClusterDir::exists(here) && args.tls.is_some() => Err(ExitError::usage(format!(
            "--tls is for nodes that are named with --node HOST:PORT (or {NODES_VARIABLE}); the cluster in {DEFAULT_DIR} \
                 has its own certificates, or none"
        ))),
        None if ClusterDir::exists(here) => ClusterDir::load(here)?.remote(args.timeout),
        None => match local {
            Some(local) => Remote::of_machine(local, args.tls.as_deref(), args.timeout),
            None => Remote::of_machine(&node_of_package()?, args.tls.as_deref(), args.timeout),
        },
    }
}

/// The file of the package describes one node. It does not count if `--data` names another.
pub fn node(args: &LocalArgs) -> ExitResult<Local> {
    let of_package = || Some(PathBuf::from(SETTINGS)).filter(|file| File::open(file).is_ok());
    let file = args.config.clone().or_else(of_package);
    let settings = file.map(|file| config::load(&file).map(|settings| (file, settings)));
    let is_other = |data: &Path| args.config.is_none() && args.data.as_ref().is_some_and(|named| !is_same(named, data));
    let settings = match settings {
        Some(Ok((_, settings))) if is_other(&settings.data) => None,
        Some(Err(_)) if is_other(Path::new(DATA_DIRECTORY)) => None,
        settings => settings.transpose()?,
    };
    let data = args.data.clone().or_else(|| Some(settings.as_ref()?.1.data.clone()));
    Ok(Local { data: data.unwrap_or_else(|| DATA_DIRECTORY.into()), settings })
}

pub fn node_of_package() -> ExitResult<Local> {
    node(&LocalArgs { data: None, config: None })
}

/// The keys of this machine, if one of these nodes belongs to its cluster.
pub fn keys_for(nodes: &NodeList) -> Option<PathBuf> {
    node_of_package().ok()?.keys_for(nodes)
}
