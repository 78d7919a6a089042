//! One run of the nightly backup: save, verify, and only then delete.

use super::settings::{self, LastRun};
use crate::archive::Compression;
use crate::backup::nightly::{Plan, Subject, check_cluster, check_intact};
use crate::backup::series::{Archive, Series, remove};
use crate::backup::verify;
use crate::cli::args::{NightlyRunArgs, Since};
use crate::cli::files::backup::{self, ArchiveTarget, BackupJob};
use crate::cli::files::verify::progress;
use crate::cli::find;
use crate::cli::output::Output;
use crate::client::{Lock, TreePath};
use crate::machine::console::warn;
use crate::machine::error::{Exit, ExitError, ExitResult};
use crate::machine::remote::Remote;
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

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
    let Some(settings) = settings::load()? else {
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

async fn with_lock(args: &NightlyRunArgs, settings: &Plan, last_run: &mut LastRun) -> ExitResult<RoundOutcome> {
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
    settings: &'a Plan,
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
            && self.settings.is_recent(newest, SystemTime::now())
        {
            return Ok(RoundOutcome { newest: newest.path.clone(), is_own: false, deleted: 0 });
        }
        series.unfinished.iter().try_for_each(|file| remove(file))?;
        let subject = Subject { cluster, path: self.remote.whole_path(&TreePath::root()) };
        let base = self.settings.base(&series, &subject);
        let new = series.next_archive(SystemTime::now(), base.is_none());
        self.save(&new, base.map(Since::Archive)).await?;
        last_run.archive = Some(new.path.clone());
        series.archives.push(new.clone());
        Ok(RoundOutcome { newest: new.path, is_own: true, deleted: self.prune(&series)? })
    }

    async fn save(&self, archive: &Archive, since: Option<Since>) -> ExitResult {
        let destination = ArchiveTarget::open(Some(&archive.path))?;
        let (path, since) = (&TreePath::root(), since.as_ref());
        let job = BackupJob { path, snapshot: None, since, destination: &destination, compression: Compression::Zstd };
        backup::of_cluster(self.remote, job).await?;
        destination.keep_if(|written| {
            check_intact(&verify::of_file(written, &mut progress())?)?;
            self.check_lock()
        })
    }

    /// Delete the chains that are too many. Returns the number of their archives.
    fn prune(&self, series: &Series) -> ExitResult<usize> {
        let old = self.settings.surplus(series, &mut progress()).inspect_err(|_| warn("no old backup is deleted"))?;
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
