//! One run of the nightly backup: save, verify, and only then delete.

use super::settings::{LastRun, NightlySettings};
use crate::archive::{Compression, Start};
use crate::cli::args::{NightlyRunArgs, Since};
use crate::cli::files::backup::{self, ArchiveTarget, BackupJob, start_of};
use crate::cli::files::series::{Archive, Series, misplaced};
use crate::cli::files::verify::{self, Verdict};
use crate::cli::find;
use crate::cli::output::Output;
use crate::client::{Lock, TreePath};
use crate::machine::console::warn;
use crate::machine::error::{Context, Exit, ExitError, ExitResult};
use crate::machine::remote::Remote;
use crate::net::lineage;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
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
    let Some(settings) = NightlySettings::load()? else {
        return Err(ExitError::failed("the nightly backup is off on this machine: see `keelfs nightly on --help`"));
    };
    let mut last_run = LastRun::load();
    let done = with_lock(args, &settings, &mut last_run).await;
    last_run.failure = done.as_ref().err().map(|error| error.message.clone());
    let recorded = last_run.save();
    let RoundOutcome { newest, is_own, deleted } = done?;
    recorded?;
    output.show(&json!({ "archive": newest.to_string_lossy(), "made": is_own, "deleted": deleted }), || {
        match (is_own, deleted) {
            (false, _) => format!("no backup is due after {}", newest.display()),
            (true, 0) => format!("saved and verified {}", newest.display()),
            (true, _) => format!("saved and verified {}; deleted {deleted} old archives", newest.display()),
        }
    })
}

async fn with_lock(
    args: &NightlyRunArgs,
    settings: &NightlySettings,
    last_run: &mut LastRun,
) -> ExitResult<RoundOutcome> {
    // A machine whose directory hangs must not keep the others waiting.
    Series::open(&settings.directory)?;
    let remote = find::cluster(&args.remote)?;
    let work = async |tree: &crate::client::Client| {
        let lock = tree.lock_root(LOCK_WAIT).await?;
        let done = Round { remote: &remote, settings, lock: &lock }.run(last_run, args.if_due).await;
        lock.unlock().await;
        // As an error of the tree, a full directory would get the advice for a full cluster.
        Ok(done)
    };
    remote.with_all_nodes(work).await?
}

struct Round<'a> {
    remote: &'a Remote,
    settings: &'a NightlySettings,
    lock: &'a Lock,
}

impl Round<'_> {
    async fn run(&self, last_run: &mut LastRun, if_due: bool) -> ExitResult<RoundOutcome> {
        let mut series = Series::open(&self.settings.directory)?;
        let cluster = self.remote.cluster().await?;
        check_cluster(&series, cluster)?;
        if let Some(newest) = series.archives.last()
            && if_due
            && last_run.archive.as_ref() != Some(&newest.path)
            && self.is_recent(newest)
        {
            return Ok(RoundOutcome { newest: newest.path.clone(), is_own: false, deleted: 0 });
        }
        series.unfinished.iter().try_for_each(|file| remove(file))?;
        let base = self.base(&series, cluster);
        let new = series.next_archive(SystemTime::now(), base.is_none());
        self.save(&new, base.map(Since::Archive)).await?;
        last_run.archive = Some(new.path.clone());
        series.archives.push(new.clone());
        Ok(RoundOutcome { newest: new.path, is_own: true, deleted: self.prune(&series)? })
    }

    /// The margin is for timers that fire a little earlier than the night before.
    fn is_recent(&self, archive: &Archive) -> bool {
        let age = archive.time.elapsed().unwrap_or_else(|ahead| ahead.duration());
        age < self.settings.every() / 6 * 5
    }

    /// The archive that the next one continues. `None`: a full backup is due.
    fn base(&self, series: &Series, cluster: Uuid) -> Option<PathBuf> {
        let chain = series.chains().pop().filter(|chain| chain.len() <= self.settings.increments as usize)?;
        let mut last: Option<Start> = None;
        for archive in chain {
            let start = start_of(&archive.path).ok()?;
            if misplaced(last.as_ref().map(Some), Some(&start)).is_some() {
                return None;
            }
            last = Some(start);
        }
        last.filter(|last| last.cluster == cluster && last.path == self.remote.whole_path(&TreePath::root()))?;
        chain.last().map(|archive| archive.path.clone())
    }

    async fn save(&self, archive: &Archive, since: Option<Since>) -> ExitResult {
        let destination = ArchiveTarget::open(Some(&archive.path))?;
        let (path, since) = (&TreePath::root(), since.as_ref());
        let job = BackupJob { path, snapshot: None, since, destination: &destination, compression: Compression::Zstd };
        backup::of_cluster(self.remote, job).await?;
        destination.keep_if(|written| {
            check_intact(&verify::of_file(written)?)?;
            self.check_lock()
        })
    }

    /// Delete the chains that are too many. Returns the number of their archives.
    fn prune(&self, series: &Series) -> ExitResult<usize> {
        let chains = series.chains();
        let old = chains[..chains.len().saturating_sub(self.settings.keep as usize)].concat();
        // A single archive was verified when it was written.
        if let Some(newest) = chains.last().filter(|newest| newest.len() > 1 && !old.is_empty())
            && let Err(why) = verify::of_chain(newest)?.iter().try_for_each(check_intact)
        {
            warn("no old backup is deleted");
            return Err(why);
        }
        self.check_lock()?;
        // From the end, so that an interruption leaves whole chains.
        old.iter().rev().try_for_each(|archive| remove(&archive.path))?;
        Ok(old.len())
    }

    fn check_lock(&self) -> ExitResult {
        if self.lock.is_lost() {
            return Err(ExitError::new(
                Exit::Unavailable,
                "this machine was cut off, so another one may make the backup",
            ));
        }
        Ok(())
    }
}

/// After a disaster, the backups of an empty new cluster must not push out the only copies of the files.
pub fn check_cluster(series: &Series, cluster: Uuid) -> ExitResult {
    let saved =
        series.archives.iter().rev().find_map(|archive| start_of(&archive.path).ok()).map(|start| start.cluster);
    match saved.filter(|saved| *saved != cluster && !lineage::supersedes(cluster, *saved)) {
        Some(other) => Err(ExitError::failed(format!(
            "{} has the backups of another cluster, {other}: keep them, and name a new directory with `keelfs nightly on`",
            series.directory.display()
        ))),
        None => Ok(()),
    }
}

fn check_intact(Verdict { archive, error, .. }: &Verdict) -> ExitResult {
    error.as_ref().map_or(Ok(()), |why| Err(ExitError::new(Exit::Damaged, format!("cannot verify {archive}: {why}"))))
}

fn remove(file: &Path) -> ExitResult {
    fs::remove_file(file).context(|| format!("cannot remove {}", file.display()))
}
