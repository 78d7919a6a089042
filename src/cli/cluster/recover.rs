//! Recreates the missing `cluster.toml` of a trial cluster.
//!
//! The data directories still have the ids and addresses. The mounts and the ports for cs733 and metrics were only in
//! the lost file, and are taken from the arguments of `keelfs cluster start`.

use super::layout::{default_cs733_address, mounts_or_default};
use crate::cli::args::StartArgs;
use keelfs_machine::cluster::directory::{ClusterConfig, ClusterDir, NodeConfig};
use keelfs_machine::console::warn;
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_net::NodeAddress;
use keelfs_node::DataDirectory;
use std::net::SocketAddr;

pub fn rebuild(args: &StartArgs) -> ExitResult {
    let dir = args.at.dir.canonicalize().context(|| format!("cannot open {}", args.at.dir.display()))?;
    let ids = ClusterDir::nodes_in(&dir);
    let mut mounts = mounts_or_default(&ids, args)?;

    let mut nodes = Vec::new();
    let mut cluster_ids = Vec::new();
    for id in ids {
        let data = dir.join(format!("node-{id}"));
        let directory = DataDirectory::open(&data)?;
        let address_if_same_node = directory.address().filter(|_| directory.node == id).cloned();
        let Some(NodeAddress::At(address)) = address_if_same_node else {
            return Err(ExitError::failed(format!("{} is the data of node {}", data.display(), directory.node)));
        };
        let above_base = |base: u16| SocketAddr::new(address.ip(), base.saturating_add(id as u16));
        let cs733 = args.cs733_base_port.map_or_else(|| default_cs733_address(id, address), above_base);
        let metrics = args.metrics_base_port.map(above_base);
        nodes.push(NodeConfig { id, address, cs733: Some(cs733), metrics, mount: mounts.remove(&id) });
        cluster_ids.push(directory.cluster);
    }
    cluster_ids.dedup();
    let [cluster_id] = cluster_ids[..] else {
        return Err(ExitError::failed(format!("{} holds nodes of several clusters", dir.display())));
    };

    // Only a `ClusterDir` knows the path of the certificates, so `tls` is set below.
    let provisional_tls = false;
    let mut cluster = ClusterDir { dir, config: ClusterConfig::new(cluster_id, nodes, provisional_tls) };
    let certificates = cluster.all_keys();
    cluster.config.tls = certificates.exists();
    cluster.save()?;
    warn(&format!(
        "{} was missing, and was written again from the data of the nodes; the places and options of the \
         mounts are lost: use --mount and -o if they were not those shown now",
        cluster.config_file().display()
    ));
    Ok(())
}
