//! `keelfs snapshot` with its subcommands, and `keelfs history`, which lists the versions of a file in all snapshots.

use super::restore::Terminal;
use super::restore::report;
use super::stat::{kind, rfc3339};
use crate::cli::access::{self, Change};
use crate::cli::args::{DiffArgs, PathArgs, ScheduleArgs, SnapshotCommand, SnapshotRestoreArgs};
use crate::cli::output::{self, Output, columns, duration, for_stdout, with_path};
use crate::cli::{paths, resolve};
use keelfs_base::text::{printable, size};
use keelfs_client::restore::Tolerated;
use keelfs_client::{
    Client, Difference, Error, ErrorKind, Existing, FileVersion, OptionNames, Schedule, Snapshot, TreePath,
};
use keelfs_fs::FileKind;
use keelfs_machine::console::{self, Progress};
use keelfs_machine::error::ExitResult;
use keelfs_machine::remote::Remote;
use keelfs_node::signals::Signals;
use serde_json::{Value, json};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The library puts these names into its errors and warnings.
const FLAGS: OptionNames =
    OptionNames { to: "--to", missing: "--missing", replace: "--replace", no_expiry: "--no-expiry" };

pub async fn run(subcommand: SnapshotCommand, output: Output) -> ExitResult {
    use SnapshotCommand::*;
    let remote_args = match &subcommand {
        Create(args) | Delete(args) => &args.remote,
        List(remote) => remote,
        Diff(args) => &args.snapshot.remote,
        Restore(args) => &args.snapshot.remote,
        Schedule(args) => &args.remote,
        Limit(args) => &args.remote,
    };
    let given = match &subcommand {
        Restore(args) => [&args.path].into_iter().chain(&args.to).collect(),
        _ => Vec::new(),
    };
    let (remote, paths) = resolve::all(remote_args, given).await?;
    if let Restore(args) = &subcommand {
        check_restore_paths(&remote, args, &paths[0], paths.get(1)).await?;
    }

    let work = async |tree: &Client| match &subcommand {
        Create(args) => {
            let index = tree.create_snapshot(&args.name).await?;
            output.show(&json!({ "name": args.name, "index": index }), || index.to_string())
        }
        Delete(args) => {
            tree.delete_snapshot(&args.name).await?;
            if output.json { output.show(&json!({ "deleted": args.name }), String::new) } else { Ok(()) }
        }
        List(_) => list(tree, output).await,
        Diff(args) => diff(tree, args, output).await,
        Restore(args) => Box::pin(restore(tree, args, &paths[0], paths.get(1), output)).await,
        Schedule(args) => schedule(tree, args, output).await,
        Limit(args) => {
            if let Some(bytes) = args.size {
                tree.set_snapshot_memory_limit(bytes).await?;
            }
            let bytes = tree.snapshot_memory_limit().await?;
            output.show(&json!({ "memory_bytes_max": bytes }), || size(bytes))
        }
    };
    remote.with_tree(work).await
}

/// `elsewhere` is the target in `--to`.
async fn check_restore_paths(
    remote: &Remote,
    args: &SnapshotRestoreArgs,
    path: &TreePath,
    elsewhere: Option<&TreePath>,
) -> ExitResult {
    Box::pin(resolve::check_link(remote, &args.path, path)).await?;
    if let Some(to) = &args.to {
        let advice = "use `keelfs read` or `keelfs backup` with --snapshot";
        Box::pin(resolve::check_target(remote, &args.path, path, to, advice)).await?;
    }
    if !args.dry_run {
        let (given, target) = match (&args.to, elsewhere) {
            (Some(given), Some(elsewhere)) => (given, elsewhere),
            _ => (&args.path, path),
        };
        access::check(remote, given, target, Change::Restore).await?;
    }
    Ok(())
}

/// The sizes are `None` if the certificate does not allow asking for them.
struct ListedSnapshot {
    snapshot: Snapshot,
    disk_bytes: Option<u64>,
    memory_bytes: Option<u64>,
}

async fn listed_snapshots(tree: &Client) -> Result<Vec<ListedSnapshot>, Error> {
    match tree.snapshot_usage().await {
        Ok(usages) => {
            let listed = usages.into_iter().map(|usage| ListedSnapshot {
                snapshot: usage.snapshot,
                disk_bytes: Some(usage.disk_bytes),
                memory_bytes: Some(usage.memory_bytes),
            });
            Ok(listed.collect())
        }
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            let without_sizes = |snapshot| ListedSnapshot { snapshot, disk_bytes: None, memory_bytes: None };
            Ok(tree.snapshots().await?.into_iter().map(without_sizes).collect())
        }
        Err(error) => Err(error),
    }
}

async fn list(tree: &Client, output: Output) -> ExitResult {
    if let Some((what, advice)) = tree.hidden_snapshots().await {
        console::warn(&format!("{what}; {advice}"));
    }
    let all = listed_snapshots(tree).await?;
    let objects = all.iter().map(|ListedSnapshot { snapshot, disk_bytes, memory_bytes }| {
        json!({
            "name": snapshot.name(), "index": snapshot.index(), "time": rfc3339(snapshot.entry.time),
            "schedule": snapshot.schedule(), "disk_bytes": disk_bytes, "memory_bytes": memory_bytes,
        })
    });
    let rows = all.iter().map(|ListedSnapshot { snapshot, disk_bytes, memory_bytes }| {
        [
            snapshot.name().into(),
            rfc3339(snapshot.entry.time),
            snapshot.index().to_string(),
            snapshot.schedule().unwrap_or("-").into(),
            disk_bytes.map_or("-".into(), size),
            memory_bytes.map_or("-".into(), size),
        ]
    });
    let table = columns(["NAME", "TIME", "INDEX", "SCHEDULE", "DISK", "MEMORY"], rows.collect());
    output.show(&objects.collect::<Value>(), || if all.is_empty() { "no snapshots".into() } else { table })
}

async fn diff(tree: &Client, args: &DiffArgs, output: Output) -> ExitResult {
    let other = if let Some(name) = &args.other { Some(tree.snapshot(name).await?) } else { None };
    let all = tree.snapshot(&args.snapshot.name).await?.diff(other.as_ref()).await?;
    if output.json {
        return output.show(&all.iter().map(difference_json).collect::<Value>(), String::new);
    }
    let lines: String = all.iter().map(difference_line).collect();
    console::raw(lines.as_bytes()).map(drop)
}

fn difference_json(difference: &Difference) -> Value {
    let (change, paths) = word_and_paths(difference);
    let mut object = json!({ "change": change, "kind": kind(difference.file) });
    for (key, path) in ["path", "from"].into_iter().zip(paths) {
        object = output::with_bytes(key, path, object);
    }
    object
}

fn difference_line(difference: &Difference) -> String {
    let (change, paths) = word_and_paths(difference);
    let paths: Vec<_> = paths.map(printable).collect();
    format!("{change}\t{}\n", paths.join("\t"))
}

fn word_and_paths(difference: &Difference) -> (&'static str, impl Iterator<Item = &[u8]>) {
    let (change, from) = difference.kind.word_and_former_path();
    (change, [&difference.path].into_iter().chain(from).map(|path| Path::as_os_str(path).as_bytes()))
}

async fn restore(
    tree: &Client,
    args: &SnapshotRestoreArgs,
    path: &TreePath,
    elsewhere: Option<&TreePath>,
    output: Output,
) -> ExitResult {
    let snapshot = tree.snapshot(&args.snapshot.name).await?;
    let (from, to) = &restored_paths(&snapshot.client, tree, path, elsewhere).await?;
    let source_kind = snapshot.metadata(from).await.ok().map(|found| found.kind());
    if source_kind.is_some_and(|kind| kind != FileKind::Directory) {
        paths::check_file(&snapshot.client, path).await?;
        paths::check_file(tree, elsewhere.unwrap_or(path)).await?;
    }
    let is_link = source_kind == Some(FileKind::Symlink);

    // Collect all that will be reported first, because running the restore consumes it.
    let restore =
        snapshot.prepare_restore(from, to, Existing::of(args.replace, args.missing), args.no_expiry, &FLAGS).await?;
    if !args.delete_expiring {
        restore.check_expiring("--delete-expiring").await?;
    }
    let effects = if args.dry_run || args.missing { Some(restore.effects().await?) } else { None };
    let mut warnings = restore.warnings(&FLAGS);
    if is_link {
        warnings.push(format!("{from} is a symbolic link; what it leads to is not restored"));
    }
    let name_count = restore.count();
    let deleted_files_filter = restore.deleted_files_filter.clone();
    let mut object = json!({ "snapshot": snapshot.name(), "entry": snapshot.index(), "members": name_count });
    if let Some(missing) = &restore.missing {
        object["left_out"] =
            missing.left_out.iter().map(|(path, why)| with_path(path, json!({ "why": why }))).collect();
        object["mixed"] = missing.is_mixed.into();
    }

    // A database that runs in the target can damage the restored files.
    let mut tolerated = Tolerated::Nobody;
    if args.replace {
        tolerated = report::check_users_except(tree, to, restore.kept(), args.force, args.dry_run).await?;
    }
    if !args.dry_run {
        let mut progress = Progress::new();
        let bytes_copied = 0;
        let show_progress = move |names_so_far| progress.count("restoring", names_so_far, bytes_copied);
        restore.run(tolerated, &mut Terminal(Signals::listen()?), show_progress).await?;
    }

    match &effects {
        Some(effects) if output.json => object["changes"] = report::objects(effects),
        Some(effects) => report::print(effects)?,
        None => {}
    }
    for warning in &warnings {
        console::warn(warning);
    }
    if args.dry_run {
        object["dry_run"] = true.into();
        return output.show(&with_path(to, object), || report::summary(&effects.unwrap_or_default()));
    }
    let has_replaced = args.replace && !is_link;
    object["still_used_by"] = report::warn_of_users(tree, &deleted_files_filter, has_replaced).await.into();
    output.show(&with_path(to, object), || {
        let to = for_stdout(to.as_bytes());
        let name = snapshot.name();
        if args.missing {
            format!("{to}: missing names restored from {name}: {name_count}")
        } else {
            format!("{to} is restored from {name}")
        }
    })
}

/// The path to restore from in the snapshot `old`, and the path to restore to in the `live` tree.
///
/// `path` may be a symbolic link in the snapshot, such as `/current` with the target `v1`:
///
/// * Normally `/v1` is restored, because `read` and `history` show that file for `/current`.
/// * If the link has since been removed or redirected, restoring `/v1` would not bring back what `/current` showed. So
///   the link itself is restored, unless `--to` is given.
/// * If the link leads to no file of the snapshot, the link itself is restored.
async fn restored_paths(
    old: &Client,
    live: &Client,
    path: &TreePath,
    to: Option<&TreePath>,
) -> ExitResult<(TreePath, TreePath)> {
    let failed = |error: Error| error.during("restore", path);
    let old_destination = old.target_or_link(path).await.map_err(failed)?;
    if let Some(to) = to {
        return Ok((old_destination, paths::followed_above(live, "restore", to).await?));
    }

    let named = paths::followed_above(old, "restore", path).await?;
    let restored = match live.real_path(&named).await {
        Ok(live_destination) if live_destination == old_destination => old_destination,
        Err(error) if error.kind() == ErrorKind::Unavailable => return Err(failed(error).into()),
        _ => named,
    };
    Ok((restored.clone(), restored))
}

async fn schedule(tree: &Client, args: &ScheduleArgs, output: Output) -> ExitResult {
    match (&args.name, args.every.zip(args.keep)) {
        (Some(name), Some((every, keep))) => tree.set_schedule(name, every, keep).await?,
        (Some(name), None) if args.off => tree.remove_schedule(name).await?,
        _ => {}
    }
    let all = tree.schedules().await?;
    let objects = all.iter().map(|Schedule { name, every, keep, failure, .. }| {
        json!({ "name": name, "every_seconds": every.as_secs(), "keep": keep, "failure": failure })
    });
    let rows = all.iter().cloned().map(|Schedule { name, every, keep, failure, .. }| {
        [name, duration(every), keep.to_string(), failure.unwrap_or("-".into())]
    });
    let table = columns(["SCHEDULE", "EVERY", "KEEP", "FAILURE"], rows.collect());
    output.show(&objects.collect::<Value>(), || if all.is_empty() { "no schedules".into() } else { table })
}

pub async fn history(args: PathArgs, output: Output) -> ExitResult {
    let (remote, path) = resolve::path(&args.remote, &args.path).await?;
    Box::pin(resolve::check_link(&remote, &args.path, &path)).await?;
    let tree = remote.tree().await?;
    let follows_links = true;
    let all = tree.versions(path.as_ref(), follows_links).await?;
    let objects = all.iter().map(|FileVersion { metadata: file, snapshots, is_current, .. }| {
        json!({
            "version": file.version(), "size": file.size(), "mtime": rfc3339(file.0.mtime), "kind": kind(file.kind()),
            "snapshots": snapshots.iter().map(Snapshot::name).collect::<Vec<_>>(), "current": is_current,
        })
    });
    let rows = all.iter().map(|FileVersion { metadata: file, snapshots, is_current, .. }| {
        let names: Vec<_> = snapshots.iter().map(Snapshot::name).chain(is_current.then_some("(now)")).collect();
        let found_in =
            if let [first, _, .., last] = names[..] { format!("{first} … {last}") } else { names.join(", ") };
        let size = if file.kind() == FileKind::Symlink { "link".into() } else { file.size().to_string() };
        [file.version().to_string(), size, rfc3339(file.0.mtime), found_in]
    });
    output.show(&objects.collect::<Value>(), || columns(["VERSION", "SIZE", "MODIFIED", "IN"], rows.collect()))
}
