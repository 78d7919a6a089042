//! Finds the cluster, and the node of this machine, that the arguments of a subcommand mean.

use crate::cli::args::{LocalArgs, RemoteArgs};
use crate::cli::config;
use crate::client::{self, NODES_VARIABLE, look_up, nodes_of_environment};
use crate::machine::cluster::directory::ClusterDir;
use crate::machine::console::{shell_word, warn};
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::mounted_path::{HINT_TIME, Mount};
use crate::machine::process::within;
use crate::machine::remote::{DEFAULT_DIR, Remote};
use crate::machine::settings::local::{Local, is_same};
use crate::machine::settings::{DATA_DIRECTORY, SETTINGS};
use crate::net::NodeList;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;
use uuid::Uuid;

/// A mount that waits for its majority would not tell whether it contains `./cluster`.
const LOOK_TIME: Duration = Duration::from_secs(1);

/// From `--node` or `--dir`, else from KEELFS_NODES, else from `./cluster`, else from the settings of this machine, else
/// from the mount of the working directory.
pub fn cluster(args: &RemoteArgs) -> ExitResult<Remote> {
    named(args)?.map_or_else(|| nearest(args, None, None), Ok)
}

/// The same for a subcommand of this machine's node. Named nodes are reached with its keys, unless there are
/// others.
pub fn cluster_with_own_keys(args: &RemoteArgs, local: &Local) -> ExitResult<Remote> {
    let with_keys = RemoteArgs { tls: local.keys(args.tls.as_deref()), ..args.clone() };
    named(&with_keys)?.map_or_else(|| nearest(args, Some(local), None), Ok)
}

/// The same for a subcommand with a path in this mount. `has_only_local_paths`: no path depends on the usual order.
pub fn cluster_of_mount(args: &RemoteArgs, mount: &Mount, has_only_local_paths: bool) -> ExitResult<Remote> {
    match named(args)? {
        Some(remote) => Ok(remote),
        None if has_only_local_paths && let Some(remote) = shown_by(mount, args)? => Ok(remote),
        None => nearest(args, None, Some(mount)),
    }
}

fn named(args: &RemoteArgs) -> ExitResult<Option<Remote>> {
    let nodes = match (&args.node, &args.dir) {
        (Some(nodes), _) => Some(nodes.clone()),
        (None, Some(dir)) => return ClusterDir::load(dir)?.remote(args.timeout).map(Some),
        (None, None) => nodes_of_environment()?,
    };
    nodes.map(|nodes| at(&nodes, Uuid::nil(), args)).transpose()
}

/// `cluster` is nil for any cluster that responds at the addresses.
fn at(nodes: &NodeList, cluster: Uuid, args: &RemoteArgs) -> ExitResult<Remote> {
    let keys = args.tls.clone().or_else(|| keys_for(nodes));
    let keys = client::load_keys(keys.as_deref())?;
    Remote::to(look_up(nodes)?, cluster, keys, args.timeout)
}

fn nearest(args: &RemoteArgs, local: Option<&Local>, mount: Option<&Mount>) -> ExitResult<Remote> {
    let around = Mount::of_working_directory();
    if has_default_directory(around.as_ref()) {
        if args.tls.is_some() {
            return Err(ExitError::usage(format!(
                "--tls is for nodes that are named with --node HOST:PORT (or {NODES_VARIABLE}); the cluster in {DEFAULT_DIR} \
                 has its own certificates, or none"
            )));
        }
        let trial = ClusterDir::load(DEFAULT_DIR.as_ref())?;
        warn_of_hidden_cluster(&trial);
        return trial.remote(args.timeout);
    }
    let local = match local {
        Some(local) => local,
        None => &node_of_package()?,
    };
    if let Some(mount) = around.as_ref().or(mount) {
        match (local.cluster()?, &mount.origin) {
            (None, _) if let Some(remote) = shown_by(mount, args)? => return Ok(remote),
            (Some((own, _)), Some(shown)) if !own.is_nil() && own.as_u128() != shown.cluster => {
                let point = shell_word(&mount.entry.path);
                warn(&format!("this command uses the cluster of this machine, not that of {point}; see --node"));
            }
            _ => {}
        }
    }
    Remote::of_machine(local, args.tls.as_deref(), args.timeout)
}

/// A forgotten trial cluster in root's home would otherwise answer for the real one, unnoticed.
fn warn_of_hidden_cluster(trial: &ClusterDir) {
    // Some subcommands look for their cluster again and again.
    static WARNED: Once = Once::new();
    let is_hidden = match node_of_package().and_then(|local| local.cluster()) {
        Ok(own) => own.is_some_and(|(cluster, _)| cluster != trial.config.cluster),
        // Damaged settings or data still belong to a cluster.
        Err(_) => true,
    };
    if is_hidden {
        let text = format!(
            "this command uses the trial cluster in {DEFAULT_DIR}, not the cluster of this machine; to use the latter, \
             run `cd /` first"
        );
        WARNED.call_once(|| warn(&text));
    }
}

/// The cluster of a mount, with the keys that the caller would have for it anyway.
fn shown_by(mount: &Mount, args: &RemoteArgs) -> ExitResult<Option<Remote>> {
    let has_keys = client::keys_directory(args.tls.as_deref())?.is_some();
    if !has_keys && let Some(trial) = trial_cluster_of(mount) {
        return trial.remote(args.timeout).map(Some);
    }
    let Some(origin) = &mount.origin else { return Ok(None) };
    // The advice of `Remote::of_machine` helps more than a refused connection.
    if !has_keys && node_of_package()?.needs_root() {
        return Ok(None);
    }
    let nodes = NodeList(origin.nodes.iter().map(|node| (*node).into()).collect());
    at(&nodes, Uuid::from_u128(origin.cluster), args).map(Some)
}

/// For `keelfs cluster`: the cluster in this directory. By default, also the one in whose mount the caller works.
pub fn trial_cluster(dir: &Path) -> ExitResult<ClusterDir> {
    let around = (dir == Path::new(DEFAULT_DIR)).then(Mount::of_working_directory).flatten();
    match around.filter(|mount| !has_default_directory(Some(mount))) {
        Some(mount) => trial_cluster_of(&mount).ok_or_else(|| {
            ExitError::failed("the working directory is in a mount of keelfs: name the cluster's directory with --dir")
        }),
        None => ClusterDir::load(dir),
    }
}

/// `around`: the mount of the working directory.
fn has_default_directory(around: Option<&Mount>) -> bool {
    let exists = || ClusterDir::exists(DEFAULT_DIR.as_ref());
    if around.is_some() { within(LOOK_TIME, exists) == Some(true) } else { exists() }
}

/// The trial cluster whose directory is beside the mount point. Another user could have put anything there.
fn trial_cluster_of(mount: &Mount) -> Option<ClusterDir> {
    let dir = mount.entry.path.parent()?.join(DEFAULT_DIR);
    let trial = within(HINT_TIME, move || ClusterDir::load(&dir).ok().filter(ClusterDir::is_own))??;
    let is_shown = match &mount.origin {
        Some(origin) => origin.cluster == trial.config.cluster.as_u128(),
        None => trial.nodes().any(|node| node.mount.as_ref() == Some(&mount.entry.path)),
    };
    is_shown.then_some(trial)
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
