//! `keelfs restore`: load a backup, or any other tar archive, into the tree.
//!
//! The input is a full backup with its incremental backups, or one archive of another program. The *members* of the
//! archives (their files, directories and links) are first created in a hidden directory ([`Staging`]). They get to
//! the target only if all archives are intact.
//!
//! A backup begins with a header, its *start*, which says what was saved, and as of which log entry.
//!
//! [`keelfs_client::restore`] does the work. [`sources`] opens and reads the archives, [`guard`] refuses a restore that
//! would probably delete more than the user intends, and [`report`] tells the effects.

mod guard;
pub mod report;
mod sources;

use crate::cli::access::{self, Change};
use crate::cli::args::RestoreArgs;
use crate::cli::output::{self, Output};
use crate::cli::resolve;
use keelfs_archive::{Item, SavedSchedule};
use keelfs_client::restore::{Failed, Observer, Plan, Preview, Staging, Top, Upload, check_archive_of_snapshot};
use keelfs_client::{Client, Error, Existing, TreePath};
use keelfs_machine::console::{self, Progress};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::remote::Remote;
use keelfs_node::signals::Signals;
use serde_json::json;
use sources::OpenArchive;
use std::time::Duration;

pub async fn restore(args: RestoreArgs, output: Output) -> ExitResult {
    let (remote, mut paths) = resolve::all(&args.remote, &args.path).await?;
    let sources = sources::open_all(&args)?;
    // The target is optional, so `paths` has one path or none.
    let path = paths.pop().unwrap_or_else(TreePath::root);
    if let Some(given) = &args.path
        && !args.dry_run
    {
        access::check(&remote, given, &path, Change::Restore).await?;
    }
    remote.with_tree(async |tree| Box::pin(run(&remote, tree, &args, &path, sources, output)).await).await
}

/// Restores the archives `sources` into the target `path`.
async fn run(
    remote: &Remote,
    tree: &Client,
    args: &RestoreArgs,
    path: &TreePath,
    mut sources: Vec<OpenArchive>,
    output: Output,
) -> ExitResult {
    // The first archive says what was saved, and the last one says as of which entry the files are restored. An archive
    // of another program has no start.
    let first_start = sources.first().and_then(|source| source.start.clone());
    let last_start = sources.last().and_then(|source| source.start.clone());
    let entry = last_start.as_ref().map(|start| start.entry);

    // Check the target before anything is changed. `plan.old_names` lists what the target contains now.
    let is_backup = first_start.is_some();
    let mut plan = Plan::new(tree, path, is_backup).await?;
    guard::check(remote, args, path, &plan.old_names, first_start.as_ref()).await?;
    let replaces_files = !plan.old_names.is_empty();
    let was_saved_here =
        first_start.as_ref().is_some_and(|start| guard::saved_path(start, args) == remote.whole_path(path));
    let is_of_snapshot = last_start.as_ref().is_some_and(|start| start.of_snapshot);
    if was_saved_here && is_of_snapshot && !args.delete_expiring {
        check_archive_of_snapshot(tree, path, "--delete-expiring").await?;
    }
    if args.replace {
        // Programs such as databases may still be using the files that would be replaced.
        plan.tolerated = report::check_users(tree, path, args.force, args.dry_run).await?;
    }

    if let Some(directory) = &args.only {
        sources = sources::select(sources, directory).await?;
    }
    for source in &mut sources {
        source.drops_expiries = args.no_expiry;
    }
    if args.dry_run {
        return dry_run(tree, path, entry, sources, output).await;
    }

    let archives = sources.len();
    let mut terminal = Terminal(Signals::listen()?);

    // A program that still has an old file open after the restore does not see the restored file. This filter selects
    // the old files, so that `warn_of_users` below can name the mounts that still use them. Even a missing target may
    // have old files: if the backup was made of this path, somebody may have deleted the target while it was in use.
    let deleted_files_filter = plan.deleted_files_filter(was_saved_here);

    let existing = if args.replace { Existing::Replace } else { Existing::Refuse };
    let staging = Staging::create(tree, plan, existing, console::warn).await?;
    // Let the upload fail as soon as it exceeds a limit of the target, such as a quota. With several archives, that
    // would be too early, because a later archive may delete the excess. The limits are then checked only when the
    // restored tree becomes visible. `--only` is an exception, because it skips the files that would be deleted again.
    let checks_limits = archives == 1 || args.only.is_some();
    let upload = staging.upload(checks_limits);
    let mut expired = 0;
    let members = Box::pin(staging.complete(load(upload, sources, &mut expired), &mut terminal)).await?;

    report::warn_of_expired(expired);
    let users = report::warn_of_users(tree, &deleted_files_filter, replaces_files).await;
    if args.schedules {
        let schedules = last_start.map(|start| start.schedules).unwrap_or_default();
        restore_schedules(tree, path, &schedules).await?;
    }
    let object = json!({ "entry": entry, "members": members, "expired": expired, "still_used_by": users });
    output.show(&output::with_path(path, object), || {
        let as_of = entry.map(|entry| format!(" as of entry {entry}")).unwrap_or_default();
        let in_archives = if archives > 1 { format!(" in {archives} archives") } else { String::new() };
        format!("{} is restored{as_of}: {members} names{in_archives}", output::for_stdout(path.as_bytes()))
    })
}

/// Reads the archives, and prints what their restore would change.
async fn dry_run(
    tree: &Client,
    path: &TreePath,
    entry: Option<u64>,
    sources: Vec<OpenArchive>,
    output: Output,
) -> ExitResult {
    let mut preview = Preview::default();
    for source in sources {
        let name = source.name.clone();
        let mut items = source.read();
        while let Some(item) = items.next().await? {
            preview.add(item).map_err(|failed| failed.in_archive(&name))?;
        }
    }
    let expired = preview.expired_files();
    let effects = preview.effects(tree, path).await.map_err(|failure| ExitError::call("compare", path, &failure))?;
    if !output.json {
        report::print(&effects)?;
    }
    report::warn_of_expired(expired);
    let object = json!({ "entry": entry, "dry_run": true, "expired": expired, "changes": report::objects(&effects) });
    output.show(&output::with_path(path, object), || report::summary(&effects))
}

/// `--schedules`: sets the schedules of snapshots that the backup has saved. `path` is only for an error message.
async fn restore_schedules(tree: &Client, path: &TreePath, schedules: &[SavedSchedule]) -> ExitResult {
    if schedules.is_empty() {
        console::warn("the archive has no schedules of snapshots");
    }
    for SavedSchedule { name, every_ns, keep } in schedules {
        let set = tree.set_schedule(name, Duration::from_nanos(*every_ns), *keep).await;
        set.map_err(|error| error.and(&format!("{path} is restored")))?;
    }
    Ok(())
}

/// A signal, such as that of Ctrl-C, interrupts a restore, and the warnings of a restore go to standard error.
pub struct Terminal(pub Signals);

impl Observer for Terminal {
    async fn interrupted(&mut self) {
        self.0.next().await;
    }

    fn warn(text: &str) {
        console::warn(text);
    }
}

/// Create everything in the hidden directory, and verify the archives. Returns the number of members, and the
/// attributes that the target itself gets at the end ([`Top`]). `expired` gets the number of files that have expired
/// since the backup.
async fn load(mut upload: Upload, sources: Vec<OpenArchive>, expired: &mut usize) -> Result<(u64, Top), Error> {
    let mut members = 0;
    let mut bytes = 0;
    // This outlives the loop, because an error of `upload.finish` is reported under the name of the last archive.
    let mut archive_name = String::new();
    let mut progress = Progress::new();
    for source in sources {
        archive_name.clone_from(&source.name);
        let failed = |failed: Failed| failed.in_archive(&archive_name);
        let mut items = source.read();
        while let Some(item) = items.next().await? {
            members += u64::from(matches!(item, Item::Member(..)));
            bytes += sources::data_bytes(&item);
            upload.add(item).await.map_err(failed)?;
            progress.count("restoring", members, bytes);
        }
        upload.end_archive().await.map_err(failed)?;
    }
    *expired = upload.expired_files();
    let top = upload.finish().await.map_err(|failed| failed.in_archive(&archive_name))?;
    Ok((members, top))
}
