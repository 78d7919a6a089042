//! Writes one archive of a running cluster.
//!
//! The archive shows all files as of one log entry, from a [`View`] on one node. If that node fails, the backup fails:
//! no other node has the state. A backup of a snapshot needs no view, because all nodes have the snapshot.

mod destination;
mod increment;
mod job;

pub use destination::ArchiveTarget;
pub use increment::Since;
pub use job::{BackupJob, Saved};

use crate::console::Progress;
use crate::error::{ExitError, ExitResult};
use crate::remote::Remote;
use keelfs_backup::source::Source;
use keelfs_client::{Client, TreePath};
use keelfs_proxy::View;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// How often the view is renewed, so that the node keeps it even while the reader of the archive is slow.
const RENEW_EVERY: Duration = Duration::from_secs(10);

/// The caller must then give the archive its final name, with [`ArchiveTarget::keep`].
pub async fn of_cluster(remote: &Remote, job: BackupJob<'_>) -> ExitResult<Saved> {
    let cluster = remote.cluster().await?;
    let tree = remote.tree().await?;
    if let Some(name) = job.snapshot {
        let snapshot = tree.snapshot(name).await?;
        // Any node can serve a snapshot. Learn the addresses of all, so that the backup survives the failure of one.
        tree.proxy.nodes().learn_members(tree.deadline()).await;
        return save(remote, job, cluster, snapshot.client.clone(), snapshot.index()).await;
    }

    let view = Arc::new(open_view(&tree, job.path).await?);
    let renewing = tokio::spawn(renew(view.clone(), remote.timeout));
    let entry = view.at().0;
    let saved = save(remote, job, cluster, tree.as_of(view.clone()), entry).await;
    renewing.abort();
    view.end().await;
    saved
}

async fn save(remote: &Remote, job: BackupJob<'_>, cluster: Uuid, tree: Client, entry: u64) -> ExitResult<Saved> {
    let source = Source::Cluster(tree);
    let mut start = job.start(&source, cluster, remote.whole_path(job.path), entry).await?;
    if let Some(since) = job.since {
        start.since = Some(increment::entry(since, &start)?);
        if let Some(file) = job.destination.file() {
            increment::check_replaced(file, since, &start)?;
        }
    }
    job.write(&source, start).await
}

/// `path` is only for the error messages.
async fn open_view(tree: &Client, path: &TreePath) -> ExitResult<View> {
    match tree.proxy.view(tree.deadline()).await {
        Ok(Some(view)) => Ok(view),
        Ok(None) => Err(ExitError::failed(format!(
            "cannot back up {path}: the node serves too many backups; wait for one of them, or name another node with --node"
        ))),
        Err(failure) => Err(ExitError::call("back up", path, &failure)),
    }
}

/// If the view is lost, the backup's next read reports that.
async fn renew(view: Arc<View>, timeout: Duration) {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        let renewed = view.renew(Instant::now() + timeout).await;
        if renewed.is_err() {
            return;
        }
    }
}

/// Shows the members and bytes verified so far on a terminal, until it is dropped.
pub fn verify_progress() -> impl FnMut(u64, u64) {
    let mut progress = Progress::new();
    move |members, bytes| progress.count("verifying", members, bytes)
}
