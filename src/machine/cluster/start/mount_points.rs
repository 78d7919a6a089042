//! Checks, creates and changes the mount points of a cluster that `keelfs cluster` runs on this machine.

use crate::cluster::directory::ClusterDir;
use crate::cluster::status::is_foreign_mount;
use crate::console::{shell_word, warn};
use crate::error::{Context, ExitError, ExitResult};
use crate::mount::guard::hidden_by_mount;
use crate::mount::points::{self, Found};
use keelfs_net::NodeId;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Changes the mount points in cluster.toml to `wanted`. This only saves the setting: [`bring_up`] mounts.
///
/// [`bring_up`]: super::bring_up
pub fn remount(cluster: &mut ClusterDir, wanted: &BTreeMap<NodeId, PathBuf>) -> ExitResult {
    for node in &cluster.config.nodes {
        let Some(path) = &node.mount else { continue };
        if wanted.get(&node.id) == Some(path) {
            continue;
        }
        // Only a mount of this cluster must be stopped first.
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
        // After a failed mount, the old mount point is still closed.
        if let Some(path) = &node.mount {
            points::reopen(path);
        }
        node.mount = wanted.get(&node.id).cloned();
    }
    cluster.save()
}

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

pub(super) fn prepare_mount(path: &Path) -> ExitResult {
    if points::found(path) == Found::Nothing {
        fs::create_dir_all(path).context(|| format!("cannot create the mount point {}", path.display()))?;
    }
    points::prepare(path)?;
    if let Some(hidden) = hidden_by_mount(path) {
        warn(&hidden);
    }
    Ok(())
}
