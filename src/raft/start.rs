//! How a replica is started.
//!
//! A start has three steps:
//!
//! 1. Load the newest Raft snapshot, and create the components that all tasks share ([`Parts`]).
//! 2. Start openraft, which replays the committed entries after the Raft snapshot.
//! 3. Spawn the background tasks, which run until the replica stops.
//!
//! The node does not take part in elections yet when the start returns. One of the tasks, [`join_elections`], first
//! asks the other members to admit this process.

use super::base::blocking::{blocking, io_error};
use super::base::clock::Clock;
use super::base::errors::{FirstFailure, ReplicaFailure, storage_error};
use super::base::published::Published;
use super::base::settings::{Timing, Tuning, config};
use super::base::types::{RoleMetrics, SnapshotMeta, entry_id};
use super::base::views::Views;
use super::leases::{Leases, Trust};
use super::members::admission::AdmissionControl;
use super::members::disks::Disks;
use super::members::downtime::Downtime;
use super::members::retention::Retention;
use super::parts::Parts;
use super::peers::Peers;
use super::repair::install::Installer;
use super::repair::state::{self, Exports};
use super::repair::{compare, dead_bodies, scrub};
use super::replica::proposals::PROPOSED_BYTES_MAX;
use super::replica::{Replica, ReplicaInner, hung_disk, succession};
use super::storage::housekeeping::Housekeeping;
use super::storage::machine::{Machine, Raft};
use super::storage::store::Store;
use super::storage::{entries, snapshot};
use super::transport::network::Network;
use anyhow::Context;
use futures_util::future::BoxFuture;
use keelfs_fs::State;
use keelfs_log::{Log, StorageError};
use keelfs_net::{Identity, NodeAddress, NodeId};
use keelfs_protocol::Comparison;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio_util::sync::CancellationToken;

type Addresses = BTreeMap<NodeId, NodeAddress>;

impl Replica {
    /// Load the newest Raft snapshot, replay the entries after it that are known to be committed, and start Raft.
    /// `members` gives the addresses of the nodes, which are used until this node knows a membership.
    pub async fn start_tuned<A: Into<NodeAddress>>(
        own: Identity,
        log: Log,
        members: BTreeMap<NodeId, A>,
        timing: Timing,
        tuning: Tuning,
    ) -> anyhow::Result<Replica> {
        let members = members.into_iter().map(|(node, address)| (node, address.into())).collect();
        Replica::start_boxed(own, log, members, timing, tuning).await
    }

    /// Wraps [`Replica::assemble`] in a function that is not generic, and returns a boxed future. Otherwise each crate
    /// that starts a replica would compile all of openraft's tasks again.
    #[inline(never)]
    fn start_boxed(
        own: Identity,
        log: Log,
        members: Addresses,
        timing: Timing,
        tuning: Tuning,
    ) -> BoxFuture<'static, anyhow::Result<Replica>> {
        Box::pin(Replica::assemble(own, log, members, timing, tuning))
    }

    /// The three steps of a start.
    async fn assemble(
        own: Identity,
        log: Log,
        members: Addresses,
        timing: Timing,
        tuning: Tuning,
    ) -> anyhow::Result<Replica> {
        let node = own.node.context("a replica needs a node id")?;
        let start = own.start;
        let (parts, loaded) = create_parts(own, node, log, members, timing).await?;
        let raft = start_raft(&parts, loaded, timing).await?;

        let (report_leader, leader) = watch::channel(None);
        let last_comparison = Arc::default();
        spawn_tasks(&raft, &parts, start.run, timing, tuning, Arc::clone(&last_comparison));
        tokio::spawn(watch_raft(raft.server_metrics(), report_leader, parts.clone()));

        // `ReplicaInner` describes each field. Most are counters, caches and locks, which begin empty.
        let inner = ReplicaInner {
            start,
            clock: Clock::default(),
            barrier: Default::default(),
            late_bodies: Default::default(),
            beginning: Mutex::default(),
            installer: Installer::default(),
            append_queue: Default::default(),
            exports: Exports::default(),
            last_verdict: Default::default(),
            repairing: Default::default(),
            proposed_bytes: Arc::new(Semaphore::new(PROPOSED_BYTES_MAX)),
            rewritten_bytes: Default::default(),
            failed_rewrites: Default::default(),
            horizon_lock: Arc::default(),
            kept_bytes: Default::default(),
            leader,
            compared: last_comparison,
            scrub: scrub::start(raft.clone(), parts.clone(), tuning.scrub_bytes_per_second),
            // A member that is silent for two of the longest election timeouts counts as dead.
            silence_max: timing.election_max * 2,
            // For so long, a voter that has heard from a leader votes for no other node.
            voter_lease: timing.election_max,
            raft,
            parts,
        };
        Ok(Replica(Arc::new(inner)))
    }
}

/// Load the newest Raft snapshot, and create the parts around its state. Also returns the Raft snapshot's metadata.
async fn create_parts(
    own: Identity,
    node: NodeId,
    log: Log,
    members: Addresses,
    timing: Timing,
) -> anyhow::Result<(Arc<Parts>, SnapshotMeta)> {
    let failure = FirstFailure::default();
    let log_failure = failure.clone();
    log.on_failure(Box::new(move |error| log_failure.report(ReplicaFailure::Storage(error))));

    // The peers are created before the Raft snapshot is loaded, because a damaged one is fetched from a peer.
    let admission = Arc::<AdmissionControl>::default();
    let metrics = admission.metrics.clone();
    let peers = Arc::new(Peers::new(own, members, admission.clone(), metrics.clone()));

    // A voter that has heard from a leader votes for no other node for the time `voter_lease`, and the leader's leases
    // rely on that. A restarted voter has forgotten when it last heard from a leader, so it waits for all of that time.
    let voter_lease = timing.election_max;
    // A node that follows a leader stores a vote for that leader, even if it took no part in the election. So a node
    // without a stored vote has never followed a leader, and need not wait.
    let has_voted = log.vote().is_some();
    let wait_before_voting = has_voted.then_some(voter_lease);
    let trust = Trust::new(voter_lease, wait_before_voting, metrics.clone());

    let retention = Retention::new(node);
    let (loaded, state) = load(&log, &peers, &retention).await.context("cannot load the newest snapshot")?;
    let published = Arc::new(Published::new(state));
    let leases = Leases::new(trust, published.clone(), log.state().last);
    // The log may still have entries that the Raft snapshot covers. Purge them if one is damaged, or if they contradict
    // the Raft snapshot, as after a crash between installing a peer's Raft snapshot and purging the log.
    if let Some(snapshot) = loaded.last_log_id.map(entry_id) {
        entries::purge_bad(&log, snapshot).await.context("cannot purge the log")?;
    }
    // The state records the starts of all nodes. From now on, the admission checks each connecting node against them.
    let _ = admission.published.set(published.clone());

    let parts = Arc::new(Parts {
        own: node,
        disks: Arc::new(Disks::new(node, log.clone())),
        syncs: Arc::default(),
        catching_up: Default::default(),
        downtime: Downtime::new(log.clone(), published.clone()),
        log,
        appended: watch::Sender::new(0),
        peers,
        admission,
        metrics,
        leases,
        views: Views::new(published.clone()),
        retention,
        published,
        space: Arc::default(),
        failure,
        stop: CancellationToken::new(),
    });
    Ok((parts, loaded))
}

/// Start openraft with our network, log storage and state machine. `loaded` describes the Raft snapshot from which the
/// published state was loaded.
async fn start_raft(parts: &Arc<Parts>, loaded: SnapshotMeta, timing: Timing) -> anyhow::Result<Raft> {
    let config = config(timing)?;
    let network = Network(parts.clone());
    let store = Store::new(parts.clone());
    let machine = Machine::new(parts.clone(), loaded);
    let started = Raft::new(parts.own, config, network, store, machine).await;

    // openraft reduces a storage error to text. So prefer the original error, if one was reported.
    let explain = |error| match parts.failure.get() {
        Some(failure) => failure.into_error(),
        None => anyhow::Error::from(error),
    };
    let raft = started.map_err(explain).context("cannot start raft")?;
    parts.metrics.begin(raft.metrics());
    Ok(raft)
}

/// Spawn the background tasks. `run` identifies this start of the node. One task compares the hash of this node's state
/// with those of the peers, and stores the result in `last_comparison`.
fn spawn_tasks(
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
    spawn(raft, parts, |_, parts| async move { parts.downtime.run(&parts.metrics).await });
    spawn(raft, parts, |_, parts| async move { parts.leases.send_announcements(&parts.peers, parts.own).await });
    spawn(raft, parts, move |_, parts| async move { parts.leases.keep_lease(&parts.peers, parts.own, run).await });
    spawn(raft, parts, |_, parts| async move { parts.leases.run_previews().await });
    spawn(raft, parts, move |raft, parts| succession::run(raft, parts, timing));
    spawn(raft, parts, hung_disk::run);
}

/// Get this process admitted, and then enable elections, which openraft's configuration has left off. Afterwards, keep
/// introducing the process to the members, whose rejection tells it if its node was removed.
async fn join_elections(raft: Raft, parts: Arc<Parts>) {
    let Parts { own, peers, admission, .. } = &*parts;
    let is_admitted = admission.be_admitted(peers, *own).await;
    if is_admitted {
        raft.runtime_config().elect(true);
        admission.keep_introducing(peers, *own).await;
    }
}

/// Run a task until the replica stops.
fn spawn<T: Future<Output: Send> + Send + 'static>(
    raft: &Raft,
    parts: &Arc<Parts>,
    task: impl FnOnce(Raft, Arc<Parts>) -> T,
) {
    tokio::spawn(parts.stop.clone().run_until_cancelled_owned(task(raft.clone(), parts.clone())));
}

/// Load the newest Raft snapshot. If it is damaged, and the log no longer has the entries to rebuild the state,
/// [`snapshot::load`] fails with `Damaged`. The Raft snapshot is then replaced with the state of a peer.
async fn load(log: &Log, peers: &Arc<Peers>, retention: &Retention) -> io::Result<(SnapshotMeta, State)> {
    let load_from_disk = || {
        let log = log.clone();
        blocking(move || snapshot::load(&log))
    };
    let loaded = match load_from_disk().await {
        Err(error) => match storage_error(&error) {
            Some(damage @ StorageError::Damaged { .. }) => {
                state::fetch_snapshot(log, peers, retention, damage).await.map_err(io_error)?;
                load_from_disk().await?
            }
            _ => return Err(error),
        },
        Ok(loaded) => loaded,
    };
    // Without a snapshot, the node begins with an empty state.
    let Some((meta, state)) = loaded else { return Ok(Default::default()) };
    Ok((meta.snapshot_meta().map_err(io_error)?, state))
}

/// Follow openraft's status: send each change of the leader to `leader`, and report a failure if openraft ends by
/// itself.
async fn watch_raft(mut role: RoleMetrics, leader: watch::Sender<Option<NodeId>>, parts: Arc<Parts>) {
    loop {
        let current = {
            let role = role.borrow_and_update();
            // openraft takes `current_leader` from the stored vote alone. That vote may still name this node when it no
            // longer leads, for example after its removal. No leader is known then.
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
            // The channel is closed, so openraft has ended, although the replica was not stopped. openraft has put the
            // reason into its metrics before.
            Some(Err(_)) if !parts.stop.is_cancelled() => {
                let why = parts.metrics.now().running_state.err().map(|fatal| fatal.to_string());
                leader.send_replace(None);
                return parts.failure.report(ReplicaFailure::Raft(why.unwrap_or_else(|| "raft has ended".into())));
            }
            // The replica was stopped.
            _ => return,
        }
    }
}
