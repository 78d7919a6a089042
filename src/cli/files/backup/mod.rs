//! `keelfs backup`: a tree as of one log entry, as an archive that any tar extracts.
//!
//! One node keeps the state of that entry ([`View`]) while clients continue to write. If that node fails, the backup
//! fails: no other node has the state. All nodes have a snapshot.
//!
//! An incomplete archive never looks complete. A file appears under its name only at the end, and the archive itself
//! ends with a checksum, which `keelfs restore` demands.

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
use crate::fs::Refusal;
use crate::machine::console;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::mounted_path::MountedPath;
use crate::machine::remote::Remote;
use crate::proxy::{Failure, View};
use disk::Disk;
use job::Saved;
use serde_json::{Value, json};
use std::io::{Write, stderr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// How often the node is reminded of the view. The reader of the archive may be slow.
const RENEW_EVERY: Duration = Duration::from_secs(10);

pub async fn backup(args: BackupArgs, output: Output) -> ExitResult {
    let compression = args.to.as_deref().map_or(Ok(Compression::None), Compression::of_name).map_err(|program| {
        ExitError::usage(format!(
            "cannot compress with {program}: end the name of the archive in .gz, .zst, .xz or .tar"
        ))
    })?;
    let destination = ArchiveTarget::open(args.to.as_deref())?;
    let (snapshot, since) = (args.snapshot.as_deref(), args.since.as_ref());
    let root = TreePath::root();
    let job = BackupJob { path: &root, snapshot, since, destination: &destination, compression };
    let (saved, path, disk) = match (&args.data, args.path) {
        (Some(data), GivenPath::Tree(path)) => {
            let disk = Disk::open(data)?;
            (disk.save(BackupJob { path: &path, ..job }).await?, path, Some(disk))
        }
        (Some(_), _) => {
            return Err(ExitError::usage("with --data, give the directory's path from the root of the tree"));
        }
        (None, path) => {
            let (remote, path) = resolve::path(&args.remote, &path).await?;
            (of_cluster(&remote, BackupJob { path: &path, ..job }).await?, path, None)
        }
    };
    let is_on_stdout = matches!(destination, ArchiveTarget::StandardOutput);
    destination.keep()?;
    warn_if_inside(args.to.as_deref().unwrap_or("/dev/stdout".as_ref()), saved.start.cluster);
    let details = disk.as_ref().map_or(json!({}), |disk| disk.details(&saved));
    report(&path, &saved, details, is_on_stdout, output)?;
    disk.map_or(Ok(()), |disk| disk.conclude(&saved))
}

fn warn_if_inside(archive: &Path, cluster: Uuid) {
    let found = archive.canonicalize().ok().and_then(|archive| MountedPath::if_known(&archive));
    if found.and_then(|found| found.mount.origin).is_some_and(|origin| origin.cluster == cluster.as_u128()) {
        console::warn(
            "the archive is in the cluster that it saves, and would be lost with it; move it to another disk",
        );
    }
}

/// The caller keeps the archive.
pub async fn of_cluster(remote: &Remote, job: BackupJob<'_>) -> ExitResult<Saved> {
    let cluster = remote.cluster().await?;
    let tree = remote.tree().await?;
    let save = async |tree: Client, entry| {
        let source = Source::Cluster(tree);
        let mut start = job.start(&source, cluster, remote.whole_path(job.path), entry).await?;
        start.since = job.since.map(|since| increment::entry(since, &start)).transpose()?;
        if let (Some(file), Some(since)) = (job.destination.file(), job.since) {
            increment::check_replaced(file, since, &start)?;
        }
        job.write(&source, start).await
    };
    if let Some(name) = job.snapshot {
        let snapshot = tree.snapshot(name).await?;
        tree.proxy.nodes().learn_members(tree.deadline()).await;
        return save(snapshot.client.clone(), snapshot.index()).await;
    }
    let view = Arc::new(keep_view(&tree, job.path).await?);
    let renewing = tokio::spawn(renew(view.clone(), remote.timeout));
    let saved = save(tree.as_of(view.clone()), view.at().0).await;
    renewing.abort();
    view.end().await;
    saved
}

async fn keep_view(tree: &Client, path: &TreePath) -> ExitResult<View> {
    match tree.proxy.view(tree.deadline()).await {
        Ok(Some(view)) => Ok(view),
        Ok(None) => Err(ExitError::failed(format!(
            "cannot back up {path}: the node serves too many backups; wait for one of them, or name another node with --node"
        ))),
        Err(Failure::Refused(Refusal::Unsupported)) => Err(ExitError::failed(format!(
            "cannot back up {path}: the node runs a release without backups; upgrade it, or name an upgraded \
             node with --node"
        ))),
        Err(failure) => Err(ExitError::call("back up", path, &failure)),
    }
}

async fn renew(view: Arc<View>, timeout: Duration) {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        if view.renew(Instant::now() + timeout).await.is_err() {
            return;
        }
    }
}

/// `details`: further fields of the JSON object.
fn report(path: &TreePath, saved: &Saved, mut details: Value, is_on_stdout: bool, output: Output) -> ExitResult {
    let Saved { start: Start { entry, since, .. }, members, bytes, omitted: Omitted { sockets, .. } } = *saved;
    if sockets > 0 {
        console::warn(&format!("{sockets} sockets were left out, because tar archives cannot contain them"));
    }
    for (key, number) in [("entry", Some(entry)), ("since", since), ("members", Some(members)), ("bytes", Some(bytes))]
    {
        details[key] = number.into();
    }
    let value = output::with_path(path, details);
    if !is_on_stdout {
        return output.show(&value, || entry.to_string());
    }
    let text = format!("keelfs: saved {path} as of entry {entry}: {members} names, {bytes} bytes");
    let _ = writeln!(stderr(), "{}", if output.json { value.to_string() } else { text });
    Ok(())
}
