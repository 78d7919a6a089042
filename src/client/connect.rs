//! How a client finds its nodes and its keys.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::probe::{choose_cluster, no_response};
use crate::net::{Keys, NodeList};
use crate::proxy;
use crate::text::plain;
use crate::timing::DEFAULT_TIMEOUT;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::time::timeout_at;
use uuid::Uuid;

pub const NODES_VARIABLE: &str = "KEELFS_NODES";
pub const KEYS_VARIABLE: &str = "KEELFS_TLS";

/// How long connecting may wait for the addresses of all nodes. Later, the client asks for them from time to time.
const MEMBERS_TIME: Duration = Duration::from_secs(2);
/// A longer timeout is as good as none, and could overflow a time.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// How to connect. What is not set comes from the environment, as for the commands.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    nodes: Option<String>,
    keys: Option<PathBuf>,
    timeout: Option<Duration>,
}

impl Client {
    /// Connect to the nodes in `KEELFS_NODES`, with the keys in `KEELFS_TLS` if that is set.
    pub async fn from_env() -> Result<Client> {
        ConnectOptions::new().connect().await
    }

    /// Connect to these [nodes](ConnectOptions::nodes), with the keys in `KEELFS_TLS` if that is set.
    pub async fn connect(nodes: &str) -> Result<Client> {
        ConnectOptions::new().nodes(nodes).connect().await
    }

    /// A client with a session that is named after this process and its purpose.
    pub(crate) fn with_session(nodes: &proxy::Client, purpose: &str, timeout: Duration) -> Client {
        Client::new(nodes.proxy(&session_label(std::process::id(), purpose)), timeout)
    }
}

/// How a process of this machine appears in `keelfs sessions`.
pub(crate) fn session_label(pid: u32, purpose: &str) -> String {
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

    /// The directory that `keelfs keys client` has created. Default: `KEELFS_TLS`; without that, no keys.
    pub fn keys(self, directory: impl Into<PathBuf>) -> ConnectOptions {
        ConnectOptions { keys: Some(directory.into()), ..self }
    }

    /// How long each request may take, with all its retries. A large file needs many requests. Default: 30 seconds.
    pub fn timeout(self, timeout: Duration) -> ConnectOptions {
        ConnectOptions { timeout: Some(timeout.min(TIMEOUT_MAX)), ..self }
    }

    /// Connect. Fails if no node responds, if the nodes refuse the keys, or if they belong to different clusters.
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
        let nodes = timeout_at(deadline.into(), tokio::task::spawn_blocking(move || look_up(&names))).await;
        let nodes = nodes.map_err(|_| Error::new(ErrorKind::Unavailable, "cannot look up the nodes in time"))?;
        let nodes = nodes.map_err(|why| Error::other(format!("cannot look up the nodes: {why}")))??;
        let any = proxy::Client::with_keys(nodes.clone(), Uuid::nil(), keys.clone())?;
        let chosen = match choose_cluster(&any, &nodes, keys.as_ref(), deadline).await? {
            Some(chosen) => {
                chosen.warning.inspect(|warning| tracing::warn!("{warning}"));
                chosen.client
            }
            None => {
                let cluster = any.status(deadline).await.map_err(|_| no_response(&nodes))?.cluster;
                proxy::Client::with_keys(nodes, cluster, keys)?
            }
        };
        // The only node that was named may fail at any moment.
        chosen.learn_members(deadline.min(Instant::now() + MEMBERS_TIME)).await;
        Ok(Client::with_session(&chosen, &program(), timeout))
    }
}

/// The name of this program, for `keelfs sessions`.
fn program() -> String {
    let path = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
    path.file_name().unwrap_or_default().to_string_lossy().chars().take(40).collect()
}

pub fn nodes_of_environment() -> Result<Option<NodeList>> {
    let text = std::env::var_os(NODES_VARIABLE).filter(|text| !text.is_empty());
    text.map(|text| parse(&text.to_string_lossy(), NODES_VARIABLE)).transpose()
}

fn parse(nodes: &str, source: &str) -> Result<NodeList> {
    nodes.parse().map_err(|why| Error::new(ErrorKind::InvalidInput, why).during("use", &source))
}

/// The addresses of these nodes. Blocks. A name that is unknown now may be known later, so that is `Unavailable`.
pub fn look_up(nodes: &NodeList) -> Result<Vec<SocketAddr>> {
    nodes.resolve_blocking().map_err(|why| Error::new(ErrorKind::Unavailable, why.to_string()))
}

/// The named directory of keys, or else that of the environment. The path is absolute, because the keys may be loaded
/// again.
pub fn keys_directory(named: Option<&Path>) -> Result<Option<PathBuf>> {
    let variable = || std::env::var_os(KEYS_VARIABLE).filter(|text| !text.is_empty()).map(PathBuf::from);
    let Some(dir) = named.map(Path::to_owned).or_else(variable) else { return Ok(None) };
    let absolute = std::path::absolute(&dir).map_err(|why| Error::other(plain(&why)));
    absolute.map(Some).map_err(|error| error.during("use the certificate in", &dir.display()))
}

/// The keys in that [directory](keys_directory).
pub fn load_keys(named: Option<&Path>) -> Result<Option<Keys>> {
    let keys = keys_directory(named)?.map(|dir| Keys::load(&dir)).transpose();
    keys.map_err(|why| Error::denied(&why, why.date_error()))
}
