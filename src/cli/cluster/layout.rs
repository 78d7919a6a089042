//! The addresses and mounts of a cluster's nodes, from the arguments of `keelfs cluster start`.
//!
//! Node N listens on the base port plus N. The base ports for metrics and for the cs733 protocol work in the same way.

use crate::cli::args::StartArgs;
use crate::cli::args::values::MountAt;
use keelfs_machine::cluster::directory::NodeConfig;
use keelfs_machine::console::warn;
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_machine::mount::points;
use keelfs_net::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

const DEFAULT_NODES: u64 = 5;
const DEFAULT_BASE_PORT: u16 = 7700;
/// The default distance between the base port of the nodes and that for the cs733 protocol.
const CS733_DISTANCE: u16 = 1000;
/// The highest base port that leaves room for seven nodes, the most that `keelfs cluster start` runs.
const BASE_PORT_MAX: u16 = u16::MAX - 7;
const DEFAULT_MOUNT: &str = "./mnt";

pub fn layout(args: &StartArgs) -> ExitResult<Vec<NodeConfig>> {
    let count = args.nodes.unwrap_or(DEFAULT_NODES);
    if count.is_multiple_of(2) {
        warn(&format!("{count} nodes tolerate no more failures than {}: odd numbers are better", count - 1));
    }
    let ids: Vec<NodeId> = (1..=count).collect();
    let mounts = mounts_or_default(&ids, args)?;

    let at = |base: u16, id: NodeId| SocketAddr::from((Ipv4Addr::LOCALHOST, base + id as u16));
    let base = args.base_port.unwrap_or(DEFAULT_BASE_PORT);
    let cs733_base = args.cs733_base_port.unwrap_or_else(|| default_cs733_base(base));
    let node = |id: &NodeId| NodeConfig {
        id: *id,
        address: at(base, *id),
        cs733: Some(at(cs733_base, *id)),
        metrics: args.metrics_base_port.map(|base| at(base, *id)),
        mount: mounts.get(id).cloned(),
    };
    let nodes: Vec<_> = ids.iter().map(node).collect();

    let addresses = || nodes.iter().flat_map(|node| [Some(node.address), node.cs733, node.metrics]).flatten();
    let are_distinct = addresses().collect::<BTreeSet<_>>().len() == addresses().count();
    if are_distinct {
        Ok(nodes)
    } else {
        Err(ExitError::usage(
            "--base-port, --cs733-base-port and --metrics-base-port overlap: choose them at least 8 apart",
        ))
    }
}

fn default_cs733_base(base: u16) -> u16 {
    if base <= BASE_PORT_MAX - CS733_DISTANCE { base + CS733_DISTANCE } else { base - CS733_DISTANCE }
}

pub fn default_cs733_address(node: NodeId, address: SocketAddr) -> SocketAddr {
    let base = address.port().saturating_sub(node as u16);
    SocketAddr::new(address.ip(), default_cs733_base(base).saturating_add(node as u16))
}

pub fn mounts_or_default(ids: &[NodeId], args: &StartArgs) -> ExitResult<BTreeMap<NodeId, PathBuf>> {
    if args.mount.is_empty() && !args.no_mount {
        let default = ids.first().map(|node| MountAt { node: *node, path: DEFAULT_MOUNT.into() });
        checked_mounts(ids, default.as_slice())
    } else {
        checked_mounts(ids, &args.mount)
    }
}

/// The mount points by node, as absolute paths. Creates their parent directories.
pub fn checked_mounts(ids: &[NodeId], wanted: &[MountAt]) -> ExitResult<BTreeMap<NodeId, PathBuf>> {
    let mut mounts = BTreeMap::new();
    for MountAt { node, path } in wanted {
        if !ids.contains(node) {
            return Err(ExitError::usage(format!("--mount {node}={}: there is no node {node}", path.display())));
        }
        // `points::absolute` resolves the links in the parent, which must therefore exist.
        if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            fs::create_dir_all(parent).context(|| format!("cannot create {}", parent.display()))?;
        }
        let path = points::absolute(path)?;
        if mounts.values().any(|taken| *taken == path) {
            return Err(ExitError::usage(format!("--mount names {} twice", path.display())));
        }
        let earlier = mounts.insert(*node, path);
        if earlier.is_some() {
            return Err(ExitError::usage(format!("--mount names node {node} twice: a node has one mount")));
        }
    }
    Ok(mounts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::DirArgs;
    use keelfs_node::exit::Exit;
    use std::time::Duration;

    fn args(nodes: u64, mount: &[&str]) -> StartArgs {
        StartArgs {
            options: Vec::new(),
            at: DirArgs { dir: "./cluster".into() },
            nodes: Some(nodes),
            mount: mount.iter().map(|text| text.parse().unwrap()).collect(),
            no_mount: mount.is_empty(),
            base_port: Some(100),
            cs733_base_port: Some(200),
            metrics_base_port: None,
            tls: false,
            timeout: Duration::from_secs(1),
        }
    }

    #[test]
    fn nodes_have_ports_above_the_bases_and_absolute_mounts() {
        let tmp = tempfile::tempdir().unwrap();
        let path = tmp.path().canonicalize().unwrap().join("a");
        let nodes = layout(&args(3, &[&format!("2={}", path.display())])).unwrap();
        assert_eq!(nodes.iter().map(|n| n.address.port()).collect::<Vec<_>>(), [101, 102, 103]);
        assert_eq!(nodes.iter().map(|n| n.cs733.unwrap().port()).collect::<Vec<_>>(), [201, 202, 203]);
        assert_eq!(nodes.iter().map(|n| n.mount.as_deref()).collect::<Vec<_>>(), [None, Some(path.as_path()), None]);
    }

    #[test]
    fn invalid_layouts_are_refused_and_every_base_port_works() {
        let refused = |args: &StartArgs| layout(args).unwrap_err();
        assert!(refused(&args(3, &["4=/tmp/a"])).message.contains("there is no node 4"));
        assert!(refused(&args(3, &["1=/tmp/a", "2=/tmp/a"])).message.contains("twice"));
        assert!(refused(&args(3, &["1=/tmp/a", "1=/tmp/b"])).message.contains("twice"));
        let far = |base| StartArgs { base_port: Some(base), cs733_base_port: None, ..args(7, &[]) };
        let last = |base| layout(&far(base)).unwrap()[6].cs733.unwrap().port();
        assert_eq!([last(7700), last(BASE_PORT_MAX)], [8707, u16::MAX - 1000]);
        for (cs733, metrics) in [(102, 300), (200, 102), (200, 198)] {
            let (cs733_base_port, metrics_base_port) = (Some(cs733), Some(metrics));
            let overlapping = StartArgs { cs733_base_port, metrics_base_port, ..args(3, &[]) };
            assert_eq!(refused(&overlapping).exit, Exit::Usage);
        }
    }
}
