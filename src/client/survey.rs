//! Which cluster the named nodes belong to. After `keelfs recover`, nodes of the former cluster may still be among them.

use crate::cli::error::{CliResult, ExitError};
use crate::net::{NetError, lineage};
use crate::volume::Client;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::time::timeout_at;
use uuid::Uuid;

/// How much longer than twice the first node the others may take. Each command loses this time while a machine is off.
const OTHERS_TIME: Duration = Duration::from_millis(100);

/// What the nodes have answered.
#[derive(Default)]
pub struct Survey {
    pub clusters: BTreeMap<Uuid, Vec<SocketAddr>>,
    /// A node does not accept this client.
    pub refusal: Option<NetError>,
    /// A node may be running, but has not answered in time.
    pub has_silent: bool,
}

impl Survey {
    /// Ask all nodes at the same time.
    pub async fn of(client: &Client, nodes: &[SocketAddr], mut deadline: Instant) -> Survey {
        let (mut survey, begun, limit) = (Survey::default(), Instant::now(), deadline);
        let mut answers: FuturesUnordered<_> =
            nodes.iter().map(async |node| (*node, client.status_of(*node, limit).await)).collect();
        while let Ok(Some((node, answer))) = timeout_at(deadline.into(), answers.next()).await {
            match answer {
                Ok(status) => {
                    survey.clusters.entry(status.cluster).or_default().push(node);
                    deadline = deadline.min(begun + 2 * begun.elapsed() + OTHERS_TIME);
                }
                Err(why @ NetError::Handshake { .. }) => survey.refusal = Some(why),
                Err(why) => survey.has_silent |= !why.nothing_listens(),
            }
        }
        Survey { has_silent: survey.has_silent || !answers.is_empty(), ..survey }
    }

    /// The cluster to use, and a warning if there are former ones. `None`: no node has answered.
    pub fn choose(&self) -> CliResult<Option<(Uuid, Option<String>)>> {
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
            _ => Err(ExitError::failed(format!(
                "the nodes belong to different clusters, {}: name those of only one",
                list(&current)
            ))),
        }
    }
}
