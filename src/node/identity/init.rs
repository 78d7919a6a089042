//! Creates the data directory of a new node.
//!
//! A new node needs an unused directory, so that it never overwrites another node. So the files of a replaced node are
//! set aside first, and those of an interrupted `init` are removed. The identity is written last: a directory without
//! one is not initialised, and no node starts from it.

use super::files::{failed, sync_directory, write_synced};
use super::{DataDirectory, IDENTITY, INCARNATION, check_members};
use crate::exit::{Exit, ExitError};
use keelfs_net::{NodeAddress, NodeId};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{DirBuilder, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// The beginning of the name of a directory with the files of a replaced node.
const OLD_PREFIX: &str = "old-";

#[derive(Clone, Debug)]
pub struct InitOptions {
    pub data: PathBuf,
    /// The same on all nodes of the cluster.
    pub cluster: Uuid,
    pub node: NodeId,
    /// The founding members, or the current ones if this node joins; with this node. Each has the address at which the
    /// others reach it.
    pub members: BTreeMap<NodeId, NodeAddress>,
    /// The cluster exists already and has assigned this node its id.
    pub joins: bool,
}

impl DataDirectory {
    /// Create a directory (mode 0700) that a node can start from. Fails if it exists and is not empty.
    pub fn init(options: InitOptions) -> Result<DataDirectory, ExitError> {
        let InitOptions { data: path, cluster, node, members, joins } = options;
        check_members(node, &members)?;
        if !joins {
            check_founders(node, &members)?;
        }
        DataDirectory::check_unused(&path)?;

        // The directories that `make_private` creates survive a power failure only if their parents are synced.
        let parents = parents_to_change(&path)?;
        make_private(&path)?;
        for parent in parents {
            sync_directory(&parent)
                .map_err(|e| ExitError { exit: Exit::StorageFailed, ..failed("sync", &parent, &e) })?;
        }

        // Only the founder with the lowest id writes the first membership. If two nodes did, they could found two
        // clusters with the same id.
        let is_lowest = members.keys().next() == Some(&node);
        let bootstrapped = joins || !is_lowest;
        let instance = Uuid::new_v4();
        let directory = DataDirectory { path, cluster, node, instance, members, bootstrapped, removed: false };
        make_private(&directory.log())?;
        write_synced(&directory.path.join(INCARNATION), b"0\n")?;
        directory.write_identity()?;
        Ok(directory)
    }

    pub fn check_unused(path: &Path) -> Result<(), ExitError> {
        let names = match own_names(path) {
            Ok(names) => names,
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(failed("read", path, &e)),
        };
        if names.is_empty() {
            return Ok(());
        }

        let path_shown = path.display();
        if DataDirectory::exists(path) {
            let DataDirectory { cluster, node, .. } = DataDirectory::open(path)?;
            return Err(ExitError::failed(format!(
                "cannot initialise {path_shown}: it holds node {node} of cluster {cluster}; start that node, or name \
                 another directory"
            )));
        }
        Err(ExitError::failed(format!(
            "cannot initialise {path_shown}: it is not empty; name an empty or a new directory"
        )))
    }

    /// Remove what an interrupted `init` has left. Fails if the directory contains anything else.
    pub fn undo_interrupted_init(path: &Path) -> Result<(), ExitError> {
        let identity = path.join(IDENTITY);
        let incarnation = path.join(INCARNATION);
        let has_started = std::fs::read(&incarnation).is_ok_and(|number| number != b"0\n");
        if !has_started && !identity.exists() {
            // `init` leaves the log empty, so a log with files in it belongs to a node that has run. `remove_dir` fails
            // for such a log. Then nothing is deleted, and `check_unused` refuses the directory.
            let was_log_empty = std::fs::remove_dir(path.join("log")).is_ok();
            if was_log_empty {
                // A file is written under the extension `new`, and then renamed.
                for file in [identity.with_extension("new"), incarnation.with_extension("new"), incarnation] {
                    let _ = std::fs::remove_file(file);
                }
            }
        }
        DataDirectory::check_unused(path)
    }

    /// Move the files of a stopped node into a subdirectory, and return its path. A new node can then be created here.
    /// The directory itself stays, because it may be a mount point.
    pub fn set_aside(path: &Path) -> Result<PathBuf, ExitError> {
        let seconds = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let old = path.join(format!("{OLD_PREFIX}{seconds}"));
        let mut names = own_names(path).map_err(|e| failed("read", path, &e))?;
        // The move may be interrupted. The log is moved first, because no node starts without a log. The identity is
        // moved last, because another attempt needs the cluster id in it.
        names.sort_by_key(|name| match name.to_str() {
            Some("log") => 0,
            Some(IDENTITY) => 2,
            _ => 1,
        });
        DirBuilder::new().mode(0o700).create(&old).map_err(|e| failed("create", &old, &e))?;
        for name in names {
            let from = path.join(&name);
            std::fs::rename(&from, old.join(name)).map_err(|e| failed("move", &from, &e))?;
        }
        sync_directory(&old).map_err(|e| failed("sync", &old, &e))?;
        Ok(old)
    }
}

/// Founding members must be numbered from 1 without gaps, because the state machine assumes that an unused id below the
/// highest one belongs to a removed node.
fn check_founders(node: NodeId, members: &BTreeMap<NodeId, NodeAddress>) -> Result<(), ExitError> {
    match (1..).zip(members.keys()).find(|(number, member)| number != *member) {
        None => Ok(()),
        Some((missing, _)) => Err(ExitError::usage(format!(
            "node {missing} is missing among the members: the nodes that found a cluster are numbered from 1 without gaps; if \
             this cluster exists and node {node} has lost its disk, see `keelfs member replace --help`"
        ))),
    }
}

/// The names in a data directory, without `lost+found`, and without what was [set aside](DataDirectory::set_aside).
fn own_names(path: &Path) -> std::io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let name = entry?.file_name();
        let time = name.to_str().and_then(|name| name.strip_prefix(OLD_PREFIX));
        let is_set_aside = time.is_some_and(|time| time.parse::<u64>().is_ok());
        if name != "lost+found" && !is_set_aside {
            names.push(name);
        }
    }
    Ok(names)
}

fn make_private(path: &Path) -> Result<(), ExitError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|e| failed("create", path, &e))?;
    std::fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(|e| failed("protect", path, &e))
}

/// The directories that get a new entry when `path` and its missing ancestors are created.
pub(super) fn parents_to_change(path: &Path) -> Result<Vec<PathBuf>, ExitError> {
    let path = std::path::absolute(path).map_err(|e| failed("create", path, &e))?;
    let missing = path.ancestors().take_while(|path| !path.exists());
    Ok(missing.filter_map(Path::parent).map(Path::to_path_buf).collect())
}
