//! The [`Remote`], which must not mix the nodes of two clusters. Two steps narrow down which nodes it accepts:
//!
//! 1. Its creator may know the id of the cluster, as from a data directory. That is the *expected* cluster.
//! 2. Before its first request, the `Remote` asks the nodes for their cluster, and *chooses* one. Later requests go
//!    only to nodes of the chosen cluster.

use crate::console::warn;
use crate::error::{Context, ExitError, ExitResult};
use crate::settings::local::Local;
use keelfs_client::{Chosen, NODES_VARIABLE, choose_cluster, look_up, no_response};
use keelfs_net::Keys;
use keelfs_proxy::ClusterClient;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The default directory of `keelfs cluster`.
pub const DEFAULT_DIR: &str = "./cluster";

/// How long the leader may take to respond when another node has responded already.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Remote {
    /// Accepts any node of the expected cluster.
    pub(super) initial_client: ClusterClient,
    pub(super) keys: Option<Keys>,
    /// The expected cluster. Nil: any cluster that responds.
    cluster: Uuid,
    chosen: OnceLock<ChosenCluster>,
    pub(super) nodes: Vec<SocketAddr>,
    pub timeout: Duration,
    started: Instant,
}

struct ChosenCluster {
    id: Uuid,
    client: ClusterClient,
}

impl Remote {
    /// `keys` names a certificate directory other than the machine's own.
    pub fn of_machine(local: &Local, keys: Option<&Path>, timeout: Duration) -> ExitResult<Remote> {
        let (cluster, nodes) = local.cluster()?.ok_or_else(|| {
            if local.needs_root() {
                return ExitError::usage(
                    "only root can read the keys of this machine: use sudo, or give --node and your own keys with --tls",
                );
            }
            ExitError::usage(format!(
                "which cluster? There is none in {DEFAULT_DIR}: name nodes with --node HOST:PORT (or {NODES_VARIABLE}), or a \
                 cluster's directory with --dir. After `keelfs setup`, root needs neither"
            ))
        })?;
        let addresses = look_up(&nodes)?;
        let keys = keelfs_client::load_keys(local.keys(keys).as_deref())?;
        Remote::to(addresses, cluster, keys, timeout)
    }

    /// With a nil `cluster`, any cluster is accepted.
    pub fn to(nodes: Vec<SocketAddr>, cluster: Uuid, keys: Option<Keys>, timeout: Duration) -> ExitResult<Remote> {
        let client = ClusterClient::with_keys(nodes.clone(), cluster, keys.clone());
        let initial_client = client.context(|| "cannot reach a cluster".into())?;
        Ok(Remote { initial_client, keys, cluster, chosen: OnceLock::new(), nodes, timeout, started: Instant::now() })
    }

    pub fn client(&self) -> &ClusterClient {
        self.chosen.get().map_or(&self.initial_client, |chosen| &chosen.client)
    }

    pub fn keys(&self) -> Option<&Keys> {
        self.keys.as_ref()
    }

    /// If this client has a certificate, the nodes have certificates too.
    pub fn has_keys(&self) -> bool {
        self.keys.is_some()
    }

    pub fn nodes(&self) -> &[SocketAddr] {
        &self.nodes
    }

    pub fn deadline(&self) -> Instant {
        self.started + self.timeout
    }

    /// Fails if no node runs, or if the nodes refuse this client.
    pub async fn check_access(&self) -> ExitResult {
        Ok(self.choose_cluster().await?)
    }

    /// If no node has answered, but one may be running and slow, this succeeds without choosing. The caller can then
    /// wait for that node through the initial client, and the next call asks again.
    pub async fn choose_cluster(&self) -> keelfs_client::Result {
        if self.chosen.get().is_some() {
            return Ok(());
        }
        let chosen = choose_cluster(&self.initial_client, &self.nodes, self.deadline()).await?;
        if let Some(Chosen { cluster, client, warning }) = chosen {
            // Of several tasks that choose at the same time, only one warns.
            self.chosen.get_or_init(|| {
                if let Some(warning) = &warning {
                    warn(warning);
                }
                ChosenCluster { id: cluster, client }
            });
        }
        Ok(())
    }

    pub async fn cluster(&self) -> ExitResult<Uuid> {
        self.check_access().await?;
        let known = self.known_cluster();
        if !known.is_nil() {
            return Ok(known);
        }
        // The nodes were too slow for `check_access` to choose a cluster.
        let status = self.initial_client.status(self.deadline()).await.map_err(|_| self.no_response())?;
        Ok(status.cluster)
    }

    /// Nil: no cluster is expected, and none has responded yet.
    fn known_cluster(&self) -> Uuid {
        self.chosen.get().map_or(self.cluster, |chosen| chosen.id)
    }

    /// A new `Remote` for the same nodes, which expects the cluster that responds now. Unlike
    /// [`Remote::choose_cluster`], this fails if no node responds in time.
    pub async fn pinned(self) -> ExitResult<Remote> {
        self.check_access().await?;
        let cluster = self.client().status(self.deadline()).await.map_err(|_| self.no_response())?.cluster;
        Remote::to(self.nodes, cluster, self.keys, self.timeout)
    }

    pub(super) fn no_response(&self) -> ExitError {
        no_response(&self.nodes).into()
    }

    pub(super) fn only(&self, address: SocketAddr) -> Result<ClusterClient, String> {
        ClusterClient::with_keys(vec![address], self.known_cluster(), self.keys.clone()).map_err(|why| why.to_string())
    }
}
