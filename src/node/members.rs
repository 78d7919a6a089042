//! A node's part in the membership. Each node registers its start and ends when it is rejected. The leader also
//! completes membership changes, and records how far the logs of the nodes reach.
//!
//! The starts and the ends of the logs are recorded so that the cluster recognises a stale data directory. For example,
//! the cluster has recorded that node 2 holds entry 900. If node 2 then starts from an old copy that ends at entry 500,
//! it has forgotten entries that it acknowledged, and the other members reject it.

use super::exit::{Exit, ExitError};
use super::fatal::Fatal;
use super::identity::DataDirectory;
use super::{superseded, witness};
use crate::fs::{Command, LogIndex, NodeCommand, NodeHolds, Request};
use crate::net::{Identity, NodeAddress, NodeId, Rejection};
use crate::proxy::{Client as ClusterClient, NodeStatus};
use crate::raft::pauses::until_next;
use crate::raft::{MemberError, Replica, TryError, compute};
use crate::server::Server;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How often a node checks its registration and membership.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time limit of one proposal to register a start.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the leader records how far the logs reach. A copy of a data directory that is less than this out of date
/// is recognised only by the node that led when the copy was made.
const RECORD_INTERVAL: Duration = Duration::from_secs(5);
/// The time limit of one record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for the status of the peers.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Register this start with the cluster, and check regularly whether this process may continue, until `stop`.
pub async fn register_start(server: Server, replica: Replica, stop: CancellationToken) {
    let node = replica.id();
    let start = replica.node_start();
    loop {
        replica.examine_itself();
        if replica.state().node_start(node) != Some(&start) {
            let command = Command::Node(NodeCommand::Start { node, start });
            stop.run_until_cancelled(server.propose_own(command, Instant::now() + PROPOSE_TIMEOUT)).await;
        }
        let is_stopped = stop.run_until_cancelled(until_next(POLL_INTERVAL)).await.is_none();
        if is_stopped {
            return;
        }
    }
}

/// Until `stop`, record the membership in the data directory whenever it changes, and keep the disk reserve filled. If
/// this node is rejected, end it; if it was removed, also record that. From here on only this function writes the
/// node's identity.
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

async fn maintain_directory(replica: &Replica, directory: &mut DataDirectory) -> Infallible {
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
        if !directory.has_reserve() {
            compute(|| directory.fill_reserve());
        }
        until_next(POLL_INTERVAL).await;
    }
}

/// Record the members, and this node's own address if it has changed since `last_members`.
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

/// End the node. If it was removed, or its cluster was replaced, also record that in the data directory.
fn handle_rejection(rejection: Rejection, mut directory: DataDirectory, fatal: &Fatal) {
    if rejection.is_superseded() {
        return fatal.report(superseded::mark(&directory.path, &rejection.why));
    }
    if !rejection.removed {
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

/// Until `stop`, do what the members need from a leader or a witness.
pub async fn maintain_membership(replica: Replica, own: Identity, stop: CancellationToken) {
    tokio::join!(lead(&replica, &own, &stop), stop.run_until_cancelled(replica.tend_witnesses()));
}

/// While this node leads, complete membership changes, raise the format of the state and record the ends of the logs.
async fn lead(replica: &Replica, own: &Identity, stop: &CancellationToken) {
    let mut log_ends = LogEndRecorder { last_attempt: Instant::now(), own_entry: LogIndex(0) };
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

/// Lets the leader record, in the state, how far the log of each node reaches.
struct LogEndRecorder {
    last_attempt: Instant,
    /// The index of the last entry that this recorder has proposed, unless another entry came first.
    own_entry: LogIndex,
}

impl LogEndRecorder {
    async fn record_if_due(&mut self, replica: &Replica, own: &Identity) {
        // In an idle cluster the last entry is such a record: do not add another.
        let is_idle = replica.state().applied() == self.own_entry;
        if self.last_attempt.elapsed() < RECORD_INTERVAL || is_idle {
            return;
        }
        self.last_attempt = Instant::now();
        let holds = holds_of_all(replica, own).await;
        if holds.is_empty() {
            return;
        }
        let applied = replica.state().applied();
        let proposed = replica.propose(Request::sessionless(Command::Node(NodeCommand::Holds(holds))), Bytes::new());
        if let Ok(Ok(_)) = timeout(RECORD_TIMEOUT, proposed).await {
            self.own_entry = LogIndex(applied.0.saturating_add(1));
        }
    }
}

/// How far the log of each node that responds reaches, where that is further than recorded.
async fn holds_of_all(replica: &Replica, identity: &Identity) -> Vec<NodeHolds> {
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
