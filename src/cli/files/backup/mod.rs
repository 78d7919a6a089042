//! `keelfs backup`: a tree as of one log entry, as an archive that any tar extracts.
//!
//! One node keeps the state of that entry ([`View`]) while clients continue to write. If that node fails, the backup
//! fails: no other node has the state. All nodes have a snapshot.
//!
//! An incomplete archive never looks complete. A file appears under its name only at the end, and the archive itself
//! ends with a checksum, which `keelfs restore` demands.

mod destination;
mod increment;

use crate::archive::{Compression, FORMAT, Start, Writer};
use crate::backup::save;
use crate::cli::args::BackupArgs;
use crate::cli::error::{CliResult, Exit, ExitError};
use crate::cli::output::{self, Output, Progress};
use crate::cli::remote::Remote;
use crate::client::Client;
use crate::fs::{LogIndex, Refusal};
use crate::text::plain;
use crate::volume::{Failure, View};
use destination::Destination;
use serde_json::json;
use std::io::{BufWriter, Write, stderr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the node is reminded of the view. The reader of the archive may be slow.
const RENEW_EVERY: Duration = Duration::from_secs(10);
const BUFFER_BYTES: usize = 1 << 20;

/// What the backup contains.
struct Saved {
    start: Start,
    members: u64,
    bytes: u64,
    sockets: u64,
}

pub async fn backup(args: BackupArgs, output: Output) -> CliResult {
    let compression = args.to.as_deref().map_or(Ok(Compression::None), Compression::of_name).map_err(|program| {
        ExitError::usage(format!(
            "cannot compress with {program}: end the name of the archive in .gz, .zst, .xz or .tar"
        ))
    })?;
    let destination = Destination::open(args.to.as_deref())?;
    let remote = Remote::new(&args.remote)?;
    let cluster = remote.cluster().await?;
    let tree = remote.tree().await?;
    let save = async |tree: &Client, entry| {
        let (path, of_snapshot) = (remote.whole_path(&args.path), args.snapshot.is_some());
        let mut start = Start { format: FORMAT, cluster, path, entry, since: None, of_snapshot };
        start.since = args.since.as_ref().map(|since| increment::entry(since, &start)).transpose()?;
        if let (Some(file), Some(since)) = (destination.file(), &args.since) {
            increment::check_replaced(file, since, &start)?;
        }
        write(&args, tree, start, (destination.writer(), compression)).await
    };
    let saved = if let Some(name) = &args.snapshot {
        let snapshot = tree.snapshot(name).await?;
        tree.volume.nodes().learn_members(tree.deadline()).await;
        save(&snapshot.client, snapshot.index()).await
    } else {
        let view = Arc::new(keep_view(&tree, &args).await?);
        let renewing = tokio::spawn(renew(view.clone(), remote.timeout));
        let saved = save(&tree.as_of(view.clone()), view.at().0).await;
        renewing.abort();
        view.end().await;
        saved
    };
    let (saved, is_on_stdout) = (saved?, matches!(destination, Destination::StandardOutput));
    destination.keep()?;
    report(&args, &saved, is_on_stdout, output)
}

async fn keep_view(tree: &Client, args: &BackupArgs) -> CliResult<View> {
    let path = &args.path;
    match tree.volume.view(tree.deadline()).await {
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

async fn write(
    args: &BackupArgs,
    tree: &Client,
    start: Start,
    (out, compression): (Box<dyn Write + Send + '_>, Compression),
) -> CliResult<Saved> {
    let unwritten = |error: std::io::Error| ExitError::failed(format!("cannot write the archive: {}", plain(&error)));
    let failed = |error: save::Error| match error {
        save::Error::Archive(error) => unwritten(error),
        save::Error::Call(path, Failure::Refused(Refusal::SessionEnded)) => ExitError::new(
            Exit::NoMajority,
            format!(
                "cannot read {path}: the node no longer keeps entry {}, because it was restarted, its disk is full, or the \
                 backup stood still for a minute; the archive is incomplete: start again",
                start.entry
            ),
        ),
        save::Error::Call(path, Failure::NoMajority) if args.snapshot.is_none() => ExitError::new(
            Exit::NoMajority,
            format!(
                "cannot read {path}: the node that keeps entry {} does not respond; the archive is incomplete: start again",
                start.entry
            ),
        ),
        save::Error::Call(path, Failure::Refused(Refusal::NoSuchInode)) if args.snapshot.is_some() => ExitError::new(
            Exit::NotFound,
            format!("cannot read {path}: the snapshot was deleted; the archive is incomplete"),
        ),
        save::Error::Call(path, failure) => ExitError::call("back up", path, &failure),
        save::Error::NotDirectory => ExitError::failed(format!("cannot back up {}: it is not a directory", args.path)),
    };
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, compression.encoder(out).map_err(unwritten)?);
    let (mut writer, mut progress) = (Writer::new(&mut out, &start).map_err(unwritten)?, Progress::new());
    let show = &mut |members, bytes| progress.count("saving", members, bytes);
    let sockets = save::save(tree, (&args.path, start.since.map(LogIndex)), &mut writer, show).await.map_err(failed)?;
    let (members, bytes) = (writer.members, writer.bytes);
    let finished = writer.finish().and_then(|()| out.into_inner()?.finish()?.flush());
    finished.map_err(unwritten)?;
    Ok(Saved { start, members, bytes, sockets })
}

fn report(args: &BackupArgs, saved: &Saved, is_on_stdout: bool, output: Output) -> CliResult {
    let Saved { start: Start { entry, since, .. }, members, bytes, sockets } = *saved;
    if sockets > 0 {
        output::warn(&format!("{sockets} sockets were left out, because tar archives cannot contain them"));
    }
    let value =
        output::with_path(&args.path, json!({ "entry": entry, "since": since, "members": members, "bytes": bytes }));
    if !is_on_stdout {
        return output.show(&value, || entry.to_string());
    }
    let text = format!("keelfs: saved {} as of entry {entry}: {members} names, {bytes} bytes", args.path);
    let _ = writeln!(stderr(), "{}", if output.json { value.to_string() } else { text });
    Ok(())
}
