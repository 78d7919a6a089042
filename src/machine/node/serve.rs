//! Runs a node as a service: with its certificate, its mount, and reports to the service manager.
//!
//! A service manager such as systemd is told that the node is ready only when the tree is usable: a majority answers
//! through this node, and the mount, if there is one, works. So the services that start after the node can use the tree
//! at once.

use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::mount::beside_node::{self, NodeMount};
use crate::mount::last_session;
use crate::mount::points::{self, is_usable};
use crate::process::runtime::block_on_one_thread;
use crate::turn::local;
use keelfs_fs::{Query, SessionId};
use keelfs_net::{DateError, Keys, keys};
use keelfs_node::signals::Signals;
use keelfs_node::{Claim, DataDirectory, NodeOptions, notify};
use keelfs_proxy::Proxy;
use keelfs_raft::Rewriting;
use keelfs_server::report_units_down;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

/// The start of the mount's process can hang, because the mount point may be on a disk that does not respond.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(3);

const USABLE_TIMEOUT: Duration = Duration::from_secs(10);
const USABLE_INTERVAL: Duration = Duration::from_millis(100);

const CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the node until it has ended. `keys` is the certificate directory, from which this sets `options.keys`.
pub fn run_node(
    mut options: NodeOptions,
    keys: Option<&Path>,
    rewriting: Rewriting,
    mount: Option<NodeMount>,
) -> ExitResult {
    report_units_down(|| local::units_down().map_err(|why| why.message));
    let data = options.data.clone();
    let mount_point = mount.as_ref().map(|mount| mount.path.clone());
    let ended = block_on_one_thread(async {
        // `wait_for_keys` may put a task into this set that ends the process upon a signal. Once the node runs, it
        // handles signals itself.
        let mut until_running = JoinSet::new();
        if let Some(directory) = keys {
            options.keys = Some(wait_for_keys(directory, &mut until_running).await?);
        }
        let is_ready = Arc::new(AtomicBool::new(false));
        reload_on_sighup(options.keys.clone(), is_ready.clone())?;

        // Lock the data directory and bind the ports, but do not start the node yet.
        let claim = Claim::new(options).await?.with_rewriting(rewriting);
        // The threads that write the log outlive the node, so the lock must not be released when the node is dropped.
        claim.lock_until_exit();
        // Read the record now, because the new mount will overwrite it.
        let dead_session = mount.as_ref().and_then(find_dead_session);
        if let Some(mount) = mount {
            let started = Arc::new(Notify::new());
            tokio::spawn(mount.keep(started.clone(), claim.stopping()));
            // Mount before the node serves, and also if it fails to start: the mount can use the other nodes.
            let _ = timeout(MOUNT_TIMEOUT, started.notified()).await;
        }

        let mut node = claim.start().await?;
        if let Some(session) = dead_session {
            node.end_dead_session(session);
        }
        if notify::is_wanted() {
            tokio::spawn(announce(node.proxy("readiness"), mount_point.clone(), is_ready));
        }
        drop(until_running);
        node.run().await
    });

    let is_removed = DataDirectory::is_removed(&data);
    if is_removed && ended.is_ok() {
        // A node that was removed while it was down learns of that at its start, and ends before it is ready. systemd
        // would count that as a failure of the service, so readiness is reported now.
        notify::ready();
    }
    // A node that was removed from its cluster will not mount there again.
    if let Some(path) = mount_point.and_then(|path| points::absolute(&path).ok()) {
        if is_removed { beside_node::release(&path) } else { beside_node::log_remaining(&path) }
    }
    ended
}

fn find_dead_session(mount: &NodeMount) -> Option<SessionId> {
    let session = last_session::find_dead(mount.session_file.as_ref()?, mount.cluster)?;
    tracing::info!("the previous mount has ended; it had session {}", session.0);
    Some(session)
}

/// Waits until the certificate is valid by this machine's clock.
///
/// If it seems expired, the clock may merely be far ahead. Then this waits only under systemd, because the unit does
/// not restart a node that has ended with [`Exit::Setup`].
async fn wait_for_keys(directory: &Path, until_running: &mut JoinSet<()>) -> ExitResult<Keys> {
    let is_worth_waiting = |date_error| {
        let is_under_systemd = notify::is_wanted();
        is_under_systemd || date_error != DateError::Expired
    };
    let mut why = match Keys::load(directory) {
        Ok(keys) => return Ok(keys),
        Err(why) if why.date_error().is_some_and(is_worth_waiting) => why,
        Err(why) => return Err(ExitError::new(Exit::Setup, why.to_string())),
    };

    // The first process of a container ignores signals unless it listens for them.
    let mut signals = Signals::listen()?;
    until_running.spawn(async move {
        signals.next().await;
        std::process::exit(Exit::Done as i32)
    });
    // `keelfs reload` sends SIGHUP, which must not end this process. Each attempt reads the files anyway.
    let _hangups = signal(SignalKind::hangup()).context(|| "cannot listen for SIGHUP".into())?;

    let mut reported = None;
    loop {
        if reported.as_ref() != Some(&why) {
            let status = format!("waiting for the clock or a new certificate: {why}");
            tracing::warn!("{status}");
            notify::status(&status);
            reported = Some(why);
        }
        sleep(CLOCK_INTERVAL).await;
        // No error ends the wait, because an operator may have replaced only some of the files so far.
        why = match Keys::load(directory) {
            Ok(keys) => return Ok(keys),
            Err(why) => why,
        };
    }
}

/// The end of a reload is reported to the service manager by the same message as readiness. So reloads are reported
/// only once the node is ready.
fn reload_on_sighup(keys: Option<Keys>, is_ready: Arc<AtomicBool>) -> ExitResult {
    let mut hangups = signal(SignalKind::hangup()).context(|| "cannot listen for SIGHUP".into())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            let is_ready = is_ready.load(Ordering::Relaxed);
            if is_ready {
                notify::reloading();
            }
            let error = keys::reload_or_explain(keys.clone()).await;
            if is_ready {
                match error {
                    Some(why) => notify::ready_despite(&why),
                    None => notify::ready(),
                }
            }
        }
    });
    Ok(())
}

async fn announce(proxy: Proxy, mount: Option<PathBuf>, is_ready: Arc<AtomicBool>) {
    notify::status("waiting for a majority of the nodes");
    while proxy.confirmed_query(Query::Usage, Instant::now() + USABLE_TIMEOUT).await.is_err() {
        sleep(USABLE_INTERVAL).await;
    }
    if let Some(path) = mount {
        notify::status(&format!("waiting for the mount at {}", path.display()));
        let path = Arc::new(path);
        while !is_mount_usable(path.clone()).await {
            sleep(USABLE_INTERVAL).await;
        }
    }
    is_ready.store(true, Ordering::Relaxed);
    notify::ready();
}

async fn is_mount_usable(path: Arc<PathBuf>) -> bool {
    spawn_blocking(move || is_usable(&path)).await.unwrap_or(false)
}
