//! Which cluster the named nodes belong to. After `keelfs recover`, nodes of the former cluster may still be among
//! them.

use super::error::{Error, ErrorKind, Result};
use crate::net::{Keys, NetError, lineage};
use crate::proxy::Client;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::time::timeout_at;
use uuid::Uuid;

/// How much longer than twice the first node the others may take. Each command loses this time while a machine is off.
const OTHERS_TIME: Duration = Duration::from_millis(100);
/// How long each node may take to show whether it accepts this client.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a node that is just restarting.
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The cluster to use.
pub struct Chosen {
    pub cluster: Uuid,
    /// Uses only that cluster.
    pub client: Client,
    /// About nodes of a former cluster.
    pub warning: Option<String>,
}

/// Fails early if waiting does not help: if a node refuses this client, none is running, or they belong to unrelated
/// clusters. `None`: a node may be running, but is slow to answer.
pub async fn choose_cluster(
    any: &Client,
    nodes: &[SocketAddr],
    keys: Option<&Keys>,
    deadline: Instant,
) -> Result<Option<Chosen>> {
    let restarted = deadline.min(Instant::now() + RESTART_TIMEOUT);
    loop {
        let probe = ClusterProbe::of(any, nodes, deadline.min(Instant::now() + ACCESS_TIMEOUT)).await;
        match (probe.choose()?, &probe.refusal) {
            (Some((cluster, warning)), _) => {
                let is_of_other =
                    |node: &SocketAddr| probe.clusters.iter().any(|(id, nodes)| *id != cluster && nodes.contains(node));
                let nodes = nodes.iter().copied().filter(|node| !is_of_other(node)).collect();
                return Ok(Some(Chosen {
                    cluster,
                    client: Client::with_keys(nodes, cluster, keys.cloned())?,
                    warning,
                }));
            }
            _ if probe.has_silent => return Ok(None),
            (None, Some(why)) => return Err(Error::denied(why, why.date_error())),
            // The last attempt needs time for a response.
            _ if Instant::now() + 2 * RETRY_INTERVAL >= restarted => return Err(no_response(nodes)),
            _ => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

pub fn no_response(nodes: &[SocketAddr]) -> Error {
    let nodes = nodes.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(", ");
    let why = format!("no node responds at {nodes}: are they running, and are these their addresses?");
    Error::new(ErrorKind::Unavailable, why)
}

/// What the nodes have answered.
#[derive(Default)]
pub struct ClusterProbe {
    pub clusters: BTreeMap<Uuid, Vec<SocketAddr>>,
    /// A node does not accept this client.
    pub refusal: Option<NetError>,
    /// A node may be running, but has not answered in time.
    pub has_silent: bool,
}

impl ClusterProbe {
    /// Ask all nodes at the same time.
    pub async fn of(client: &Client, nodes: &[SocketAddr], mut deadline: Instant) -> ClusterProbe {
        let (mut probe, begun, limit) = (ClusterProbe::default(), Instant::now(), deadline);
        let ask = |node| async move {
            let (status, ()) = tokio::join!(client.status_of(node, limit), client.learn_revocations(node, limit));
            (node, status)
        };
        let mut answers: FuturesUnordered<_> = nodes.iter().copied().map(ask).collect();
        while let Ok(Some((node, answer))) = timeout_at(deadline.into(), answers.next()).await {
            match answer {
                Ok(status) => {
                    probe.clusters.entry(status.cluster).or_default().push(node);
                    deadline = deadline.min(begun + 2 * begun.elapsed() + OTHERS_TIME);
                }
                Err(why) if why.is_failed_handshake() => probe.refusal = Some(why),
                Err(why) => probe.has_silent |= !why.nothing_listens(),
            }
        }
        ClusterProbe { has_silent: probe.has_silent || !answers.is_empty(), ..probe }
    }

    /// The cluster to use, and a warning if there are former ones. `None`: no node has answered.
    pub fn choose(&self) -> Result<Option<(Uuid, Option<String>)>> {
        let is_current = |cluster: &&Uuid| !self.clusters.keys().any(|other| lineage::supersedes(*other, **cluster));
        let (current, former): (Vec<&Uuid>, Vec<&Uuid>) = self.clusters.keys().partition(is_current);
        let list = |clusters: &[&Uuid]| {
            let nodes =
                |cluster| self.clusters[cluster].iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",");
            clusters
                .iter()
                .map(|cluster| format!("cluster {cluster} at {}", nodes(cluster)))
                .collect::<Vec<_>>()
                .join(" and ")
        };
        let warning = || {
            let (former, current) = (list(&former), list(&current));
            format!("`keelfs recover` has replaced {former} with {current}: stop the old nodes, which are not used")
        };
        match current[..] {
            [] => Ok(None),
            [cluster] => Ok(Some((*cluster, (!former.is_empty()).then(warning)))),
            _ => Err(Error::other(format!(
                "the nodes belong to different clusters, {}: name those of only one",
                list(&current)
            ))),
        }
    }
}
