//! Finds the cluster, and the node of this machine, that the arguments of a subcommand mean.
//!
//! A subcommand usually names no cluster. It uses the first of these that exists:
//!
//! 1. The nodes in `--node`, the trial cluster in `--dir`, or the nodes in `KEELFS_NODES`. A trial cluster is one that
//!    `keelfs cluster` runs on this machine.
//! 2. The trial cluster in `./cluster`.
//! 3. The cluster in the settings of this machine.
//! 4. The cluster of the mount that contains the working directory.
//!
//! For example, on a machine with a node, `keelfs status` shows that node's cluster, even in a mount of another
//! cluster. The user may not expect that, so a warning says which cluster is used.
//!
//! In names, `keys` means a certificate with its private key.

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

/// How long to look for `./cluster` in a mount. A mount that waits for its majority would not answer.
const LOOK_TIME: Duration = Duration::from_secs(1);

/// Finds the cluster, in the order that the module's comment lists.
pub fn cluster(args: &RemoteArgs) -> ExitResult<Remote> {
    match named(args)? {
        Some(remote) => Ok(remote),
        None => nearest(args, None, None),
    }
}

/// Finds the cluster for a subcommand that acts for `local`, the node of this machine. If the arguments name nodes, the
/// subcommand connects to them with the certificate of `local`, unless the user gives another one.
pub fn cluster_with_own_keys(args: &RemoteArgs, local: &Local) -> ExitResult<Remote> {
    let with_keys = RemoteArgs { tls: local.keys(args.tls.as_deref()), ..args.clone() };
    match named(&with_keys)? {
        Some(remote) => Ok(remote),
        // Do not pass `with_keys`: `nearest` would take its certificate for the user's `--tls`, and refuse that flag
        // for a trial cluster. `nearest` gets the certificate from `local` instead.
        None => nearest(args, Some(local), None),
    }
}

/// Finds the cluster for a subcommand that has a local path which leads into `mount`.
///
/// A cluster that the user names (step 1) always comes first. Next comes the mount's cluster, but only if all paths of
/// the subcommand are local. Otherwise the usual order holds, so that a path in the tree means the same file as in
/// other subcommands.
pub fn cluster_of_mount(args: &RemoteArgs, mount: &Mount, has_only_local_paths: bool) -> ExitResult<Remote> {
    match named(args)? {
        Some(remote) => Ok(remote),
        None if has_only_local_paths && let Some(remote) = shown_by(mount, args)? => Ok(remote),
        None => nearest(args, None, Some(mount)),
    }
}

/// The cluster that `--node`, `--dir` or `KEELFS_NODES` names.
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

/// The cluster of these nodes. If `cluster` is nil, any cluster that responds at their addresses is accepted.
fn of_nodes(nodes: &NodeList, cluster: Uuid, args: &RemoteArgs) -> ExitResult<Remote> {
    let keys_directory = args.tls.clone().or_else(|| keys_for(nodes));
    let keys = client::load_keys(keys_directory.as_deref())?;
    Remote::to(look_up(nodes)?, cluster, keys, args.timeout)
}

/// The cluster to use if none is named: steps 2 to 4 of the module's list.
///
/// * `local`: the node of this machine. `None`: use `node_of_package`.
/// * `path_mount`: the mount of a path in the arguments. Step 4 uses it if the working directory is in no mount.
fn nearest(args: &RemoteArgs, local: Option<&Local>, path_mount: Option<&Mount>) -> ExitResult<Remote> {
    let working_mount = Mount::of_working_directory();
    if has_default_trial_cluster(working_mount.as_ref()) {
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
    if let Some(mount) = working_mount.as_ref().or(path_mount) {
        // `origin` is what the mount tells about itself, such as the id of its cluster.
        match (local.cluster()?, &mount.origin) {
            // The machine has no cluster of its own, so step 4 applies.
            (None, _) if let Some(remote) = shown_by(mount, args)? => return Ok(remote),
            // Step 3 applies, so warn if the mount shows another cluster. A machine that is only a client does not
            // know the id of its cluster: `own_id` is then nil, and cannot be compared.
            (Some((own_id, _)), Some(origin)) if !own_id.is_nil() && own_id.as_u128() != origin.cluster => {
                let point = shell_word(&mount.entry.path);
                warn(&format!("this command uses the cluster of this machine, not that of {point}; see --node"));
            }
            _ => {}
        }
    }
    Remote::of_machine(local, args.tls.as_deref(), args.timeout)
}

/// Warns if the trial cluster hides the cluster of this machine. A forgotten trial cluster in root's home would
/// otherwise answer for the real one, unnoticed.
fn warn_of_hidden_cluster(trial: &ClusterDir) {
    // Some subcommands look for their cluster again and again, and must warn only once.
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

/// The cluster that a mount shows, with the certificate that the caller would use for that cluster anyway. `None`: the
/// mount does not tell its cluster, or the certificate needs root.
fn shown_by(mount: &Mount, args: &RemoteArgs) -> ExitResult<Option<Remote>> {
    // A trial cluster has its own certificates, which are used unless the user names one in `--tls` or `KEELFS_TLS`.
    let user_names_keys = client::keys_directory(args.tls.as_deref())?.is_some();
    if !user_names_keys && let Some(trial) = trial_cluster_of(mount) {
        return trial.remote(args.timeout).map(Some);
    }
    let Some(origin) = &mount.origin else { return Ok(None) };
    // Return `None` if this machine's certificate is needed, and only root can read it. The caller then tries
    // `Remote::of_machine`, whose error advises sudo. A connection without the certificate would be refused with no
    // hint at the cause.
    if !user_names_keys && node_of_package()?.needs_root() {
        return Ok(None);
    }
    let nodes = NodeList(origin.nodes.iter().map(|node| (*node).into()).collect());
    of_nodes(&nodes, Uuid::from_u128(origin.cluster), args).map(Some)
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

/// Whether `./cluster` contains a trial cluster. `working_mount` is the mount of the working directory, if it is in
/// one. If that mount does not answer in time, the result is `false`.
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
        // The directory has not answered in time, or contains no such cluster.
        return None;
    };
    let is_shown = match &mount.origin {
        Some(origin) => origin.cluster == trial.config.cluster.as_u128(),
        // The mount does not tell its cluster, so look for its mount point in the settings of the trial cluster.
        None => trial.nodes().any(|node| node.mount.as_ref() == Some(&mount.entry.path)),
    };
    is_shown.then_some(trial)
}

/// The node of this machine that `--config` and `--data` mean.
///
/// Without `--config`, this reads [`SETTINGS`], the file that the keelfs package installs. That file describes one
/// node, so it is ignored if `--data` names another node.
pub fn node(args: &LocalArgs) -> ExitResult<Local> {
    let file_of_package = || Some(PathBuf::from(SETTINGS)).filter(|file| File::open(file).is_ok());
    // Whether `--data`, without `--config`, names another directory than `package_data`.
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

/// The node that the package's file of settings describes.
pub fn node_of_package() -> ExitResult<Local> {
    node(&LocalArgs { data: None, config: None })
}

/// The certificate directory of this machine, if one of these nodes belongs to this machine's cluster.
pub fn keys_for(nodes: &NodeList) -> Option<PathBuf> {
    node_of_package().ok()?.keys_for(nodes)
}
