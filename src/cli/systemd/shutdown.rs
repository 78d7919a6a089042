//! The order of a shutdown: services stop, then the mounts send their last changes and close their sessions, then the
//! node stops. The network is up until the end.
//!
//! This runs from the first moment of the shutdown, because no unit is ordered after `keelfs-shutdown.service`. systemd
//! stops the node, the mounts of fstab and the network only when this has ended.

use super::majority::{self, MOUNTS_NOTICE};
use crate::cli::args::TLS_OPTION;
use crate::cli::error::{CliResult, ExitError};
use crate::cli::host::fstab::{self, Line};
use crate::cli::host::manager;
use crate::cli::mount::points::{self, Found};
use crate::cli::process::children::{self, Daemon, Service};
use crate::cli::remote::Remote;
use crate::cli::remote::local::Local;
use crate::client;
use crate::node::DataDirectory;
use crate::volume::Volume;
use futures_util::future::join_all;
use rustix::process::Signal;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// How long all services may take to stop. Each has its own limit too. After 30 minutes, systemd forces the power off.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// How long a mount or the node may take to end: the default of systemd for a service.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the cluster may take to accept a notice. This is longer than an election.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn shut_down() -> CliResult {
    // The unit also stops when the package is removed, or on the order of a user.
    if !manager::is_shutting_down()? {
        return Ok(());
    }
    let notices: Vec<Volume> = clusters().iter().map(|cluster| cluster.volume(MOUNTS_NOTICE)).collect();
    let deadline = Instant::now() + NOTICE_TIMEOUT;
    join_all(notices.iter().map(|notice| notice.session(deadline))).await;
    let ended = end_mounts().await;
    join_all(notices.iter().map(Volume::close)).await;
    stop_node().await?;
    ended
}

/// The clusters of the node and of the mounts in fstab.
fn clusters() -> Vec<Remote> {
    let mut mounts = fstab::lines();
    mounts.retain(|line| !line.is_bind() && points::found(&line.target) == Found::Ours);
    let mut clusters: Vec<_> = mounts.iter().map(cluster_of).collect();
    if let Ok(local) = Local::of_package()
        && DataDirectory::exists(&local.data)
    {
        clusters.push(Remote::of_machine(&local, None, NOTICE_TIMEOUT));
    }
    let warn = |why: &ExitError| tracing::warn!("cannot announce the shutdown to the cluster: {why}");
    clusters.into_iter().filter_map(|cluster| cluster.inspect_err(warn).ok()).collect()
}

fn cluster_of(line: &Line) -> CliResult<Remote> {
    let export = line.export().map_err(ExitError::failed)?;
    let keys = line.options.rsplit(',').find_map(|option| option.strip_prefix(TLS_OPTION));
    let keys = keys.map(PathBuf::from).or_else(|| Local::keys_for(&export.nodes));
    let keys = client::load_keys(keys.as_deref())?;
    Remote::to(client::look_up(&export.nodes)?, Uuid::nil(), keys, NOTICE_TIMEOUT)
}

async fn end_mounts() -> CliResult {
    match timeout(SERVICES_TIMEOUT, wait_for_services()).await {
        Ok(stopped) => stopped?,
        Err(_) => tracing::warn!("services are still stopping: the mounts end without them"),
    }
    // umount(8) would not wait until the process has sent its queue.
    for pid in children::end(&Daemon::all(&Service::AnyMount), PROCESS_TIMEOUT)? {
        tracing::warn!("the mount of process {pid} has not ended in time, and was killed");
    }
    Ok(())
}

/// This includes containers, the sessions of users, and services that do not declare that they use the tree.
async fn wait_for_services() -> CliResult {
    // One look could fall between the end of a job and the start of the next.
    let mut quiet_looks = 0;
    while quiet_looks < 3 {
        sleep(POLL_INTERVAL).await;
        quiet_looks = if manager::is_stopping_others()? { 0 } else { quiet_looks + 1 };
    }
    Ok(())
}

async fn stop_node() -> CliResult {
    let Some(process) = manager::node_process()?.and_then(|pid| Daemon::open(pid, &Service::AnyNode)) else {
        return Ok(());
    };
    let local = Local::of_package()?;
    let node = DataDirectory::open(&local.data)?.node;
    let remote = Remote::of_machine(&local, None, NOTICE_TIMEOUT)?;
    let Some(notice) = majority::wait_until_spare(&remote, node).await else { return Ok(()) };
    // The notice must outlive the node, so the node cannot wait for systemd to stop it.
    process.signal(Signal::TERM)?;
    process.wait_ended(Instant::now() + PROCESS_TIMEOUT);
    notice.close().await;
    Ok(())
}
