//! Finds the cluster, and the node of this machine, that the arguments of a subcommand mean.
//!
//! The user can name a cluster by `--node`, `--dir` or `KEELFS_NODES`. Usually the user names none, and means one of
//! these:
//!
//! * The trial cluster in `./cluster`.
//! * The cluster in the settings of this machine.
//! * The cluster of the mount that contains the working directory.
//!
//! If these are different clusters, the subcommand fails. Otherwise `keelfs backup` could save a forgotten trial
//! cluster instead of the real one.

use crate::cli::args::{LocalArgs, RemoteArgs};
use crate::cli::config;
use keelfs_client::{NODES_VARIABLE, look_up, nodes_of_environment};
use keelfs_fuse::Origin;
use keelfs_machine::cluster::directory::ClusterDir;
use keelfs_machine::console::shell_word;
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::mounted_path::{HINT_TIME, Mount};
use keelfs_machine::process::within;
use keelfs_machine::remote::{DEFAULT_DIR, Remote};
use keelfs_machine::settings::local::{Local, have_common_node, is_same};
use keelfs_machine::settings::{DATA_DIRECTORY, SETTINGS};
use keelfs_net::NodeList;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use uuid::Uuid;

/// How long to look for `./cluster` in a mount. A mount that waits for its majority would not answer.
const LOOK_TIME: Duration = Duration::from_secs(1);

pub fn cluster(args: &RemoteArgs) -> ExitResult<Remote> {
    match named(args)? {
        Some(remote) => Ok(remote),
        None => nearest(args, None, None),
    }
}

/// Finds the cluster, and connects with the certificate of the node `local`, unless the user gives another one.
pub fn cluster_with_own_keys(args: &RemoteArgs, local: &Local) -> ExitResult<Remote> {
    let with_keys = RemoteArgs { tls: local.keys(args.tls.as_deref()), ..args.clone() };
    match named(&with_keys)? {
        Some(remote) => Ok(remote),
        // With `with_keys`, `nearest` would take the certificate for the user's `--tls`, and refuse that flag for a
        // trial cluster.
        None => nearest(args, Some(local), None),
    }
}

/// Finds the cluster for a subcommand that has a local path which leads into `mount`.
///
/// The mount's cluster is preferred only if all paths are local, so that a path in the tree means the same file
/// whatever the other arguments are.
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
    let Some(nodes) = nodes else { return Ok(None) };
    let any_cluster = Uuid::nil();
    of_nodes(&nodes, any_cluster, args).map(Some)
}

/// If `cluster` is nil, any cluster that responds at these addresses is accepted.
fn of_nodes(nodes: &NodeList, cluster: Uuid, args: &RemoteArgs) -> ExitResult<Remote> {
    let keys_directory = args.tls.clone().or_else(|| keys_for(nodes));
    let keys = keelfs_client::load_keys(keys_directory.as_deref())?;
    Remote::to(look_up(nodes)?, cluster, keys, args.timeout)
}

/// The cluster to use if none is named. `path_mount`, the mount of a path in the arguments, counts if the working
/// directory is in no mount.
fn nearest(args: &RemoteArgs, local: Option<&Local>, path_mount: Option<&Mount>) -> ExitResult<Remote> {
    let working_mount = Mount::of_working_directory();
    let has_trial = has_default_trial_cluster(working_mount.as_ref());
    let trial = has_trial.then(|| ClusterDir::load(DEFAULT_DIR.as_ref())).transpose()?;
    let local = match local {
        Some(local) => local,
        None => &node_of_package()?,
    };

    let own = usable_cluster(local, args)?;
    check_one_cluster(trial.as_ref(), own.as_ref(), working_mount.as_ref())?;

    if let Some(trial) = trial {
        if args.tls.is_some() {
            return Err(ExitError::usage(format!(
                "--tls is for nodes that are named with --node HOST:PORT (or {NODES_VARIABLE}); the cluster in {DEFAULT_DIR} \
                 has its own certificates, or none"
            )));
        }
        return trial.remote(args.timeout);
    }
    if own.is_none() {
        match working_mount.as_ref().or(path_mount) {
            Some(mount) if let Some(remote) = shown_by(mount, args)? => return Ok(remote),
            Some(_) => {}
            None => ClusterDir::check_access(DEFAULT_DIR.as_ref())?,
        }
    }
    Remote::of_machine(local, args.tls.as_deref(), args.timeout)
}

/// `None`: the machine has no cluster, or only root could use it.
fn usable_cluster(local: &Local, args: &RemoteArgs) -> ExitResult<Option<(Uuid, NodeList)>> {
    let keys = keelfs_client::keys_directory(local.keys(args.tls.as_deref()).as_deref())?;
    if keys.is_none() && local.needs_root() { Ok(None) } else { local.cluster() }
}

fn check_one_cluster(trial: Option<&ClusterDir>, own: Option<&(Uuid, NodeList)>, mount: Option<&Mount>) -> ExitResult {
    let mut choices = Vec::new();
    if let Some(trial) = trial {
        choices.push((trial.config.cluster, format!("`--dir {DEFAULT_DIR}` for the trial cluster")));
    }
    if let Some((id, nodes)) = own {
        choices.push((*id, format!("`--node {nodes}` for the cluster of this machine")));
    }
    if let Some(Mount { entry, origin: Some(origin), .. }) = mount {
        let nodes = nodes_of(origin);
        // A machine that is only a client does not know the id of its cluster, so the nodes are compared instead. If
        // their names cannot be looked up, the attempt to connect reports that.
        let is_of_client = own.is_some_and(|(id, own)| id.is_nil() && have_common_node(own, &nodes) != Some(false));
        if !is_of_client {
            let flag = format!("`--node {nodes}` for the cluster of {}", shell_word(&entry.path));
            choices.push((Uuid::from_u128(origin.cluster), flag));
        }
    }

    choices.dedup_by_key(|(id, _)| *id);
    let [(_, one), (_, other), ..] = &choices[..] else { return Ok(()) };
    // Callers take an error of usage to mean that the machine knows no cluster.
    Err(ExitError::failed(format!("two clusters could be meant: give {one}, or {other}")))
}

fn nodes_of(origin: &Origin) -> NodeList {
    NodeList(origin.nodes.iter().map(|node| (*node).into()).collect())
}

/// The cluster that a mount shows. `None`: the mount does not tell its cluster, or the certificate needs root.
fn shown_by(mount: &Mount, args: &RemoteArgs) -> ExitResult<Option<Remote>> {
    // A trial cluster has its own certificates.
    let user_names_keys = keelfs_client::keys_directory(args.tls.as_deref())?.is_some();
    if !user_names_keys && let Some(trial) = trial_cluster_of(mount) {
        return trial.remote(args.timeout).map(Some);
    }
    let Some(origin) = &mount.origin else { return Ok(None) };
    // A connection without the certificate would be refused with no hint at the cause. The caller tries
    // `Remote::of_machine` instead, whose error advises sudo.
    if !user_names_keys && node_of_package()?.needs_root() {
        return Ok(None);
    }
    of_nodes(&nodes_of(origin), Uuid::from_u128(origin.cluster), args).map(Some)
}

/// For `keelfs cluster`: the trial cluster in `dir`. If `dir` is the default and contains none, and the caller works in
/// a mount, this is the trial cluster of that mount.
pub fn trial_cluster(dir: &Path) -> ExitResult<ClusterDir> {
    let working_mount = if dir == Path::new(DEFAULT_DIR) { Mount::of_working_directory() } else { None };
    match working_mount {
        Some(mount) if !has_default_trial_cluster(Some(&mount)) => trial_cluster_of(&mount).ok_or_else(|| {
            ExitError::failed("the working directory is in a mount of keelfs: name the cluster's directory with --dir")
        }),
        _ => ClusterDir::load(dir),
    }
}

/// `false` also if `working_mount` does not answer in time.
fn has_default_trial_cluster(working_mount: Option<&Mount>) -> bool {
    let exists = || ClusterDir::exists(DEFAULT_DIR.as_ref());
    if working_mount.is_some() { within(LOOK_TIME, exists) == Some(true) } else { exists() }
}

/// The trial cluster that a mount shows, if the cluster's directory is beside the mount point.
fn trial_cluster_of(mount: &Mount) -> Option<ClusterDir> {
    let dir = mount.entry.path.parent()?.join(DEFAULT_DIR);
    // Only a cluster that this user has created counts, because another user could have put anything there.
    let load_own = move || ClusterDir::load(&dir).ok().filter(ClusterDir::is_own);
    let Some(Some(trial)) = within(HINT_TIME, load_own) else {
        return None;
    };
    let is_shown = match &mount.origin {
        Some(origin) => origin.cluster == trial.config.cluster.as_u128(),
        None => trial.nodes().any(|node| node.mount.as_ref() == Some(&mount.entry.path)),
    };
    is_shown.then_some(trial)
}

/// The node of this machine that `--config` and `--data` mean.
///
/// Without `--config`, this reads [`SETTINGS`]. That file describes one node, so it is ignored if `--data` names
/// another node.
pub fn node(args: &LocalArgs) -> ExitResult<Local> {
    let file_of_package = || Some(PathBuf::from(SETTINGS)).filter(|file| File::open(file).is_ok());
    let names_other_node = |package_data: &Path| {
        args.config.is_none() && args.data.as_ref().is_some_and(|named| !is_same(named, package_data))
    };

    let settings = match args.config.clone().or_else(file_of_package) {
        Some(file) => match config::load(&file) {
            Ok(settings) if names_other_node(&settings.data) => None,
            Ok(settings) => Some((file, settings)),
            // An unusable file does not tell its data directory, so assume the default one.
            Err(_) if names_other_node(Path::new(DATA_DIRECTORY)) => None,
            Err(error) => return Err(error),
        },
        None => None,
    };
    let data = match (&args.data, &settings) {
        (Some(data), _) => data.clone(),
        (None, Some((_, settings))) => settings.data.clone(),
        (None, None) => DATA_DIRECTORY.into(),
    };
    Ok(Local { data, settings })
}

pub fn node_of_package() -> ExitResult<Local> {
    node(&LocalArgs { data: None, config: None })
}

/// The certificate directory of this machine, if one of these nodes belongs to this machine's cluster.
pub fn keys_for(nodes: &NodeList) -> Option<PathBuf> {
    node_of_package().ok()?.keys_for(nodes)
}
