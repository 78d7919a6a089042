//! The background tasks of a replica, which begin when openraft has started, and run until the replica stops.

use crate::base::errors::ReplicaFailure;
use crate::base::settings::{Timing, Tuning};
use crate::base::types::RoleMetrics;
use crate::members::admission::AdmissionOutcome;
use crate::parts::Parts;
use crate::repair::{compare, dead_bodies};
use crate::replica::{bad_links, hung_disk, succession};
use crate::storage::housekeeping::Housekeeping;
use crate::storage::machine::Raft;
use keelfs_net::NodeId;
use keelfs_protocol::Comparison;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use tokio::sync::watch;

/// Spawn all tasks but [`watch_raft`]. `run` is the random number that identifies this start of the node.
pub(super) fn spawn_tasks(
    raft: &Raft,
    parts: &Arc<Parts>,
    run: u64,
    timing: Timing,
    tuning: Tuning,
    last_comparison: Arc<parking_lot::Mutex<Comparison>>,
) {
    spawn(raft, parts, move |raft, parts| Housekeeping { raft, parts, tuning }.run());
    spawn(raft, parts, move |raft, parts| compare::run(raft, parts, last_comparison));
    spawn(raft, parts, |_, parts| dead_bodies::run(parts));
    spawn(raft, parts, join_elections);
    spawn(
        raft,
        parts,
        |_, parts| async move { parts.connectivity.run(&parts.peers, &parts.admission, parts.own).await },
    );
    spawn(raft, parts, |_, parts| async move { parts.downtime.run(&parts.metrics).await });
    spawn(raft, parts, |_, parts| async move { parts.leases.send_announcements(&parts.peers, parts.own).await });
    spawn(raft, parts, move |_, parts| async move { parts.leases.keep_lease(&parts.peers, parts.own, run).await });
    spawn(raft, parts, |_, parts| async move { parts.leases.run_previews().await });
    spawn(raft, parts, move |raft, parts| succession::run(raft, parts, timing));
    spawn(raft, parts, hung_disk::run);
    spawn(raft, parts, move |_, parts| bad_links::run(parts, timing));
}

/// Enable elections once a majority has admitted this process.
async fn join_elections(raft: Raft, parts: Arc<Parts>) {
    let Parts { own, peers, admission, .. } = &*parts;
    match admission.ask_for_admission(peers, *own).await {
        AdmissionOutcome::Admitted => {
            raft.runtime_config().elect(true);
            admission.keep_introducing(peers, *own).await;
        }
        AdmissionOutcome::Rejected => {}
    }
}

fn spawn<T: Future<Output: Send> + Send + 'static>(
    raft: &Raft,
    parts: &Arc<Parts>,
    task: impl FnOnce(Raft, Arc<Parts>) -> T,
) {
    tokio::spawn(parts.stop.clone().run_until_cancelled_owned(task(raft.clone(), parts.clone())));
}

/// Send each change of the leader to `leader`, and report a failure if openraft ends by itself.
pub(super) async fn watch_raft(mut role: RoleMetrics, leader: watch::Sender<Option<NodeId>>, parts: Arc<Parts>) {
    loop {
        let current = {
            let role = role.borrow_and_update();
            // openraft takes `current_leader` from the stored vote alone. That vote may still name this node when it no
            // longer leads, for example after its removal.
            role.current_leader.filter(|node| *node != role.id || role.state.is_leader())
        };
        let has_changed = leader.send_if_modified(|known| std::mem::replace(known, current) != current);
        if has_changed {
            match current {
                Some(node) => tracing::info!("node {node} leads"),
                None => tracing::info!("no leader is known"),
            }
        }
        match parts.stop.run_until_cancelled(role.changed()).await {
            Some(Ok(())) => {}
            // openraft has ended by itself, and has put the reason into its metrics before.
            Some(Err(_)) if !parts.stop.is_cancelled() => {
                let why = parts.metrics.now().running_state.err().map(|fatal| fatal.to_string());
                leader.send_replace(None);
                return parts.failure.report(ReplicaFailure::Raft(why.unwrap_or_else(|| "raft has ended".into())));
            }
            _ => return,
        }
    }
}
