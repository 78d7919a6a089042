//! How a client finds its nodes, its certificate and its cluster.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::modes::own_umask;
use super::probe::{choose_cluster, no_response};
use keelfs_base::text::plain;
use keelfs_base::timing::DEFAULT_TIMEOUT;
use keelfs_net::{Keys, NodeList};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::time::timeout_at;
use uuid::Uuid;

pub const NODES_VARIABLE: &str = "KEELFS_NODES";
pub const KEYS_VARIABLE: &str = "KEELFS_TLS";

/// How long connecting may wait for the list of all members. Without that list the client still works, and asks again
/// from time to time.
const MEMBERS_TIME: Duration = Duration::from_secs(2);
/// Longer timeouts are cut to this one, because adding them to the current time could overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// How to connect. What is not set comes from the environment, as for the subcommands of `keelfs`.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    nodes: Option<String>,
    keys: Option<PathBuf>,
    timeout: Option<Duration>,
}

impl Client {
    /// Connect to the nodes in `KEELFS_NODES`, with the certificate in `KEELFS_TLS` if that is set.
    pub async fn from_env() -> Result<Client> {
        ConnectOptions::new().connect().await
    }

    /// Connect to these [nodes](ConnectOptions::nodes), with the certificate in `KEELFS_TLS` if that is set.
    pub async fn connect(nodes: &str) -> Result<Client> {
        ConnectOptions::new().nodes(nodes).connect().await
    }

    #[doc(hidden)]
    pub fn with_session(nodes: &keelfs_proxy::ClusterClient, purpose: &str, timeout: Duration) -> Client {
        let mut client = Client::new(nodes.proxy(&session_label(std::process::id(), purpose)), timeout);
        client.umask = own_umask();
        client
    }
}

/// How a process of this machine appears in `keelfs sessions`.
pub fn session_label(pid: u32, purpose: &str) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}, process {pid}, {purpose}", host.trim())
}

impl ConnectOptions {
    /// The defaults.
    pub fn new() -> ConnectOptions {
        ConnectOptions::default()
    }

    /// `HOST[:PORT][,…]`: some nodes of the cluster, by name or address. One that runs is enough. Default:
    /// `KEELFS_NODES`.
    pub fn nodes(self, nodes: &str) -> ConnectOptions {
        ConnectOptions { nodes: Some(nodes.into()), ..self }
    }

    /// The certificate directory that `keelfs keys client` has created. Default: `KEELFS_TLS`; without that, the client
    /// has no certificate.
    pub fn keys(self, directory: impl Into<PathBuf>) -> ConnectOptions {
        ConnectOptions { keys: Some(directory.into()), ..self }
    }

    /// How long each request may take, with all its retries. A large file needs many requests. Default: 30 seconds.
    pub fn timeout(self, timeout: Duration) -> ConnectOptions {
        ConnectOptions { timeout: Some(timeout.min(TIMEOUT_MAX)), ..self }
    }

    /// Connect. Fails if no node responds, if the nodes refuse the certificate, or if they belong to different
    /// clusters.
    pub async fn connect(self) -> Result<Client> {
        let timeout = self.timeout.unwrap_or(DEFAULT_TIMEOUT);
        let deadline = Instant::now() + timeout;
        let names = match &self.nodes {
            Some(nodes) => parse(nodes, "the list of nodes")?,
            None => nodes_of_environment()?.ok_or_else(|| {
                Error::new(ErrorKind::InvalidInput, format!("which cluster? Set {NODES_VARIABLE} to HOST[:PORT][,…]"))
            })?,
        };
        let keys = load_keys(self.keys.as_deref())?;
        let nodes = look_up_until(names, deadline).await?;

        // With the nil id, a client accepts nodes of any cluster.
        let any_cluster = keelfs_proxy::ClusterClient::with_keys(nodes.clone(), Uuid::nil(), keys)?;
        let one_cluster = match choose_cluster(&any_cluster, &nodes, deadline).await? {
            Some(chosen) => {
                if let Some(warning) = chosen.warning {
                    tracing::warn!("{warning}");
                }
                chosen.client
            }
            // No node has answered the brief probe, but one may be running and slow.
            None => {
                let cluster = any_cluster.status(deadline).await.map_err(|_| no_response(&nodes))?.cluster;
                any_cluster.narrowed_to(nodes, cluster)?
            }
        };

        // The user may have named only one node, which can fail at any moment. So ask for the other members now.
        one_cluster.learn_members(deadline.min(Instant::now() + MEMBERS_TIME)).await;
        Ok(Client::with_session(&one_cluster, &program(), timeout))
    }
}

fn program() -> String {
    let path = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
    path.file_name().unwrap_or_default().to_string_lossy().chars().take(40).collect()
}

pub fn nodes_of_environment() -> Result<Option<NodeList>> {
    let text = std::env::var_os(NODES_VARIABLE).filter(|text| !text.is_empty());
    text.map(|text| parse(&text.to_string_lossy(), NODES_VARIABLE)).transpose()
}

/// `source` says in an error where the list comes from.
fn parse(nodes: &str, source: &str) -> Result<NodeList> {
    nodes.parse().map_err(|why| Error::new(ErrorKind::InvalidInput, why).during("use", &source))
}

async fn look_up_until(nodes: NodeList, deadline: Instant) -> Result<Vec<SocketAddr>> {
    let task = tokio::task::spawn_blocking(move || look_up(&nodes));
    match timeout_at(deadline.into(), task).await {
        Ok(Ok(addresses)) => addresses,
        Ok(Err(why)) => Err(Error::other(format!("cannot look up the nodes: {why}"))),
        Err(_) => Err(Error::new(ErrorKind::Unavailable, "cannot look up the nodes in time")),
    }
}

/// This blocks. A host name that is unknown now may be known later, so a failure is `Unavailable` and not
/// `InvalidInput`.
pub fn look_up(nodes: &NodeList) -> Result<Vec<SocketAddr>> {
    nodes.resolve_blocking().map_err(|why| Error::new(ErrorKind::Unavailable, why.to_string()))
}

/// The path is made absolute, because the certificate may be loaded again after the working directory has changed.
pub fn keys_directory(named: Option<&Path>) -> Result<Option<PathBuf>> {
    let variable = || std::env::var_os(KEYS_VARIABLE).filter(|text| !text.is_empty()).map(PathBuf::from);
    let Some(dir) = named.map(Path::to_owned).or_else(variable) else { return Ok(None) };
    let absolute = std::path::absolute(&dir).map_err(|why| Error::other(plain(&why)));
    absolute.map(Some).map_err(|error| error.during("use the certificate in", &dir.display()))
}

pub fn load_keys(named: Option<&Path>) -> Result<Option<Keys>> {
    let keys = keys_directory(named)?.map(|dir| Keys::load(&dir)).transpose();
    keys.map_err(|why| Error::denied(&why, why.date_error()))
}
