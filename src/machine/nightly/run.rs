//! `keelfs nightly run`: one run of the nightly backup.
//!
//! A run takes the cluster's lock for backups, writes the next archive, verifies it, and only then deletes old chains.
//! So a run that fails to save deletes no backup.
//!
//! For example, two machines share a directory, and their timers start at once. The second machine waits for the lock.
//! With `--if-due` it then finds the recent archive of the first, and makes none of its own.

use super::report::{report, report_to};
use super::settings::{self, LastRun};
use crate::backup::{self, ArchiveTarget, BackupJob, Since, verify_progress};
use crate::console::{shell_word, warn};
use crate::error::{Exit, ExitError, ExitResult};
use crate::remote::Remote;
use keelfs_archive::Compression;
use keelfs_backup::nightly::record::{NightlyRecord, Records};
use keelfs_backup::nightly::{Plan, Pruning, Subject, check_cluster, check_intact};
use keelfs_backup::series::{Archive, Series, remove, start_of};
use keelfs_backup::verify;
use keelfs_client::{Client, Lock, TreePath};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// Outlasts another machine's run, which systemd ends after 23 hours.
const LOCK_WAIT: Duration = Duration::from_secs(24 * 3600);

pub struct RunOutcome {
    pub newest: PathBuf,
    /// This run has made the newest archive. If not, no backup was due.
    pub is_own: bool,
    pub deleted: usize,
}

pub struct RunOptions<'a> {
    /// Make no backup if another machine has just made one.
    pub if_due: bool,
    /// Begin a new chain.
    pub full: bool,
    pub find_cluster: &'a dyn Fn() -> ExitResult<Remote>,
}

pub async fn run(options: &RunOptions<'_>) -> ExitResult<RunOutcome> {
    let Some(mut plan) = settings::load()? else {
        return Err(ExitError::failed(
            "the nightly backup is off on this machine: turn it on with `keelfs nightly on DIR`",
        ));
    };
    let mut last_run = LastRun::load();
    let done = with_lock(options, &mut plan, &mut last_run).await;

    last_run.failure = done.as_ref().err().map(|error| error.message.clone());
    let last_run_saved = last_run.save();
    if done.is_err()
        && let Ok(remote) = (options.find_cluster)()
    {
        report_to(&remote, &plan, |record| record.has_failed = true).await;
    }
    let outcome = done?;
    last_run_saved?;
    Ok(outcome)
}

/// `plan` is that of this machine, and gives way to that of the directory.
async fn with_lock(options: &RunOptions<'_>, plan: &mut Plan, last_run: &mut LastRun) -> ExitResult<RunOutcome> {
    // Try the directory before taking the lock: a machine whose directory hangs must not keep the others waiting.
    if Series::open(&plan.directory).is_err() {
        settings::mount_missing(&plan.directory)?;
        Series::open(&plan.directory)?;
    }
    let remote = (options.find_cluster)()?;
    let work = async |tree: &Client| {
        // The lock for backups is that of the root directory, which needs no file, and so no space in the cluster.
        let lock = tree.lock_root(LOCK_WAIT).await?;
        let done = match adopt_stored_plan(plan) {
            Ok(()) => LockedRun { remote: &remote, plan, tree, lock: &lock }.run(last_run, options).await,
            Err(error) => Err(error),
        };
        lock.unlock().await;
        // If this closure fails while the cluster's disks are full, its caller adds advice about the cluster's space.
        // That would mislead if the backup directory is full, so the run's error is passed inside `Ok`.
        Ok(done)
    };
    remote.with_all_nodes(work).await?
}

/// A directory without a plan gets one in [`LockedRun::run`].
fn adopt_stored_plan(plan: &mut Plan) -> ExitResult {
    let Some(stored) = Plan::stored_in(&plan.directory)? else { return Ok(()) };
    // Somebody may have raised `keep` only here: with an editor, or with a release that stores no plan.
    let is_own_newer = modified(Path::new(settings::SETTINGS)) > modified(&plan.file());
    let keep = if is_own_newer { stored.keep.max(plan.keep) } else { stored.keep };
    *plan = Plan { keep, ..stored };
    Ok(())
}

fn modified(file: &Path) -> Option<SystemTime> {
    file.metadata().and_then(|found| found.modified()).ok()
}

struct LockedRun<'a> {
    remote: &'a Remote,
    plan: &'a Plan,
    tree: &'a Client,
    lock: &'a Lock,
}

impl LockedRun<'_> {
    async fn run(&self, last_run: &mut LastRun, options: &RunOptions<'_>) -> ExitResult<RunOutcome> {
        let mut series = Series::open(&self.plan.directory)?;
        let cluster = self.remote.cluster().await?;
        check_cluster(&series, cluster)?;
        let saved_path = self.remote.whole_path(&TreePath::root());
        if let Some(newest) = series.archives.last()
            && options.if_due
            && self.can_skip_after(newest, last_run, cluster, &saved_path)
        {
            report(self.tree, self.plan, |record| note_success(record, newest)).await;
            return Ok(RunOutcome { newest: newest.path.clone(), is_own: false, deleted: 0 });
        }

        // Interrupted runs have left these files. No other run can be writing them, because this one has the lock.
        for file in &series.unfinished {
            remove(file)?;
        }
        let new = if options.full { self.save(&series, None).await? } else { self.save_next(&series, cluster).await? };
        last_run.archive = Some(new.path.clone());
        let note_new_archive = |record: &mut NightlyRecord| {
            note_success(record, &new);
            record.made = Some(new.name());
        };
        report(self.tree, self.plan, note_new_archive).await;

        series.archives.push(new.clone());
        let deleted = self.prune(&series)?;
        // Only a plan that has just pruned the directory is stored: one of a machine that always skips may keep less.
        // A full directory also has space for the file only now.
        if Plan::stored_in(&self.plan.directory)?.is_none() {
            self.plan.store()?;
        }
        Ok(RunOutcome { newest: new.path, is_own: true, deleted })
    }

    fn can_skip_after(&self, newest: &Archive, last_run: &LastRun, cluster: Uuid, path: &str) -> bool {
        // This machine's own last archive does not count: `--if-due` only keeps several machines from making the same
        // night's backup.
        let is_own = last_run.archive.as_ref() == Some(&newest.path);
        if is_own || !self.plan.is_recent(newest, SystemTime::now()) {
            return false;
        }
        start_of(&newest.path).is_ok_and(|start| start.cluster == cluster && start.path == path)
    }

    async fn save_next(&self, series: &Series, cluster: Uuid) -> ExitResult<Archive> {
        let root = TreePath::root();
        let records = Records::load(self.tree).await.map_err(|failure| ExitError::call("back up", &root, &failure))?;
        let subject = Subject { cluster, path: self.remote.whole_path(&root), records };

        let (base, is_full_backup_due) = match self.plan.base(series, &subject, &mut verify_progress()) {
            Ok(Some(base)) => (Some(base), false),
            // There is no chain yet, or the newest chain has all its planned increments.
            Ok(None) => (None, true),
            Err(why) => {
                warn(&format!("{why}; a full backup begins a new chain"));
                (None, false)
            }
        };
        let error = match self.save(series, base).await {
            Ok(archive) => return Ok(archive),
            Err(error) => error,
        };

        // The backup may have failed because an extra chain fills the directory: the advised size has space for only
        // `keep` chains and one more full backup. An extra chain is kept if one of the newest chains is damaged, or if
        // they cover too few days. Old chains are deleted only after a successful backup, so the failure would repeat
        // each night.
        let has_extra_chains = series.chains().len() > self.plan.keep as usize;
        if !has_extra_chains {
            return Err(error);
        }
        // An incremental backup is smaller, and may still fit. It also lets the newer chains cover more days, until the
        // extra chain can go.
        if is_full_backup_due
            && let Ok(Some(base)) = self.plan.with_longest_chains().base(series, &subject, &mut verify_progress())
        {
            warn(&format!("{}; the full backup is postponed, and the newest chain continues", error.message));
            return self.save(series, Some(base)).await;
        }
        warn(&format!(
            "more than --keep chains stay, because some are short or damaged; if space is lacking, delete one, but \
             first see with `keelfs verify {}` which are intact",
            shell_word(&self.plan.directory)
        ));
        Err(error)
    }

    /// Without a `base`, this makes a full backup.
    async fn save(&self, series: &Series, base: Option<PathBuf>) -> ExitResult<Archive> {
        let is_full = base.is_none();
        let archive = series.next_archive(SystemTime::now(), is_full);
        let since = base.map(Since::Archive);
        let destination = ArchiveTarget::open(Some(&archive.path))?;
        let job = BackupJob {
            path: &TreePath::root(),
            snapshot: None,
            since: since.as_ref(),
            destination: &destination,
            compression: Compression::Zstd,
        };
        backup::of_cluster(self.remote, job).await?;
        destination.keep_if(|written| {
            check_intact(&verify::of_file(written, &mut verify_progress())?)?;
            self.check_lock()
        })?;
        Ok(archive)
    }

    /// Returns the number of deleted archives.
    fn prune(&self, series: &Series) -> ExitResult<usize> {
        let Pruning { surplus, damage } = self.plan.pruning(series, &mut verify_progress());
        for why in damage {
            warn(&format!("{why}; its chain stays, and does not count for --keep"));
        }
        self.check_lock()?;
        // Delete the newest archives first. If the run is interrupted, no incremental backup has lost its base.
        for archive in surplus.iter().rev() {
            remove(&archive.path)?;
        }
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

fn note_success(record: &mut NightlyRecord, newest: &Archive) {
    record.newest = Some(newest.time);
    record.has_failed = false;
}
