//! When several machines shut down together, a majority of the nodes stays until the mounts of all of them have ended.
//!
//! For example, a power failure makes three machines shut down at once. If the two fast ones stopped their nodes, the
//! services of the slow one could not save their data. So each machine announces its shutdown by two intents:
//!
//! * [`Intent::Mounts`] is open while the services and mounts of a machine still need the cluster. A node that the
//!   majority needs waits until all these intents are closed.
//! * [`Intent::Node`] says that a node is about to stop, so that other nodes must not count on it for the majority.
//!
//! A node opens its own intent before it reads those of the others. So of two nodes that stop together, at least one
//! knows of the other, and they cannot both rely on each other for the majority.

use crate::remote::{Remote, all_sessions};
use keelfs_base::timing::MAJORITY_TIMEOUT_LONG;
use keelfs_client::Client;
use keelfs_monitor::health::Readiness;
use keelfs_monitor::intent::Intent;
use keelfs_proxy::{Failure, Proxy};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long a needed node stays at least, because the order to shut down reaches some machines later.
const STAY_TIME_MIN: Duration = Duration::from_secs(5);
/// How long a needed node waits for the mounts of other machines.
const STAY_TIME_MAX: Duration = Duration::from_secs(5 * 60);
/// How long another node may take to close its intent.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until no other shutdown needs this node. `intent` is the node's open [`Intent::Node`].
///
/// * If a majority remains without this node, this returns the intent at once. The caller must close it after the node
///   has ended, so that no other node counts on this one meanwhile.
/// * Otherwise, or if the check has failed, this waits for the mounts, and closes the intent itself, because closing a
///   session needs a majority.
pub async fn wait_until_spare(remote: &Remote, intent: Proxy) -> Option<Proxy> {
    let tree = Client::new(intent.clone(), MAJORITY_TIMEOUT_LONG);
    if matches!(does_majority_stay(remote, &tree).await, Ok(true)) {
        return Some(intent);
    }

    sleep(STAY_TIME_MIN).await;
    let mounts_end = wait_for_end_of(&tree, |other| matches!(other, Intent::Mounts(_)));
    let waited = timeout(STAY_TIME_MAX, mounts_end).await;
    if waited.is_err() {
        tracing::warn!("the node stops, although other machines are still shutting down and need it for a majority");
    }
    intent.close().await;

    // Stay until the other nodes have closed their intents too. An intent that could not be closed would falsely
    // announce a shutdown when the cluster starts again. Another node may have just begun its own `STAY_TIME_MIN`, so
    // the time limit includes that wait.
    let nodes_end = wait_for_end_of(&tree, |other| matches!(other, Intent::Node(_)));
    let _ = timeout(STAY_TIME_MIN + NODE_TIMEOUT, nodes_end).await;
    None
}

async fn does_majority_stay(remote: &Remote, tree: &Client) -> Result<bool, Failure> {
    // Read the intents before asking the nodes. In the other order, a node could answer that it is ready, end, and have
    // its intent closed before the intents are read.
    let intents = all_intents(tree).await?;
    let roster = remote.client().roster(Instant::now() + MAJORITY_TIMEOUT_LONG).await?;
    let mut reports = remote.reports(&roster).await;
    // A report says `shutting_down` as soon as the node's machine has begun to shut down. Here only an `Intent::Node`
    // counts. A node without one has yet to make this same check, and will stay if it is needed.
    for report in &mut reports {
        report.shutting_down = intents.contains(&Intent::Node(report.id));
    }
    Ok(Readiness::of(&reports, &roster).has_majority())
}

async fn all_intents(tree: &Client) -> Result<Vec<Intent>, Failure> {
    let sessions = all_sessions(tree).await?;
    Ok(sessions.iter().filter_map(|session| Intent::parse(&session.label)).collect())
}

/// Also ends when the majority is lost.
async fn wait_for_end_of(tree: &Client, is_awaited: fn(Intent) -> bool) {
    while all_intents(tree).await.is_ok_and(|intents| intents.into_iter().any(is_awaited)) {
        sleep(POLL_INTERVAL).await;
    }
}
