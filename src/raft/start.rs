//! How a replica is started: its parts, and how they are connected.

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
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio_util::sync::CancellationToken;

type Addresses = BTreeMap<NodeId, NodeAddress>;

impl Replica {
    /// Load the newest snapshot, replay the entries after it that are known to be committed, and start Raft. `members`
    /// contains the addresses of the nodes until there is a membership.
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

    /// Without this, each crate that starts a replica would compile all of openraft's tasks.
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

    async fn assemble(
        own: Identity,
        log: Log,
        members: Addresses,
        timing: Timing,
        tuning: Tuning,
    ) -> anyhow::Result<Replica> {
        let node = own.node.context("a replica needs a node id")?;
        let (start, failure) = (own.start, FirstFailure::default());
        let reported = failure.clone();
        log.on_failure(Box::new(move |error| reported.report(ReplicaFailure::Storage(error))));
        let admission = Arc::<AdmissionControl>::default();
        let metrics = admission.metrics.clone();
        let peers = Arc::new(Peers::new(own, members, admission.clone(), metrics.clone()));

        // A restarted voter does not know when it last heard a leader.
        let silence = log.vote().map(|_| timing.election_max);
        let trust = Trust::new(timing.election_max, silence, metrics.clone());
        let retention = Retention::new(node);
        let (loaded, state) = load(&log, &peers, &retention).await.context("cannot load the newest snapshot")?;
        let published = Arc::new(Published::new(state));
        let leases = Leases::new(trust, published.clone(), log.state().last);
        if let Some(snapshot) = loaded.last_log_id.map(entry_id) {
            entries::purge_bad(&log, snapshot).await.context("cannot purge the log")?;
        }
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

        let (network, store) = (Network(parts.clone()), Store::new(parts.clone()));
        let raft = Raft::new(node, config(timing)?, network, store, Machine::new(parts.clone(), loaded)).await;
        // If a storage error was reported, it says more than the error that openraft made of it.
        let reported = parts.failure.get();
        let raft = raft
            .map_err(|e| reported.map_or_else(|| e.into(), ReplicaFailure::into_error))
            .context("cannot start raft")?;
        parts.metrics.begin(raft.metrics());

        let (report_leader, leader) = watch::channel(None);
        let compared = Arc::default();
        let last = Arc::clone(&compared);
        spawn(&raft, &parts, move |raft, parts| Housekeeping { raft, parts, tuning }.run());
        spawn(&raft, &parts, move |raft, parts| compare::run(raft, parts, last));
        spawn(&raft, &parts, |_, parts| dead_bodies::run(parts));
        spawn(&raft, &parts, |raft, parts| async move {
            let Parts { own, peers, admission, .. } = &*parts;
            // Once this process is admitted, it takes part in elections.
            if admission.be_admitted(peers, *own).await {
                raft.runtime_config().elect(true);
                admission.stay_known(peers, *own).await;
            }
        });
        spawn(&raft, &parts, |_, parts| async move { parts.downtime.run(&parts.metrics).await });
        spawn(&raft, &parts, |_, parts| async move { parts.leases.send_announcements(&parts.peers, parts.own).await });
        spawn(&raft, &parts, move |_, parts| async move { parts.leases.hold(&parts.peers, node, start.run).await });
        spawn(&raft, &parts, |_, parts| async move { parts.leases.look_ahead().await });
        spawn(&raft, &parts, move |raft, parts| succession::run(raft, parts, timing));
        spawn(&raft, &parts, hung_disk::run);
        tokio::spawn(watch_raft(raft.server_metrics(), report_leader, parts.clone()));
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
            compared,
            scrub: scrub::start(raft.clone(), parts.clone(), tuning.scrub_bytes_per_second),
            silence_max: timing.election_max * 2,
            voter_lease: timing.election_max,
            raft,
            parts,
        };
        Ok(Replica(Arc::new(inner)))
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

/// Load the newest snapshot. If it is damaged and the log alone is not enough, replace it with the state of a peer.
async fn load(log: &Log, peers: &Arc<Peers>, retention: &Retention) -> io::Result<(SnapshotMeta, State)> {
    let load = || {
        let log = log.clone();
        blocking(move || snapshot::load(&log))
    };
    let loaded = match load().await {
        Err(error) => match storage_error(&error) {
            Some(damage @ StorageError::Damaged { .. }) => {
                state::fetch_snapshot(log, peers, retention, damage).await.map_err(io_error)?;
                load().await?
            }
            _ => return Err(error),
        },
        Ok(loaded) => loaded,
    };
    let Some((meta, state)) = loaded else { return Ok(Default::default()) };
    Ok((meta.snapshot_meta().map_err(io_error)?, state))
}

/// Report changes of the leader, and the end of Raft.
async fn watch_raft(mut role: RoleMetrics, leader: watch::Sender<Option<NodeId>>, parts: Arc<Parts>) {
    loop {
        let now = {
            let role = role.borrow_and_update();
            role.current_leader.filter(|leader| *leader != role.id || role.state.is_leader())
        };
        if leader.send_if_modified(|before| std::mem::replace(before, now) != now) {
            match now {
                Some(node) => tracing::info!("node {node} leads"),
                None => tracing::info!("no leader is known"),
            }
        }
        // openraft drops the sender when it ends, after it has reported why.
        match parts.stop.run_until_cancelled(role.changed()).await {
            Some(Ok(())) => {}
            Some(Err(_)) if !parts.stop.is_cancelled() => {
                let why = parts.metrics.now().running_state.err().map(|fatal| fatal.to_string());
                leader.send_replace(None);
                return parts.failure.report(ReplicaFailure::Raft(why.unwrap_or_else(|| "raft has ended".into())));
            }
            _ => return,
        }
    }
}
