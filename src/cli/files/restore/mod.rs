//! `keelfs restore`: load a backup, or any other tar archive, into the tree. [`keelfs_client::restore`] does the work.

mod guard;
pub mod report;
mod sources;

use crate::cli::access::{self, Change};
use crate::cli::args::RestoreArgs;
use crate::cli::output::{self, Output};
use crate::cli::resolve;
use keelfs_archive::{Item, SavedSchedule};
use keelfs_client::restore::{
    Expired, ExpiryOptions, Failed, Observer, Plan, Preview, Staging, Upload, check_archive_of_snapshot,
};
use keelfs_client::{Client, Error, Existing, TreePath};
use keelfs_machine::console::{self, Progress};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::remote::Remote;
use keelfs_node::signals::Signals;
use serde_json::json;
use sources::OpenArchive;
use std::time::Duration;

const EXPIRY_OPTIONS: ExpiryOptions = ExpiryOptions { no_expiry: "--no-expiry", delete_expiring: "--delete-expiring" };

pub async fn restore(args: RestoreArgs, output: Output) -> ExitResult {
    let (remote, mut paths) = resolve::all(&args.remote, &args.path).await?;
    let sources = sources::open_all(&args)?;
    let path = paths.pop().unwrap_or_else(TreePath::root);
    if let Some(given) = &args.path
        && !args.dry_run
    {
        access::check(&remote, given, &path, Change::Restore).await?;
    }
    remote.with_tree(async |tree| Box::pin(run(&remote, tree, &args, &path, sources, output)).await).await
}

async fn run(
    remote: &Remote,
    tree: &Client,
    args: &RestoreArgs,
    path: &TreePath,
    mut sources: Vec<OpenArchive>,
    output: Output,
) -> ExitResult {
    // The first archive says what was saved, and the last one says as of which entry the files are restored.
    let first_start = sources.first().and_then(|source| source.start.clone());
    let last_start = sources.last().and_then(|source| source.start.clone());
    let entry = last_start.as_ref().map(|start| start.entry);

    let is_backup = first_start.is_some();
    let mut plan = Plan::new(tree, path, is_backup).await?;
    guard::check(remote, args, path, &plan.old_names, first_start.as_ref()).await?;
    let replaces_files = !plan.old_names.is_empty();
    let was_saved_here =
        first_start.as_ref().is_some_and(|start| guard::saved_path(start, args) == remote.whole_path(path));
    if let Some(start) = &last_start
        && was_saved_here
        && start.of_snapshot
        && !args.delete_expiring
    {
        check_archive_of_snapshot(tree, path, start, EXPIRY_OPTIONS.delete_expiring).await?;
    }
    plan.inherits_expiry = !was_saved_here && !args.no_expiry;
    if args.replace {
        plan.tolerated = report::check_users(tree, path, args.force, args.dry_run).await?;
    }

    if let Some(directory) = &args.only {
        sources = sources::select(sources, directory).await?;
    }
    for source in &mut sources {
        source.drops_expiries = args.no_expiry;
    }
    let check_renewed = async |expired: &Expired| {
        if args.delete_expiring { Ok(()) } else { expired.check_none_renewed(tree, path, &EXPIRY_OPTIONS).await }
    };
    if args.dry_run {
        let preview = preview(sources).await?;
        let expired = preview.expired(&plan);
        check_renewed(&expired).await?;
        return show_dry_run(tree, path, entry, preview, expired.files(), output).await;
    }

    let archives = sources.len();
    let mut terminal = Terminal(Signals::listen()?);

    // If the backup was made of this path, even a missing target may have old files that are still in use.
    let deleted_files_filter = plan.deleted_files_filter(was_saved_here);

    let existing = if args.replace { Existing::Replace } else { Existing::Refuse };
    let staging = Staging::create(tree, plan, existing, console::warn).await?;
    // With several archives, a later one may delete what exceeds a limit. But `--only` skips the files that would be
    // deleted again.
    let checks_limits = archives == 1 || args.only.is_some();
    let mut upload = staging.upload(checks_limits);
    let mut expired = 0;
    let fill = async {
        let (members, last_archive) = load(&mut upload, sources).await?;
        let expired_names = upload.choose_expiries();
        check_renewed(&expired_names).await?;
        expired = expired_names.files();
        let top = upload.finish().await.map_err(|failed| failed.in_archive(&last_archive))?;
        Ok((members, top))
    };
    let members = Box::pin(staging.complete(fill, &mut terminal)).await?;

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

async fn preview(sources: Vec<OpenArchive>) -> ExitResult<Preview> {
    let mut preview = Preview::default();
    for source in sources {
        let name = source.name.clone();
        let mut items = source.read();
        while let Some(item) = items.next().await? {
            preview.add(item).map_err(|failed| failed.in_archive(&name))?;
        }
    }
    Ok(preview)
}

async fn show_dry_run(
    tree: &Client,
    path: &TreePath,
    entry: Option<u64>,
    preview: Preview,
    expired: usize,
    output: Output,
) -> ExitResult {
    let effects = preview.effects(tree, path).await.map_err(|failure| ExitError::call("compare", path, &failure))?;
    if !output.json {
        report::print(&effects)?;
    }
    report::warn_of_expired(expired);
    let object = json!({ "entry": entry, "dry_run": true, "expired": expired, "changes": report::objects(&effects) });
    output.show(&output::with_path(path, object), || report::summary(&effects))
}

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

pub struct Terminal(pub Signals);

impl Observer for Terminal {
    async fn interrupted(&mut self) {
        self.0.next().await;
    }

    fn warn(text: &str) {
        console::warn(text);
    }
}

/// Fills the hidden directory, and verifies the archives. Returns the number of members, and the name of the last
/// archive.
async fn load(upload: &mut Upload, sources: Vec<OpenArchive>) -> Result<(u64, String), Error> {
    let mut members = 0;
    let mut bytes = 0;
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
    Ok((members, archive_name))
}
