//! `keelfs nightly`: a backup of the whole tree into a [directory](keelfs_backup::series), started by a timer of
//! systemd.
//!
//! `keelfs nightly on DIR` saves the [`Plan`] in that directory and in this machine's [`settings`], and starts the
//! timer, which runs `keelfs nightly run` ([`mod@run`]).
//!
//! The archives in the directory are the only list of the backups. The cluster keeps a [record] of each machine's plan
//! and last result. The nodes hold back some disk space, so they can store that record even when the cluster is full.

use crate::cli::args::{NightlyArgs, NightlyCommand, NightlyRunArgs};
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_backup::nightly::record::{self, Records};
use keelfs_backup::nightly::{self, Plan};
use keelfs_backup::series::Series;
use keelfs_client::Client;
use keelfs_machine::console::{shell_word, warn};
use keelfs_machine::error::{Context, Exit, ExitError, ExitResult};
use keelfs_machine::host::manager;
use keelfs_machine::mounted_path::MountedPath;
use keelfs_machine::nightly::report::{own_name, report_to};
use keelfs_machine::nightly::run::{self, RunOptions, RunOutcome};
use keelfs_machine::nightly::settings::{self, TIMER};
use keelfs_machine::remote::Remote;
use serde_json::json;
use std::time::Duration;

/// How long to wait for the cluster, or for the file system of the backup directory.
const ANSWER_TIME: Duration = Duration::from_secs(30);

pub async fn run(subcommand: NightlyCommand, output: Output) -> ExitResult {
    if !rustix::process::geteuid().is_root() {
        return Err(ExitError::failed("only root can manage the nightly backup: use sudo"));
    }
    match subcommand {
        NightlyCommand::On(args) => turn_on(args, output).await,
        NightlyCommand::Off { machine: None } => turn_off(output).await,
        NightlyCommand::Off { machine: Some(machine) } => forget_machine(&machine, output).await,
        NightlyCommand::Run(args) => Box::pin(run_once(&args, output)).await,
    }
}

async fn turn_on(args: NightlyArgs, output: Output) -> ExitResult {
    let directory = &args.directory;
    let what = format!("cannot keep backups in {}", directory.display());
    let refused = |why: &str| Err(ExitError::failed(format!("{what}: {why}")));
    if !directory.is_dir() {
        return refused("it is no directory; mount its file system, and create it");
    }
    let directory = directory.canonicalize().context(|| what.clone())?;
    let is_in_keelfs = MountedPath::find(&directory, ANSWER_TIME).context(|| what.clone())?.is_some();
    if is_in_keelfs {
        return refused("it is in keelfs, so it would be lost with the files; name a directory on another disk");
    }
    let installed = find::node_of_package()?;
    if installed.data.canonicalize().is_ok_and(|data| directory.starts_with(data)) {
        return refused("it is in the data directory of this node; name a directory on another disk");
    }
    // While a mount of `/etc/fstab` is missing, the backups would go beneath its mount point, and later be hidden.
    if let Some(point) = settings::missing_mount(&directory) {
        return refused(&format!("{0} is not mounted; run `mount {0}`", shell_word(&point)));
    }

    // The timer names no cluster, and so backs up the cluster of this machine.
    let other_certificate = None;
    let remote = Remote::of_machine(&installed, other_certificate, ANSWER_TIME)?;
    let cluster = remote.cluster().await?;
    Series::create(&directory)?;
    let series = Series::open(&directory)?;
    nightly::check_cluster(&series, cluster)?;

    // Unreadable settings count as none, because they are replaced now.
    let former = settings::load().unwrap_or(None);
    let plan = store_plan(&args, &series, former.as_ref())?;
    settings::save(&plan)?;
    warn_of_surplus(&plan, former, &series);
    let no_other_change = |_: &mut record::NightlyRecord| {};
    report_to(&remote, &plan, no_other_change).await;

    let has_timer = manager::has_systemd();
    if has_timer {
        manager::enable(TIMER)?;
    }
    output.show(&json!({ "directory": directory.to_string_lossy(), "timer": has_timer.then_some(TIMER) }), || {
        let directory = shell_word(&directory);
        if has_timer {
            format!("{TIMER} saves all files in {directory}. To make the first backup now, run `keelfs nightly run`")
        } else {
            format!(
                "{directory} is ready. This machine has no systemd, so let cron run `keelfs nightly run --if-due` each night"
            )
        }
    })
}

/// Applies the given flags to the directory's plan, and stores the result there. `former` is this machine's plan so
/// far.
fn store_plan(args: &NightlyArgs, series: &Series, former: Option<&Plan>) -> ExitResult<Plan> {
    let directory = &series.directory;
    let stored = match Plan::stored_in(directory) {
        // This is how the user replaces a damaged plan.
        Err(_) if args.keep.is_some() => None,
        stored => stored?,
    };
    let known = stored.as_ref().or(former.filter(|former| former.directory == *directory));
    if known.is_none() && args.keep.is_none() && !series.archives.is_empty() {
        return Err(ExitError::failed(format!(
            "cannot keep backups in {}: it has {} full backups, but does not say how many should stay; give --keep",
            directory.display(),
            series.chains().len()
        )));
    }

    let base = known.cloned().unwrap_or_else(|| Plan::default_for(directory));
    let plan = Plan {
        directory: directory.clone(),
        keep: args.keep.unwrap_or(base.keep),
        increments: args.increments.unwrap_or(base.increments),
        every_seconds: args.every.map_or(base.every_seconds, |every| every.as_secs().max(1)),
    };
    if stored.as_ref() != Some(&plan) {
        plan.store()?;
    }
    Ok(plan)
}

/// `former` is this machine's former plan, which may be for another directory.
fn warn_of_surplus(plan: &Plan, former: Option<Plan>, series: &Series) {
    let surplus = plan.surplus_archives(series);
    if surplus > 0 {
        warn(&format!(
            "these settings do not keep the oldest {surplus} of the {} archives in {}, so the next backup may delete them; \
             to keep them, repeat this command with a --keep above {}",
            series.archives.len(),
            plan.directory.display(),
            series.chains().len()
        ));
    } else if let Some(former) = former.filter(|former| former.keep > plan.keep) {
        warn(&format!(
            "--keep is now {}, lower than before; to keep as many backups, repeat this command with --keep {}",
            plan.keep, former.keep
        ));
    }
}

async fn turn_off(output: Output) -> ExitResult {
    // Unreadable settings also show that the backup was on.
    let was_on = !matches!(settings::load(), Ok(None));
    if manager::has_systemd() {
        manager::disable(TIMER)?;
    }
    settings::remove()?;
    let machine = own_name();
    if was_on {
        // The backup is off by now, so a failure is only a warning. `NotFound`: there was no record to remove.
        match remove_record(&machine).await {
            Err(why) if why.exit != Exit::NotFound => warn(&format!(
                "{why}; if `keelfs status` misses these backups, run `keelfs nightly off --machine {machine}`"
            )),
            _ => {}
        }
    }
    output.show(&json!({ "directory": null }), || "this machine makes no nightly backups".into())
}

/// `nightly off --machine`: lets `keelfs status` stop expecting backups from a machine that is gone.
async fn forget_machine(machine: &str, output: Output) -> ExitResult {
    remove_record(machine).await?;
    output.show(&json!({ "machine": machine }), || {
        format!("no nightly backup is expected of {machine}, until it runs one")
    })
}

/// Fails with [`Exit::NotFound`] if the cluster has no record of this machine.
async fn remove_record(machine: &str) -> ExitResult {
    let failed = |failure| ExitError::call("forget the nightly backup of", machine, &failure);
    let remove = async |tree: &Client| {
        let Records(by_machine) = Records::load(tree).await.map_err(failed)?;
        let known: Vec<String> = by_machine.into_keys().collect();
        if !known.iter().any(|name| name == machine) {
            let known = if known.is_empty() { "none".into() } else { known.join(", ") };
            let why = format!("the cluster knows no nightly backup of {machine}; it knows those of: {known}");
            return Err(ExitError::new(Exit::NotFound, why));
        }
        record::remove(tree, machine).await.map_err(failed)
    };
    let installed = find::node_of_package()?;
    let other_certificate = None;
    Remote::of_machine(&installed, other_certificate, ANSWER_TIME)?.with_tree(remove).await
}

async fn run_once(args: &NightlyRunArgs, output: Output) -> ExitResult {
    let options = RunOptions { if_due: args.if_due, full: args.full, find_cluster: &|| find::cluster(&args.remote) };
    let RunOutcome { newest, is_own, deleted } = run::run(&options).await?;
    output.show(&json!({ "archive": newest.to_string_lossy(), "made": is_own, "deleted": deleted }), || {
        match (is_own, deleted) {
            (false, _) => format!("no backup is due after {}", newest.display()),
            (true, 0) => format!("saved and verified {}", newest.display()),
            (true, 1) => format!("saved and verified {}; deleted 1 old archive", newest.display()),
            (true, _) => format!("saved and verified {}; deleted {deleted} old archives", newest.display()),
        }
    })
}
