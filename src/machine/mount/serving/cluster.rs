//! Reaches the cluster for a mount: loads the certificate, finds the nodes, and looks up the directory to mount.

use super::request::MountRequest;
use super::retries::{FailedAttempt, Retries};
use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::host::export::Export;
use crate::mount::parent::Parent;
use crate::remote::Remote;
use keelfs_fs::{FileKind, Ino};
use keelfs_fuse::MountOptions;
use keelfs_net::Keys;
use keelfs_proxy::{Failure, Freshness, Proxy, ask};
use std::path::Path;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use uuid::Uuid;

/// Each attempt resolves the host names of the nodes again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the certificate is valid by this machine's clock.
pub(super) async fn wait_for_keys(
    request: &MountRequest<'_>,
    retries: &mut Retries<'_>,
    parent: &mut Parent,
) -> ExitResult<Option<Keys>> {
    // `keelfs reload` sends SIGHUP, which must not end this process. Each attempt reads the files anyway.
    let _hangups = signal(SignalKind::hangup()).context(|| "cannot listen for SIGHUP".into())?;
    loop {
        match keelfs_client::load_keys(request.keys) {
            Err(why) if why.date_error.is_some() => retries.report(why.into(), parent)?,
            loaded => return Ok(loaded?),
        }
        retries.pause(parent).await?;
    }
}

/// Check that the cluster could be mounted, without mounting it.
pub async fn probe(request: &MountRequest<'_>, dir: &Path, options: &MountOptions) -> ExitResult {
    let keys = keelfs_client::load_keys(request.keys)?;
    let cluster = Cluster { request, keys, dir, freshness: options.freshness };
    cluster.connect().await.map(drop).map_err(|failed| failed.why)
}

pub(super) struct Cluster<'a> {
    pub(super) request: &'a MountRequest<'a>,
    pub(super) keys: Option<Keys>,
    pub(super) dir: &'a Path,
    pub(super) freshness: Freshness,
}

pub(super) struct MountedTree {
    pub(super) proxy: Proxy,
    pub(super) cluster: Uuid,
    /// The mounted directory.
    pub(super) root: Ino,
}

impl Cluster<'_> {
    pub(super) async fn wait_until_ready(
        &self,
        mut retries: Retries<'_>,
        parent: &mut Parent,
    ) -> ExitResult<MountedTree> {
        loop {
            match self.connect().await {
                Ok(tree) => return Ok(tree),
                Err(why) => retries.report(why, parent)?,
            }
            // The cluster gets at least the time of one full attempt, before a mount is served without a majority.
            if retries.started.elapsed() >= ATTEMPT_TIMEOUT
                && let Some(tree) = self.without_majority().await
            {
                return Ok(tree);
            }
            retries.pause(parent).await?;
        }
    }

    /// The tree to serve although the cluster has not responded. `None`: this mount must keep waiting.
    ///
    /// Until a mount with `at_once` is served, programs wait in the kernel, where the option `timeout=` does not apply.
    /// So it should be served even without a majority. That needs the inode number of the mounted directory, which only
    /// for the root is known without a lookup.
    async fn without_majority(&self) -> Option<MountedTree> {
        if !self.request.at_once || self.request.export.path != "/" {
            return None;
        }
        let remote = self.look_up().await.ok()?;
        Some(MountedTree { proxy: self.proxy(&remote), cluster: self.request.cluster?, root: Ino::ROOT })
    }

    async fn look_up(&self) -> ExitResult<Remote> {
        let names = self.request.export.nodes.clone();
        let found = tokio::task::spawn_blocking(move || keelfs_client::look_up(&names)).await;
        let found = found.context(|| format!("cannot look up {}", self.request.export.nodes))??;
        Remote::to(found, self.request.cluster.unwrap_or_default(), self.keys.clone(), ATTEMPT_TIMEOUT)
    }

    fn proxy(&self, remote: &Remote) -> Proxy {
        remote.proxy(&format!("mount {}", self.dir.display()))
    }

    async fn connect(&self) -> Result<MountedTree, FailedAttempt> {
        let remote = self.look_up().await?;
        // `pinned` would choose a cluster too, but its error does not say whether a certificate was refused for its
        // dates, which `Retries` must know.
        remote.choose_cluster().await?;
        // Keep to the cluster that responds now, even if another cluster responds at these addresses later.
        let remote = remote.pinned().await?;
        Ok(self.find_tree(remote).await?)
    }

    async fn find_tree(&self, remote: Remote) -> ExitResult<MountedTree> {
        let Export { nodes, path } = self.request.export;
        let proxy = self.proxy(&remote);
        let cluster = remote.cluster().await?;
        // With `at_once`, the mount is in the kernel already, where programs may be waiting for it.
        let is_awaited = self.request.parent_waits || self.request.at_once;
        // The root needs no lookup. But for an awaited mount, the lookup also tests that the cluster answers reads. So
        // far, only one node is known to respond.
        if path == "/" && !is_awaited {
            return Ok(MountedTree { proxy, cluster, root: Ino::ROOT });
        }

        let client = keelfs_client::Client::new(proxy.clone(), ATTEMPT_TIMEOUT);
        let find = ask::resolve(path.as_bytes());
        let found = match self.freshness {
            Freshness::Linearizable | Freshness::Confirmed => client.ask(find).await,
            Freshness::Nearest => client.peek(find).await,
        };
        match found {
            Ok(found) if found.kind == FileKind::Directory => Ok(MountedTree { proxy, cluster, root: found.ino }),
            Ok(_) => Err(ExitError::failed(format!("{path} in the tree at {nodes} is not a directory"))),
            Err(why @ Failure::Refused(_)) => {
                Err(ExitError::call("mount", format!("{path} of the tree at {nodes}"), &why))
            }
            Err(why) => Err(ExitError::new(Exit::Unavailable, format!("the nodes at {nodes} respond, but {why}"))),
        }
    }
}
