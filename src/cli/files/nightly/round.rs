//! One run of the nightly backup: save, verify, and only then delete.

use super::report::{report, report_to};
use super::settings::{self, LastRun};
use crate::archive::Compression;
use crate::backup::nightly::record::{Record, Records};
use crate::backup::nightly::{Plan, Pruning, Subject, check_cluster, check_intact};
use crate::backup::series::{Archive, Series, remove, start_of};
use crate::backup::verify;
use crate::cli::args::{NightlyRunArgs, Since};
use crate::cli::files::backup::{self, ArchiveTarget, BackupJob};
use crate::cli::files::verify::progress;
use crate::cli::find;
use crate::cli::output::Output;
use crate::client::{Client, Lock, TreePath};
use crate::machine::console::{shell_word, warn};
use crate::machine::error::{Exit, ExitError, ExitResult};
use crate::machine::remote::Remote;
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// How long another machine may take for its backup. Its service ends earlier.
const LOCK_WAIT: Duration = Duration::from_secs(24 * 3600);

/// What a run has done.
struct RoundOutcome {
    newest: PathBuf,
    /// This run has made it. If not, no backup was due.
    is_own: bool,
    deleted: usize,
}

pub async fn run(args: &NightlyRunArgs, output: Output) -> ExitResult {
    let Some(plan) = settings::load()? else {
        return Err(ExitError::failed(
            "the nightly backup is off on this machine: turn it on with `keelfs nightly on DIR`",
        ));
    };
    let mut last_run = LastRun::load();
    let done = with_lock(args, &plan, &mut last_run).await;
    last_run.failure = done.as_ref().err().map(|error| error.message.clone());
    let recorded = last_run.save();
    if done.is_err()
        && let Ok(remote) = find::cluster(&args.remote)
    {
        report_to(&remote, &plan, |record| record.has_failed = true).await;
    }
    let RoundOutcome { newest, is_own, deleted } = done?;
    recorded?;
    output.show(&json!({ "archive": newest.to_string_lossy(), "made": is_own, "deleted": deleted }), || {
        match (is_own, deleted) {
            (false, _) => format!("no backup is due after {}", newest.display()),
            (true, 0) => format!("saved and verified {}", newest.display()),
            (true, 1) => format!("saved and verified {}; deleted 1 old archive", newest.display()),
            (true, _) => format!("saved and verified {}; deleted {deleted} old archives", newest.display()),
        }
    })
}

async fn with_lock(args: &NightlyRunArgs, plan: &Plan, last_run: &mut LastRun) -> ExitResult<RoundOutcome> {
    // A machine whose directory hangs must not keep the others waiting.
    if Series::open(&plan.directory).is_err() {
        settings::mount_missing(&plan.directory)?;
        Series::open(&plan.directory)?;
    }
    let remote = find::cluster(&args.remote)?;
    let work = async |tree: &Client| {
        let lock = tree.lock_root(LOCK_WAIT).await?;
        let done = Round { remote: &remote, plan, tree, lock: &lock }.run(last_run, args).await;
        lock.unlock().await;
        // As an error of the tree, a full directory would get the advice for a full cluster.
        Ok(done)
    };
    remote.with_all_nodes(work).await?
}

struct Round<'a> {
    remote: &'a Remote,
    plan: &'a Plan,
    tree: &'a Client,
    lock: &'a Lock,
}

impl Round<'_> {
    async fn run(&self, last_run: &mut LastRun, args: &NightlyRunArgs) -> ExitResult<RoundOutcome> {
        let mut series = Series::open(&self.plan.directory)?;
        let cluster = self.remote.cluster().await?;
        check_cluster(&series, cluster)?;
        let path = self.remote.whole_path(&TreePath::root());
        if let Some(newest) = series.archives.last()
            && args.if_due
            && last_run.archive.as_ref() != Some(&newest.path)
            && self.plan.is_recent(newest, SystemTime::now())
            && start_of(&newest.path).is_ok_and(|start| start.cluster == cluster && start.path == path)
        {
            report(self.tree, self.plan, |record| note_success(record, newest)).await;
            return Ok(RoundOutcome { newest: newest.path.clone(), is_own: false, deleted: 0 });
        }
        series.unfinished.iter().try_for_each(|file| remove(file))?;
        let new = if args.full { self.save(&series, None).await? } else { self.save_next(&series, cluster).await? };
        last_run.archive = Some(new.path.clone());
        let note_own = |record: &mut Record| {
            note_success(record, &new);
            record.made = Some(new.name());
        };
        report(self.tree, self.plan, note_own).await;
        series.archives.push(new.clone());
        Ok(RoundOutcome { newest: new.path, is_own: true, deleted: self.prune(&series)? })
    }

    /// Continue the newest chain, or begin a new one.
    async fn save_next(&self, series: &Series, cluster: Uuid) -> ExitResult<Archive> {
        let root = TreePath::root();
        let records = Records::load(self.tree).await.map_err(|failure| ExitError::call("back up", &root, &failure))?;
        let subject = Subject { cluster, path: self.remote.whole_path(&root), records };
        let base = self.plan.base(series, &subject, &mut progress());
        // After a short chain, more than `keep` chains stay, and may take the space of the next full backup. Only further
        // backups make the oldest chain old enough to go.
        let has_extra_chains = series.chains().len() > self.plan.keep as usize;
        let may_postpone = base == Ok(None) && has_extra_chains;
        let base = base.inspect_err(|why| warn(&format!("{why}; a full backup begins a new chain")));
        let saved = self.save(series, base.unwrap_or_default()).await;
        if let Err(error) = &saved
            && may_postpone
            && let Ok(base @ Some(_)) = self.plan.with_longest_chains().base(series, &subject, &mut progress())
        {
            warn(&format!("{}; the full backup is postponed, and the newest chain continues", error.message));
            return self.save(series, base).await;
        }
        if saved.is_err() && has_extra_chains {
            warn(&format!(
                "more than --keep chains stay, because some are short or damaged; if space is lacking, delete one, but \
                 first see with `keelfs verify {}` which are intact",
                shell_word(&self.plan.directory)
            ));
        }
        saved
    }

    /// Without a base, this makes a full backup.
    async fn save(&self, series: &Series, base: Option<PathBuf>) -> ExitResult<Archive> {
        let archive = series.next_archive(SystemTime::now(), base.is_none());
        let since = base.map(Since::Archive);
        let destination = ArchiveTarget::open(Some(&archive.path))?;
        let (path, since) = (&TreePath::root(), since.as_ref());
        let job = BackupJob { path, snapshot: None, since, destination: &destination, compression: Compression::Zstd };
        backup::of_cluster(self.remote, job).await?;
        destination.keep_if(|written| {
            check_intact(&verify::of_file(written, &mut progress())?)?;
            self.check_lock()
        })?;
        Ok(archive)
    }

    /// Delete the chains that are too many. Returns the number of their archives.
    fn prune(&self, series: &Series) -> ExitResult<usize> {
        let Pruning { surplus, damage } = self.plan.pruning(series, &mut progress());
        for why in damage {
            warn(&format!("{why}; its chain stays, and does not count for --keep"));
        }
        self.check_lock()?;
        // From the end, so that an interruption leaves whole chains.
        surplus.iter().rev().try_for_each(|archive| remove(&archive.path))?;
        Ok(surplus.len())
    }

    fn check_lock(&self) -> ExitResult {
        if self.lock.is_lost() {
            return Err(ExitError::new(
                Exit::Unavailable,
                "this machine has lost the lock of the backup, so another one may make it; repeat `keelfs nightly run`",
            ));
        }
        Ok(())
    }
}

fn note_success(record: &mut Record, newest: &Archive) {
    record.newest = Some(newest.time);
    record.has_failed = false;
}
