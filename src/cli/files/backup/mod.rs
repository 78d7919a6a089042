//! `keelfs backup`: saves a directory in an archive that any tar extracts.
//!
//! An incomplete archive never looks complete. Its file has a temporary name until the end, and `keelfs restore`
//! demands the final checksum.

mod disk;

use crate::cli::args::{BackupArgs, GivenPath};
use crate::cli::output::{self, Output};
use crate::cli::resolve;
use disk::Disk;
use keelfs_archive::{Compression, Start};
use keelfs_backup::save::Omitted;
use keelfs_client::TreePath;
use keelfs_machine::backup::{ArchiveTarget, BackupJob, Saved, of_cluster};
use keelfs_machine::console;
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::mounted_path::MountedPath;
use serde_json::{Value, json};
use std::io::{Write, stderr};
use std::path::Path;
use uuid::Uuid;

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
    // Each arm below replaces the placeholder `path`.
    let job = BackupJob {
        path: &TreePath::root(),
        snapshot: args.snapshot.as_deref(),
        since: args.since.as_ref(),
        destination: &destination,
        compression,
    };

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
    destination.keep()?;

    // Standard output may be redirected to a file in a mount.
    warn_if_inside(args.to.as_deref().unwrap_or("/dev/stdout".as_ref()), saved.start.cluster);
    let details = disk.as_ref().map_or(json!({}), |disk| disk.details(&saved));
    report(&path, &saved, details, is_on_stdout, output)?;
    match disk {
        Some(disk) => disk.conclude(&saved),
        None => Ok(()),
    }
}

fn warn_if_inside(archive: &Path, cluster: Uuid) {
    let found = archive.canonicalize().ok().and_then(|archive| MountedPath::if_known(&archive));
    if found.and_then(|found| found.mount.origin).is_some_and(|origin| origin.cluster == cluster.as_u128()) {
        console::warn(
            "the archive is in the cluster that it saves, and would be lost with it; move it to another disk",
        );
    }
}

/// `details` has further fields for the JSON object.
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
