//! Creates a cluster on this machine: its directory, its settings, and the data directories of its nodes.

use super::mount_points::prepare_mount;
use crate::cluster::directory::{ClusterConfig, ClusterDir, NodeConfig};
use crate::cluster::ports;
use crate::error::{Context, ExitError, ExitResult};
use crate::remote::Remote;
use keelfs_client::{Client, own_credentials};
use keelfs_fs::{AttributeChanges, Command as Change, Credentials, Ino};
use keelfs_net::{NodeAddress, NodeId};
use keelfs_node::{DataDirectory, InitOptions};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use uuid::Uuid;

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

/// `dir` must exist.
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
        // No data is lost, because no node has used these directories yet.
        for node in &cluster.config.nodes {
            let _ = fs::remove_dir_all(cluster.data(node.id));
        }
        let _ = fs::remove_dir_all(cluster.all_keys());
        return Err(error);
    }
    Ok(cluster)
}

/// cluster.toml is written last.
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

/// Give the root directory of a new tree, which belongs to root, to the current user. Otherwise a user who is not root
/// could not write to the mount of their own cluster.
pub async fn take_root_directory(remote: &Remote) -> ExitResult {
    remote.with_tree(chown_root).await
}

async fn chown_root(client: &Client) -> ExitResult {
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
