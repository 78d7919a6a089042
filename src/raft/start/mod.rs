//! How a replica is started. The node takes part in elections only later, after its
//! [admission](crate::members::admission).

mod components;
mod tasks;

use crate::base::clock::Clock;
use crate::base::settings::{Timing, Tuning, config};
use crate::base::types::SnapshotMeta;
use crate::parts::Parts;
use crate::repair::install::Installer;
use crate::repair::scrub;
use crate::repair::scrub_progress::load_damage;
use crate::repair::state::Exports;
use crate::replica::proposals::PROPOSED_BYTES_MAX;
use crate::replica::{Replica, ReplicaInner};
use crate::storage::machine::{Machine, Raft};
use crate::storage::store::Store;
use crate::transport::network::Network;
use anyhow::Context;
use components::{Addresses, create_parts};
use futures_util::future::BoxFuture;
use keelfs_log::Log;
use keelfs_net::{Identity, NodeAddress, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use tasks::{spawn_tasks, watch_raft};
use tokio::sync::{Mutex, Semaphore, watch};

impl Replica {
    /// Load the newest Raft snapshot, replay the entries after it that are known to be committed, and start Raft.
    ///
    /// The addresses in `members` are used until this node knows a membership.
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

    /// This function is not generic, and returns a boxed future. Otherwise each crate that starts a replica would
    /// compile all of openraft's tasks again.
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
        let start = own.start;
        let (parts, loaded) = create_parts(own, node, log, members, timing).await?;
        let saved_damage = load_damage(&parts.log).await;
        let raft = start_raft(&parts, loaded, timing).await?;

        let (report_leader, leader) = watch::channel(None);
        let last_comparison = Arc::default();
        spawn_tasks(&raft, &parts, start.run, timing, tuning, Arc::clone(&last_comparison));
        tokio::spawn(watch_raft(raft.server_metrics(), report_leader, parts.clone()));

        let inner = ReplicaInner {
            start,
            clock: Clock::default(),
            barrier: Default::default(),
            late_bodies: Default::default(),
            pending: Default::default(),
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
            scrub: scrub::start(raft.clone(), parts.clone(), tuning.scrub_bytes_per_second, saved_damage),
            silence_max: timing.election_max * 2,
            voter_lease: timing.election_max,
            raft,
            parts,
        };
        Ok(Replica(Arc::new(inner)))
    }
}

/// `loaded` describes the Raft snapshot from which the published state was loaded.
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
