//! The first step of a start: load the newest Raft snapshot, and create the components that all tasks share
//! ([`Parts`]).

use crate::base::blocking::{blocking, io_error};
use crate::base::errors::{FirstFailure, ReplicaFailure, storage_error};
use crate::base::giving_way::GivingWay;
use crate::base::published::Published;
use crate::base::settings::Timing;
use crate::base::types::{SnapshotMeta, entry_id};
use crate::base::views::Views;
use crate::leases::{Leases, Trust};
use crate::members::admission::AdmissionControl;
use crate::members::disks::Disks;
use crate::members::downtime::Downtime;
use crate::members::retention::Retention;
use crate::parts::Parts;
use crate::peers::Peers;
use crate::repair::state;
use crate::storage::{entries, snapshot};
use anyhow::Context;
use keelfs_fs::State;
use keelfs_log::{Log, StorageError};
use keelfs_net::{Identity, NodeAddress, NodeId};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(super) type Addresses = BTreeMap<NodeId, NodeAddress>;

pub(super) async fn create_parts(
    own: Identity,
    node: NodeId,
    log: Log,
    members: Addresses,
    timing: Timing,
) -> anyhow::Result<(Arc<Parts>, SnapshotMeta)> {
    let failure = FirstFailure::default();
    let log_failure = failure.clone();
    log.on_failure(Box::new(move |error| log_failure.report(ReplicaFailure::Storage(error))));

    // `peers` must exist before the Raft snapshot is loaded, because a damaged snapshot is fetched from a peer.
    let admission = Arc::<AdmissionControl>::default();
    let metrics = admission.metrics.clone();
    let peers = Arc::new(Peers::new(own, members, admission.clone(), metrics.clone()));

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
    if let Some(snapshot) = loaded.last_log_id.map(entry_id) {
        entries::purge_unusable(&log, snapshot).await.context("cannot purge the log")?;
    }
    // From now on, the admission checks each connecting node against the state.
    let _ = admission.published.set(published.clone());

    let parts = Arc::new(Parts {
        own: node,
        disks: Arc::new(Disks::new(node, log.clone())),
        syncs: Arc::default(),
        giving_way: GivingWay::new(timing),
        catching_up: Default::default(),
        recent_commits: Default::default(),
        connectivity: Default::default(),
        distances: Default::default(),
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

/// Load the newest Raft snapshot, or the state of a peer if that snapshot is damaged.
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
    let Some((meta, state)) = loaded else { return Ok(Default::default()) };
    Ok((meta.snapshot_meta().map_err(io_error)?, state))
}
