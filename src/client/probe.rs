//! Finds out which cluster the named nodes belong to.
//!
//! Usually they are all of one cluster. But `keelfs recover` makes a new cluster from a surviving node, and nodes of
//! the former cluster may come back at their addresses. So the client asks all nodes, and uses the cluster that has
//! replaced the others. Unrelated clusters are an error.

use super::error::{Error, ErrorKind, Result};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_net::{NetError, lineage};
use keelfs_proxy::ClusterClient;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::time::timeout_at;
use uuid::Uuid;

/// The probe does not wait long for a node whose machine is off, because every subcommand would lose that time. If the
/// first answer has taken the time `t`, the other nodes get another `t`, and this margin.
const OTHERS_TIME: Duration = Duration::from_millis(100);
/// How long each node may take to show whether it accepts this client.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a node that is just restarting.
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub struct Chosen {
    pub cluster: Uuid,
    /// A client that uses only that cluster.
    pub client: ClusterClient,
    /// Set if nodes of a former cluster have answered too.
    pub warning: Option<String>,
}

/// `any` is a client that accepts all clusters. `None`: no node has answered, but one may be running and slow.
///
/// Fails before the deadline if waiting does not help: if the nodes belong to unrelated clusters, if none is running,
/// or if all running nodes refuse this client.
pub async fn choose_cluster(any: &ClusterClient, nodes: &[SocketAddr], deadline: Instant) -> Result<Option<Chosen>> {
    let restart_deadline = deadline.min(Instant::now() + RESTART_TIMEOUT);
    loop {
        let probe = ClusterProbe::of(any, nodes, deadline.min(Instant::now() + ACCESS_TIMEOUT)).await;
        if let Some((cluster, warning)) = probe.choose()? {
            // Nodes that have not answered stay usable, because they may belong to the chosen cluster.
            let usable = nodes.iter().copied().filter(|node| !probe.is_in_other_cluster(node, cluster)).collect();
            let client = any.narrowed_to(usable, cluster)?;
            return Ok(Some(Chosen { cluster, client, warning }));
        }
        // A refusal by one node is no error yet, because a silent node may still accept this client.
        if probe.has_silent {
            return Ok(None);
        }
        if let Some(why) = &probe.refusal {
            return Err(Error::denied(why, why.date_error()));
        }

        // No node listens, but one may be restarting. Try again if there is time for the pause, and as much again for
        // a response.
        if Instant::now() + 2 * RETRY_INTERVAL >= restart_deadline {
            return Err(no_response(nodes));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

pub fn no_response(nodes: &[SocketAddr]) -> Error {
    let nodes = nodes.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(", ");
    let why = format!("no node responds at {nodes}: are they running, and are these their addresses?");
    Error::new(ErrorKind::Unavailable, why)
}

#[derive(Default)]
pub struct ClusterProbe {
    /// The nodes that have answered, by their cluster.
    pub clusters: BTreeMap<Uuid, Vec<SocketAddr>>,
    /// Why a node does not accept this client, if one does not.
    pub refusal: Option<NetError>,
    /// A node may be running, but has not answered in time.
    pub has_silent: bool,
}

impl ClusterProbe {
    pub async fn of(client: &ClusterClient, nodes: &[SocketAddr], deadline: Instant) -> ClusterProbe {
        let begun = Instant::now();
        // Also fetch the certificates that each node knows as revoked, so that the client refuses them from now on.
        let ask = |node| async move {
            let (status, ()) = tokio::join!(client.status_of(node, deadline), client.learn_revocations(node, deadline));
            (node, status)
        };
        let mut answers: FuturesUnordered<_> = nodes.iter().copied().map(ask).collect();

        let mut probe = ClusterProbe::default();
        let mut wait_until = deadline;
        while let Ok(Some((node, answer))) = timeout_at(wait_until.into(), answers.next()).await {
            match answer {
                Ok(status) => {
                    probe.clusters.entry(status.cluster).or_default().push(node);
                    wait_until = wait_until.min(begun + 2 * begun.elapsed() + OTHERS_TIME);
                }
                Err(why) if why.is_failed_handshake() => probe.refusal = Some(why),
                Err(why) if why.nothing_listens() => {}
                Err(_) => probe.has_silent = true,
            }
        }
        probe.has_silent |= !answers.is_empty();
        probe
    }

    /// The cluster to use, and the [warning](Chosen::warning). `None`: no node has answered.
    pub fn choose(&self) -> Result<Option<(Uuid, Option<String>)>> {
        let is_replaced = |cluster: &Uuid| self.clusters.keys().any(|other| lineage::supersedes(*other, *cluster));
        let (former, current): (Vec<Uuid>, Vec<Uuid>) = self.clusters.keys().copied().partition(is_replaced);
        match current[..] {
            [] => Ok(None),
            [cluster] if former.is_empty() => Ok(Some((cluster, None))),
            [cluster] => {
                let former = self.describe(&former);
                let current = self.describe(&current);
                let warning = format!(
                    "`keelfs recover` has replaced {former} with {current}: stop the old nodes, which are not used"
                );
                Ok(Some((cluster, Some(warning))))
            }
            _ => Err(Error::other(format!(
                "the nodes belong to different clusters, {}: name those of only one",
                self.describe(&current)
            ))),
        }
    }

    fn is_in_other_cluster(&self, node: &SocketAddr, cluster: Uuid) -> bool {
        self.clusters.iter().any(|(other, nodes)| *other != cluster && nodes.contains(node))
    }

    fn describe(&self, clusters: &[Uuid]) -> String {
        let mut parts = Vec::new();
        for cluster in clusters {
            let nodes: Vec<String> = self.clusters[cluster].iter().map(SocketAddr::to_string).collect();
            parts.push(format!("cluster {cluster} at {}", nodes.join(",")));
        }
        parts.join(" and ")
    }
}
