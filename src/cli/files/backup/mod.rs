//! `keelfs backup`: saves a directory in an archive that any tar extracts.
//!
//! The archive shows all files at one moment, as of one log entry. One node keeps the state of that entry, a [`View`],
//! while clients continue to write. If that node fails, the backup fails: no other node has the state. A backup of a
//! snapshot needs no view, because all nodes have the snapshot. With `--data`, the files come from the [`Disk`] of a
//! stopped node instead of a cluster.
//!
//! An incomplete archive never looks complete. An archive that is written to a file has a temporary name until it is
//! complete. Every archive also ends with a checksum, which `keelfs restore` demands.

mod destination;
mod disk;
mod increment;
mod job;

pub use destination::ArchiveTarget;
pub use job::BackupJob;

use crate::archive::{Compression, Start};
use crate::backup::save::Omitted;
use crate::backup::source::Source;
use crate::cli::args::{BackupArgs, GivenPath};
use crate::cli::output::{self, Output};
use crate::cli::resolve;
use crate::client::{Client, TreePath};
use crate::machine::console;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::mounted_path::MountedPath;
use crate::machine::remote::Remote;
use crate::proxy::View;
use disk::Disk;
use job::Saved;
use serde_json::{Value, json};
use std::io::{Write, stderr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// How often the view is renewed, so that the node keeps it even while the reader of the archive is slow.
const RENEW_EVERY: Duration = Duration::from_secs(10);

pub async fn backup(args: BackupArgs, output: Output) -> ExitResult {
    let compression = match args.to.as_deref() {
        Some(file) => Compression::of_name(file).map_err(|program| {
            ExitError::usage(format!(
                "cannot compress with {program}: end the name of the archive in .gz, .zst, .xz or .tar"
            ))
        })?,
        None => Compression::None,
    };
    let destination = ArchiveTarget::open(args.to.as_deref())?;
    // The root is a placeholder: each arm below replaces it by the path of the directory to save.
    let job = BackupJob {
        path: &TreePath::root(),
        snapshot: args.snapshot.as_deref(),
        since: args.since.as_ref(),
        destination: &destination,
        compression,
    };

    // With `--data`, the disk is needed again below, for the report.
    let disk;
    let (saved, path) = match (&args.data, args.path) {
        (Some(data), GivenPath::Tree(path)) => {
            let opened = Disk::open(data)?;
            let saved = opened.save(BackupJob { path: &path, ..job }).await?;
            disk = Some(opened);
            (saved, path)
        }
        (Some(_), _) => {
            return Err(ExitError::usage("with --data, give the directory's path from the root of the tree"));
        }
        (None, path) => {
            let (remote, path) = resolve::path(&args.remote, &path).await?;
            let saved = of_cluster(&remote, BackupJob { path: &path, ..job }).await?;
            disk = None;
            (saved, path)
        }
    };
    let is_on_stdout = matches!(destination, ArchiveTarget::StandardOutput);
    // The archive is complete. If it is in a file, that file now gets its final name.
    destination.keep()?;

    // Standard output may be redirected to a file in a mount. `/dev/stdout` is then a link to that file.
    warn_if_inside(args.to.as_deref().unwrap_or("/dev/stdout".as_ref()), saved.start.cluster);
    let details = disk.as_ref().map_or(json!({}), |disk| disk.details(&saved));
    report(&path, &saved, details, is_on_stdout, output)?;
    match disk {
        // This fails if the disk was damaged, although the archive with the intact files stays.
        Some(disk) => disk.conclude(&saved),
        None => Ok(()),
    }
}

/// Warns if the archive is in a mount of the cluster that it saves.
fn warn_if_inside(archive: &Path, cluster: Uuid) {
    let found = archive.canonicalize().ok().and_then(|archive| MountedPath::if_known(&archive));
    if found.and_then(|found| found.mount.origin).is_some_and(|origin| origin.cluster == cluster.as_u128()) {
        console::warn(
            "the archive is in the cluster that it saves, and would be lost with it; move it to another disk",
        );
    }
}

/// Writes a backup of a running cluster. The caller must then give the archive its final name, with
/// [`ArchiveTarget::keep`].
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

/// Writes the archive of `tree`, which shows the files as of the log index `entry`.
async fn save(remote: &Remote, job: BackupJob<'_>, cluster: Uuid, tree: Client, entry: u64) -> ExitResult<Saved> {
    let source = Source::Cluster(tree);
    // `start` is the description with which the archive begins. For an incremental backup, `start.since` is the log
    // entry after which changes are saved.
    let mut start = job.start(&source, cluster, remote.whole_path(job.path), entry).await?;
    if let Some(since) = job.since {
        start.since = Some(increment::entry(since, &start)?);
        // `--to` may name an existing archive by mistake, such as that of `--since`. Overwriting a backup that the new
        // archive continues would make the new archive useless.
        if let Some(file) = job.destination.file() {
            increment::check_replaced(file, since, &start)?;
        }
    }
    job.write(&source, start).await
}

/// Asks a node to keep its current state for this backup. A node that already keeps too many views answers `None`.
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

/// Renews the view until this task is aborted, or a renewal fails. If the view is lost, the backup's next read reports
/// that.
async fn renew(view: Arc<View>, timeout: Duration) {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        let renewed = view.renew(Instant::now() + timeout).await;
        if renewed.is_err() {
            return;
        }
    }
}

/// Prints the result: on standard error if the archive is on standard output. `details` has further fields for the JSON
/// object.
fn report(path: &TreePath, saved: &Saved, mut details: Value, is_on_stdout: bool, output: Output) -> ExitResult {
    // Damaged files are omitted only with `--data`, and `Disk::conclude` reports them.
    let Saved { start: Start { entry, since, .. }, members, bytes, omitted: Omitted { sockets, .. } } = *saved;
    if sockets > 0 {
        console::warn(&format!("{sockets} sockets were left out, because tar archives cannot contain them"));
    }
    details["entry"] = entry.into();
    details["since"] = since.into();
    details["members"] = members.into();
    details["bytes"] = bytes.into();
    let value = output::with_path(path, details);
    if !is_on_stdout {
        return output.show(&value, || entry.to_string());
    }
    let text = format!("keelfs: saved {path} as of entry {entry}: {members} names, {bytes} bytes");
    let _ = writeln!(stderr(), "{}", if output.json { value.to_string() } else { text });
    Ok(())
}
