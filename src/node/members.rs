//! The background tasks that concern the membership.
//!
//! They have the state record each node's start, and how far its log reaches, so that the admission recognises a stale
//! data directory.

use super::exit::{Exit, ExitError};
use super::fatal::Fatal;
use super::identity::DataDirectory;
use super::reserve::has_reserve;
use super::{superseded, witness};
use bytes::Bytes;
use futures_util::future::join_all;
use keelfs_fs::{Command, LogIndex, NodeCommand, NodeHolds, Request};
use keelfs_net::{Identity, NodeAddress, NodeId, Rejection};
use keelfs_proxy::{ClusterClient, NodeStatus};
use keelfs_raft::pauses::until_next;
use keelfs_raft::{MemberError, Replica, TryError, compute};
use keelfs_server::Server;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the leader records how far the logs reach.
///
/// The records do not reveal a stale copy that is newer than the last record. Only the node that led when the copy was
/// made can recognise that copy, because it has received the acknowledgements itself.
const RECORD_INTERVAL: Duration = Duration::from_secs(5);
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Register this start with the cluster, and check regularly whether this process may continue, until `stop`.
pub async fn register_start(server: Server, replica: Replica, stop: CancellationToken) {
    let node = replica.id();
    let start = replica.node_start();
    loop {
        // If this rejects the process, `keep_identity` ends it.
        replica.examine_itself();
        let is_registered = replica.state().node_start(node) == Some(&start);
        if !is_registered {
            let command = Command::Node(NodeCommand::Start { node, start });
            stop.run_until_cancelled(server.propose_own(command, Instant::now() + PROPOSE_TIMEOUT)).await;
        }
        let is_stopped = stop.run_until_cancelled(until_next(POLL_INTERVAL)).await.is_none();
        if is_stopped {
            return;
        }
    }
}

/// Until `stop`, keep the data directory up to date. If the members reject this node, end it.
///
/// While this task runs, nothing else may write `identity.toml`, because the task rewrites the whole file from its own
/// copy, `directory`.
pub(super) async fn keep_identity(
    replica: Replica,
    mut directory: DataDirectory,
    fatal: Fatal,
    stop: CancellationToken,
) {
    tokio::select! {
        never = maintain_directory(&replica, &mut directory) => match never {},
        rejection = replica.admission().rejected() => compute(|| handle_rejection(rejection, directory, &fatal)),
        () = stop.cancelled() => {}
    }
}

async fn maintain_directory(replica: &Replica, directory: &mut DataDirectory) -> ! {
    let mut last_members = BTreeMap::new();
    loop {
        let members = replica.member_addresses();
        if members != last_members {
            if let Err(e) = record_membership(directory, &last_members, members.clone()) {
                tracing::warn!("cannot record the membership, which is needed only if the log is damaged: {e}");
            }
            last_members = members;
        }
        if replica.is_witness() && !witness::is_marked(&directory.path) {
            let marked = compute(|| witness::mark(&directory.path));
            if let Err(e) = marked {
                tracing::debug!("cannot mark the data directory as that of a witness yet: {e}");
            }
        }
        if !has_reserve(&directory.path) {
            compute(|| directory.fill_reserve());
        }
        until_next(POLL_INTERVAL).await;
    }
}

/// `last_members` is the membership that this task saw before, if any. The node was moved only if its address has
/// changed since then (see [`DataDirectory::record_members`]).
fn record_membership(
    directory: &mut DataDirectory,
    last_members: &BTreeMap<NodeId, NodeAddress>,
    members: BTreeMap<NodeId, NodeAddress>,
) -> Result<(), ExitError> {
    if let Some(last_address) = last_members.get(&directory.node)
        && let Some(address) = members.get(&directory.node)
        && address != last_address
    {
        compute(|| directory.record_move(address.clone()))?;
    }
    compute(|| directory.record_members(members))
}

/// End the node. A superseded cluster and a removal are also noted in the data directory, so that the node cannot start
/// again. A stale directory gets no note: the members check it against their records at each start.
fn handle_rejection(rejection: Rejection, mut directory: DataDirectory, fatal: &Fatal) {
    if rejection.is_superseded() {
        return fatal.report(superseded::mark(&directory.path, &rejection.why));
    }
    let is_stale = !rejection.removed;
    if is_stale {
        return fatal.report(ExitError::new(Exit::Damaged, rejection.why));
    }
    if let Err(e) = directory.mark_removed() {
        tracing::error!("{e}");
    }
    let DataDirectory { node, cluster, .. } = directory;
    let path = directory.path.display();
    fatal.report(ExitError::new(
        Exit::Done,
        format!("node {node} has been removed from cluster {cluster}; its data directory {path} can be deleted"),
    ));
}

/// Until `stop`, do the periodic work of a leader, and run the replica's background tasks for witnesses.
pub async fn maintain_membership(replica: Replica, own: Identity, stop: CancellationToken) {
    tokio::join!(lead(&replica, &own, &stop), stop.run_until_cancelled(replica.tend_witnesses()));
}

async fn lead(replica: &Replica, own: &Identity, stop: &CancellationToken) {
    let mut log_ends = LogEndRecorder { last_attempt: Instant::now(), last_record: LogIndex(0) };
    while stop.run_until_cancelled(until_next(POLL_INTERVAL)).await.is_some() {
        // Only the leader has a cluster time.
        if replica.cluster_time().is_none() {
            continue;
        }
        match stop.run_until_cancelled(replica.tend_members()).await {
            Some(Err(MemberError::Failed(TryError::NotLeader { .. }))) | Some(Ok(_)) => {}
            Some(Err(e)) => tracing::warn!("cannot change the membership: {e}"),
            None => return,
        }
        if let Some(Err(e)) = stop.run_until_cancelled(replica.raise_format()).await {
            tracing::debug!("the format of the state stays as it is: {e}");
        }
        stop.run_until_cancelled(log_ends.record_if_due(replica, own)).await;
    }
}

struct LogEndRecorder {
    last_attempt: Instant,
    /// The index that the last record has in the log, or 0 before the first record. A proposal does not return its
    /// index, so this assumes that the record directly followed the applied entries. If another entry came between, the
    /// index is too low. The cluster then does not count as idle, which at worst costs one more record.
    last_record: LogIndex,
}

impl LogEndRecorder {
    async fn record_if_due(&mut self, replica: &Replica, own: &Identity) {
        // A record is a log entry too. If nothing else has followed the last record, do not add another, or an idle
        // cluster would write records for ever.
        let is_idle = replica.state().applied() == self.last_record;
        if self.last_attempt.elapsed() < RECORD_INTERVAL || is_idle {
            return;
        }
        self.last_attempt = Instant::now();
        let log_ends = advanced_log_ends(replica, own).await;
        if log_ends.is_empty() {
            return;
        }

        let applied = replica.state().applied();
        let command = Command::Node(NodeCommand::Holds(log_ends));
        let proposed = replica.propose(Request::sessionless(command), Bytes::new());
        let is_recorded = timeout(RECORD_TIMEOUT, proposed).await.is_ok_and(|outcome| outcome.is_ok());
        if is_recorded {
            self.last_record = LogIndex(applied.0.saturating_add(1));
        }
    }
}

/// Ask each node for the last entry that it [holds](Replica::holds). Returns the ends that exceed what the state has
/// recorded.
async fn advanced_log_ends(replica: &Replica, identity: &Identity) -> Vec<NodeHolds> {
    let own = NodeHolds { node: replica.id(), run: replica.node_start().run, upto: replica.holds() };
    let peers = ask_peers(identity, &replica.members()).await;
    let others = peers.into_iter().map(|peer| NodeHolds { node: peer.node, run: peer.run, upto: LogIndex(peer.holds) });
    let state = replica.state();
    others.chain([own]).filter(|holds| holds.upto > state.node_holds(holds.node)).collect()
}

/// The status of each other member that responds in time.
pub(super) async fn ask_peers(own: &Identity, members: &BTreeMap<NodeId, SocketAddr>) -> Vec<NodeStatus> {
    let addresses: Vec<_> =
        members.iter().filter(|(node, _)| Some(**node) != own.node).map(|(_, address)| *address).collect();
    let Ok(client) = ClusterClient::with_keys(addresses.clone(), own.cluster, own.keys.clone()) else {
        return Vec::new();
    };
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let responses = addresses.into_iter().map(|address| client.status_of(address, deadline));
    join_all(responses).await.into_iter().flatten().collect()
}
