//! The order of a shutdown: services stop, then the mounts send their last changes and close their sessions, then the
//! node stops. The network is up until the end.
//!
//! This runs from the first moment of the shutdown, because no unit is ordered after `keelfs-shutdown.service`. systemd
//! stops the node, the mounts of fstab and the network only when this has ended.
//!
//! No step is skipped because an earlier one has failed: each saves something that the others do not.

use super::{majority, survivors};
use crate::fuse::table;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::host::{fstab, manager, mounts};
use crate::machine::mount::points::{self, Found};
use crate::machine::process::children::{self, Daemon, Service};
use crate::machine::remote::Remote;
use crate::machine::settings::SETTINGS;
use crate::monitor::notice::Notice;
use crate::net::NodeList;
use crate::node::DataDirectory;
use crate::proxy::Proxy;
use crate::timing::MAJORITY_TIMEOUT;
use futures_util::future::join_all;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// How long all services may take to stop. Each has its own limit too. All steps must fit into the 29 minutes of the
/// unit, because systemd forces the power off after 30.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(17 * 60);
/// How long a container, a mount or the node may take to end: the default of systemd for a service.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a question to systemd is repeated while it fails.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `own_keys`: as for [`mounts::cluster_of`].
pub async fn shut_down(own_keys: fn(&NodeList) -> Option<PathBuf>) -> ExitResult {
    // The unit also stops when the package is removed, or on the order of a user.
    match ask(manager::is_shutting_down).await {
        Ok(true) => {}
        Ok(false) => return Ok(()),
        Err(why) => {
            // This does no harm on a machine that keeps running.
            sync_mounts();
            return Err(why);
        }
    }
    let notices = notices(own_keys);
    let deadline = Instant::now() + MAJORITY_TIMEOUT;
    join_all(notices.iter().map(|notice| notice.session(deadline))).await;
    match timeout(SERVICES_TIMEOUT, wait_for_services()).await {
        Ok(Ok(())) => {}
        Ok(Err(why)) => tracing::warn!("the mounts end, although services may still be stopping: {why}"),
        Err(_) => tracing::warn!("services are still stopping: the mounts end without them"),
    }
    // A look at a process can block, if the process waits for a file system.
    if timeout(PROCESS_TIMEOUT + QUESTION_TIMEOUT, spawn_blocking(|| survivors::end(PROCESS_TIMEOUT))).await.is_err() {
        tracing::warn!("cannot find all programs that still use the mounts: the mounts end without them");
    }
    // umount(8) would not wait until the process has sent its queue.
    end_all(&Daemon::all(&Service::AnyMount), "mount");
    join_all(notices.iter().map(Proxy::close)).await;
    stop_node().await;
    Ok(())
}

async fn ask<T>(question: fn() -> ExitResult<T>) -> ExitResult<T> {
    let deadline = Instant::now() + QUESTION_TIMEOUT;
    loop {
        let answer = question();
        if answer.is_ok() || Instant::now() >= deadline {
            return answer;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn sync_mounts() {
    for mount in table::mounts().iter().filter(|mount| mount.is_ours()) {
        if let Err(why) = points::sync(&mount.path) {
            tracing::warn!("cannot sync {}: {why}", mount.path.display());
        }
    }
}

/// For the clusters of the node and of the mounts in fstab.
fn notices(own_keys: fn(&NodeList) -> Option<PathBuf>) -> Vec<Proxy> {
    let mut lines = fstab::lines();
    lines.retain(|line| !line.is_bind() && points::found(&line.target) == Found::Ours);
    let notice = |cluster: ExitResult<Remote>, node| {
        let warn = |why: &ExitError| tracing::warn!("cannot announce the shutdown to the cluster: {why}");
        Some(cluster.inspect_err(warn).ok()?.proxy(&Notice::Mounts(node).purpose()))
    };
    let clusters = lines.iter().map(|line| mounts::cluster_of(line, own_keys, MAJORITY_TIMEOUT));
    let mut notices: Vec<Proxy> = clusters.filter_map(|cluster| notice(cluster, None)).collect();
    let data = mounts::data_of_node();
    if DataDirectory::exists(&data) {
        let node = DataDirectory::read_identity(&data).ok().map(|identity| identity.node);
        notices.extend(notice(mounts::cluster_of_node(MAJORITY_TIMEOUT), node));
    }
    notices
}

/// This includes engines, the logins of users, and services that do not declare that they use the tree.
async fn wait_for_services() -> ExitResult {
    // One look could fall between the end of a job and the start of the next.
    let mut quiet_looks = 0;
    while quiet_looks < 3 {
        sleep(POLL_INTERVAL).await;
        quiet_looks = if ask(manager::is_stopping_others).await? { 0 } else { quiet_looks + 1 };
    }
    Ok(())
}

/// Each on its own, so that a process that cannot be ended does not affect the others.
fn end_all(processes: &[Daemon], kind: &str) {
    let end = |process: &Daemon| match children::end(std::slice::from_ref(process), PROCESS_TIMEOUT) {
        Ok(killed) if killed.is_empty() => {}
        Ok(_) => tracing::warn!("the {kind} of process {} has not ended in time, and was killed", process.pid),
        Err(why) => tracing::warn!("cannot end a {kind}: {why}"),
    };
    std::thread::scope(|scope| {
        for process in processes {
            scope.spawn(move || end(process));
        }
    });
}

/// The node does not wait for systemd to stop it, because its notice and a VPN must outlive the node.
async fn stop_node() {
    let Some(process) = node_process().await else { return };
    let notice = wait_until_spare().await.unwrap_or_else(|why| {
        tracing::warn!("the node stops, although other machines may need it for a majority: {why}");
        None
    });
    end_all(&[process], "node");
    if let Some(notice) = notice {
        notice.close().await;
    }
}

async fn node_process() -> Option<Daemon> {
    match ask(manager::node_process).await {
        Ok(pid) => Daemon::open(pid?, &Service::AnyNode),
        Err(why) => {
            tracing::warn!("{why}");
            let has_settings = |node: &Daemon| node.option("--config").is_some_and(|file| file == SETTINGS);
            Daemon::all(&Service::AnyNode).into_iter().find(has_settings)
        }
    }
}

async fn wait_until_spare() -> ExitResult<Option<Proxy>> {
    let node = DataDirectory::read_identity(&mounts::data_of_node())?.node;
    let remote = mounts::cluster_of_node(MAJORITY_TIMEOUT)?;
    Ok(majority::wait_until_spare(&remote, node).await)
}
