//! `keelfs doctor`: what to change on this machine and its connections, the most important first.
//!
//! Each check compares what it finds with a threshold, and returns a [`Finding`]. The thresholds and their reasons are
//! constants beside the checks.
//!
//! The subcommand changes nothing, and ends within ten seconds, even if a disk, a mount or a node hangs.

mod finding;
mod machine;
mod mounts;
mod nodes;
mod service;
mod volumes;

pub use finding::Finding;

use crate::error::{Exit, ExitError, ExitResult};
use crate::remote::Remote;
use crate::settings::local::{Local, NODES};
use finding::Check;
use futures_util::future::join_all;
use keelfs_monitor::health::Overview;
use keelfs_net::NodeList;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// For each of two steps: finding the addresses of the nodes, and checking the connections to them.
const CHECK_TIME: Duration = Duration::from_secs(4);
/// This limit is the longest, because a silent node delays several requests in a row.
const OVERVIEW_TIME: Duration = Duration::from_secs(9);
/// The part of [`OVERVIEW_TIME`] that looking up the names of the members may take.
const LOOKUP_TIME: Duration = Duration::from_secs(2);
/// The checks of this machine run during both steps of [`CHECK_TIME`].
const LOCAL_CHECK_TIME: Duration = CHECK_TIME.saturating_mul(2);

/// What the user has named.
pub struct Named {
    pub data: bool,
    pub keys: Option<PathBuf>,
    pub cluster: bool,
}

/// Finds the cluster that the user means. It may block.
pub type FindCluster = Box<dyn FnOnce(&Local) -> ExitResult<Remote> + Send>;

pub async fn examine(local: Local, named: Named, find: FindCluster) -> ExitResult<Vec<Finding>> {
    let local = Arc::new(local);
    // Without `--data`, a missing directory only means that this machine has no node.
    let should_check_data = named.data || local.data.exists();
    let data = should_check_data.then(|| local.data.clone());
    let keys_of_flag_or_settings = local.keys(named.keys.as_deref());
    let keys = keelfs_client::keys_directory(keys_of_flag_or_settings.as_deref())?;
    let is_superseded = local.open_node().is_ok_and(|node| node.is_superseded());

    let (machine, overlaps, connections) = tokio::join!(
        check_machine(local.clone(), data, keys),
        mounts::check_overlaps(&local),
        check_connections(&named, find, local.clone())
    );
    let mut findings = [machine, overlaps, connections].concat();
    drop_misleading(&mut findings, is_superseded);

    findings.sort_by_key(|finding| (!finding.needs_change(), finding.skipped, finding.check));
    Ok(findings)
}

/// `is_superseded`: `keelfs recover` has created a new cluster from the data of another node.
fn drop_misleading(findings: &mut Vec<Finding>, is_superseded: bool) {
    // A superseded node can neither connect nor mount. Only the advice from the check of its service helps.
    if is_superseded && has_failed(findings, Check::Service) {
        findings.retain(|finding| !matches!(finding.check, Check::Nodes | Check::Mounts | Check::Cluster));
    }
    // A good finding would seem to contradict a bad one of the same check. For example, the nodes refuse this machine's
    // certificate as revoked, while the check of its files finds it valid.
    for check in [Check::Keys, Check::Mounts, Check::Nodes, Check::DiskSpace] {
        if has_failed(findings, check) {
            findings.retain(|finding| finding.check != check || finding.needs_change());
        }
    }
}

fn has_failed(findings: &[Finding], check: Check) -> bool {
    findings.iter().any(|finding| finding.check == check && finding.needs_change())
}

type LocalCheck = (Check, Box<dyn FnOnce() -> Vec<Finding> + Send>);

/// Each check gets a thread, because a disk or a mount may not respond.
async fn check_machine(local: Arc<Local>, data: Option<PathBuf>, keys: Option<PathBuf>) -> Vec<Finding> {
    let with_data = |check: Check, run: fn(&Path) -> Finding| -> LocalCheck {
        let data = data.clone();
        let why_skipped = "no data directory of a node: name it with --data";
        (check, Box::new(move || vec![data.map_or_else(|| check.skipped(why_skipped), |data| run(&data))]))
    };
    let is_node = data.is_some();
    let for_mounts = local.clone();
    let for_containers = local.clone();

    // These checks do little but wait for a disk or a mount. So if one of them times out, that is a bad finding.
    let of_storage: [LocalCheck; 5] = [
        with_data(Check::DiskSpace, machine::disk_space),
        with_data(Check::DiskSync, machine::disk_sync),
        (Check::Backup, Box::new(move || machine::backup(is_node).into_iter().collect())),
        (Check::Keys, Box::new(move || vec![machine::keys(keys.as_deref())])),
        (Check::Mounts, Box::new(move || mounts::check(&for_mounts))),
    ];
    let others: [LocalCheck; 6] = [
        (Check::Service, Box::new(move || service::check(&local).into_iter().collect())),
        with_data(Check::OpenFiles, machine::open_files),
        (Check::Mounts, Box::new(move || mounts::check_containers(&for_containers))),
        (Check::Mounts, Box::new(volumes::check)),
        (Check::Fuse, Box::new(machine::fuse)),
        (Check::Memory, Box::new(|| vec![machine::memory()])),
    ];

    let advice = "a disk or a mount may be overloaded, or hang: try again, and look for errors with `dmesg`";
    let of_storage = of_storage.map(|check| run_in_time(check, Some(advice)));
    let others = others.map(|check| run_in_time(check, None));
    join_all(of_storage.into_iter().chain(others)).await.concat()
}

async fn run_in_time((check, run): LocalCheck, advice_after_timeout: Option<&str>) -> Vec<Finding> {
    let late = format!("no result within {LOCAL_CHECK_TIME:?}");
    match (timeout(LOCAL_CHECK_TIME, tokio::task::spawn_blocking(run)).await, advice_after_timeout) {
        (Ok(Ok(findings)), _) => findings,
        (Ok(Err(why)), _) => vec![check.skipped(format!("the check failed: {why}"))],
        (Err(_), Some(advice)) => vec![check.bad(late, advice)],
        (Err(_), None) => vec![check.skipped(late)],
    }
}

async fn check_connections(named: &Named, find: FindCluster, local: Arc<Local>) -> Vec<Finding> {
    let is_own_cluster = !named.cluster && matches!(keelfs_client::nodes_of_environment(), Ok(None));
    if is_own_cluster && named.keys.is_none() && local.needs_root() {
        return vec![Check::Nodes.skipped("only root can read the private key of this machine")];
    }
    let deadline = Instant::now() + OVERVIEW_TIME;
    let remote = match find_cluster(find, local).await {
        Ok(remote) => remote,
        // A usage error means that the arguments select no usable cluster, which is no fault of a connection.
        Err(why) if why.exit == Exit::Usage => return vec![Check::Nodes.skipped(why.message)],
        Err(why) => return vec![Check::Nodes.bad(why.message, "solve this first: no connection could be checked")],
    };

    let (probes, overview, snapshot_access) = tokio::join!(
        nodes::probe_all(&remote, CHECK_TIME),
        timeout_at(deadline, overview(&remote)),
        timeout(CHECK_TIME, check_snapshot_access(&remote))
    );
    let overview = overview.unwrap_or(None);

    // A client's stored list of nodes says nothing about another cluster that the user has named.
    let client_list = if is_own_cluster { nodes_of_this_client() } else { None };
    let mut findings = nodes::check_responses(&probes, overview.as_ref(), client_list);
    match &overview {
        Some(overview) => findings.extend(nodes::problems(overview, &probes).into_iter().chain(schedules(overview))),
        // A finding about the connections already explains why there is no overview.
        None if findings.iter().any(Finding::needs_change) => {}
        None => findings.push(Check::Cluster.bad("not all members have answered in time", "see `keelfs status`")),
    }
    findings.extend(nodes::clocks(&probes));
    findings.extend(nodes::round_trips(&probes, overview.as_ref()));
    findings.extend(nodes::versions(&probes));
    if let Ok(Some(finding)) = snapshot_access {
        findings.push(finding);
    }
    findings
}

fn nodes_of_this_client() -> Option<NodeList> {
    std::fs::read_to_string(NODES).ok()?.parse().ok()
}

/// The lookup of names may hang.
async fn find_cluster(find: FindCluster, local: Arc<Local>) -> ExitResult<Remote> {
    let search = tokio::task::spawn_blocking(move || find(&local));
    match timeout(CHECK_TIME, search).await {
        Ok(Ok(remote)) => remote,
        _ => Err(ExitError::failed(format!("the names of the nodes were not resolved within {CHECK_TIME:?}"))),
    }
}

async fn overview(remote: &Remote) -> Option<Overview> {
    let roster = remote.roster().await.ok()?;
    Some(remote.overview(roster, LOOKUP_TIME).await)
}

/// A cluster may do without snapshots, so the finding is always good. A failing schedule is already a problem of the
/// overview.
fn schedules(overview: &Overview) -> Option<Finding> {
    let report = overview.tree_snapshots.as_ref().filter(|report| report.failing_schedules.is_empty())?;
    Some(Check::Snapshots.good(match &report.schedules[..] {
        [] => "no schedule, so no undo; add one with `keelfs snapshot schedule hourly --every 1h --keep 24`".into(),
        all => format!("scheduled: {}", all.join(", ")),
    }))
}

/// Reports a real directory `.snapshots` that hides the snapshots. `None` also if the cluster cannot be asked.
async fn check_snapshot_access(remote: &Remote) -> Option<Finding> {
    let tree = remote.tree().await.ok()?;
    if tree.snapshots().await.ok()?.is_empty() {
        return None;
    }
    let (what, advice) = tree.hidden_snapshots().await?;
    Some(Check::Snapshots.bad(what, advice))
}
