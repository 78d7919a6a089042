//! The mounts of this machine that `keelfs status --check` tries. No node watches the mount of a client, so only the
//! client itself can find that its mount is missing, dead or hangs.
//!
//! If the user names a cluster, only the mounts of that cluster count. Otherwise all do, as for `keelfs doctor`.

use crate::cli::args::RemoteArgs;
use futures_util::future::join_all;
use keelfs_client::nodes_of_environment;
use keelfs_fuse::table::MountInfo;
use keelfs_machine::cluster::status::overview_with_mounts;
use keelfs_machine::error::ExitResult;
use keelfs_machine::host::export::Export;
use keelfs_machine::host::mount_table::MountTable;
use keelfs_machine::host::mounts::{data_of_node, is_remounting, of_fstab};
use keelfs_machine::mount::points::{self, Found};
use keelfs_machine::mount::probe::{self, Health};
use keelfs_machine::process::children::{Daemon, Service};
use keelfs_machine::remote::Remote;
use keelfs_machine::settings::local::have_common_node;
use keelfs_monitor::health::{NodeReport, Overview, Problem};
use keelfs_net::NodeList;
use keelfs_node::DataDirectory;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tokio::task::spawn_blocking;
use uuid::Uuid;

struct FailedMount {
    path: PathBuf,
    why: &'static str,
}

struct NamedCluster {
    id: Uuid,
    members: NodeList,
}

pub async fn overview_with_local_mounts(args: &RemoteArgs, remote: &Remote) -> ExitResult<Overview> {
    let (answered, failed) = tokio::join!(overview_with_mounts(remote), find_failed(args, remote));
    let (mut overview, has_majority) = answered?;
    // Without a majority, even a sound mount waits.
    if has_majority {
        add_problems(&mut overview, failed);
    }
    Ok(overview)
}

async fn find_failed(args: &RemoteArgs, remote: &Remote) -> Vec<FailedMount> {
    if is_remounting() {
        return Vec::new();
    }
    let is_named = args.node.is_some() || args.dir.is_some() || matches!(nodes_of_environment(), Ok(Some(_)));
    let mut named = None;
    if is_named {
        // A cluster that does not answer is the verdict already.
        let (Ok(id), Ok(members)) = tokio::join!(remote.cluster(), remote.members()) else { return Vec::new() };
        named = Some(NamedCluster { id, members: NodeList(members.into_values().map(Into::into).collect()) });
    }

    // Comparing lists of nodes may look up their names.
    let listed = spawn_blocking(move || (existing(named.as_ref()), missing(named.as_ref()))).await;
    let (existing, missing) = listed.unwrap_or_default();
    let tried = join_all(existing.into_iter().map(|mount| spawn_blocking(move || try_mount(mount)))).await;
    tried.into_iter().flatten().flatten().chain(missing).collect()
}

/// The mounts in the kernel's table, without the further bind mounts of each.
fn existing(named: Option<&NamedCluster>) -> Vec<MountInfo> {
    let MountTable(mut mounts) = MountTable::own();
    let mut devices = BTreeSet::new();
    mounts.retain(|mount| mount.is_ours() && devices.insert(mount.device));
    mounts.retain(|mount| named.is_none_or(|cluster| cluster.is_shown_by(mount)));
    mounts
}

/// The mounts that `/etc/fstab` asks for in vain. A node reports its own missing mount.
fn missing(named: Option<&NamedCluster>) -> Vec<FailedMount> {
    let mut lines = of_fstab();
    lines.retain(|line| line.is_keelfs() && points::found(&line.target) != Found::Ours);
    lines.retain(|line| named.is_none_or(|cluster| cluster.has_node_of(line.export())));
    // The line may name its mount point through a symbolic link.
    lines.retain(|line| !points::absolute(&line.target).is_ok_and(|path| points::found(&path) == Found::Ours));
    lines.into_iter().map(|line| FailedMount { path: line.target, why: "nothing is mounted there" }).collect()
}

fn try_mount(mount: MountInfo) -> Option<FailedMount> {
    let why = match probe::health_by_child(&mount.path, Some(mount.device)) {
        Health::Responds | Health::Unreachable => return None,
        Health::Dead => "its process has ended",
        Health::Silent => "it does not respond",
        Health::Failed => "every call fails",
        Health::Deleted => "its source was deleted, or moved into another mount",
    };
    Some(FailedMount { path: mount.path, why })
}

fn add_problems(overview: &mut Overview, failed: Vec<FailedMount>) {
    // All machines may send their messages to one address.
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let own_node = DataDirectory::read_identity(&data_of_node()).ok().map(|directory| directory.node);
    for FailedMount { path, why } in failed {
        let is_here = |report: &NodeReport| Some(report.id) == own_node || report.address.ip().is_loopback();
        // A node of a trial cluster does not know the path of its mount.
        let has_path = |report: &NodeReport| report.mount.as_ref().is_none_or(|own| *own == path);
        let mut reports = overview.nodes.iter().map(|node| &node.report);
        if reports.any(|report| report.mount_failure.is_some() && is_here(report) && has_path(report)) {
            continue;
        }
        let what = format!("on {}, the mount at {} is down: {why}", host.trim(), path.display());
        overview.add_problem(Problem::warning("mount-down", what, "run `keelfs doctor` there"));
    }
}

impl NamedCluster {
    /// A mount that hangs cannot be asked for its cluster. But the kernel's table has its nodes, or, if a node or
    /// `keelfs cluster` has started it, its command line has the cluster's id.
    fn is_shown_by(&self, mount: &MountInfo) -> bool {
        if mount.source.contains(":/") {
            return self.has_node_of(mount.source.parse());
        }
        Daemon::find(&Service::Mount { path: mount.path.clone(), cluster: self.id }).is_some()
    }

    fn has_node_of(&self, export: Result<Export, String>) -> bool {
        export.is_ok_and(|export| have_common_node(&self.members, &export.nodes) == Some(true))
    }
}
