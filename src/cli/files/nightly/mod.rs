//! `keelfs nightly`: a backup of the whole tree into a [directory](crate::backup::series), started by a timer of systemd.
//!
//! Decision: the directory is the only record of which backups exist. The cluster gives only a lock. So machines with
//! the same directory share the work, and a full cluster is still backed up.

mod round;
mod settings;

pub use settings::{NightlyHealth, health};

use crate::backup::nightly::{self, Plan};
use crate::backup::series::Series;
use crate::cli::args::{NightlyArgs, NightlyCommand};
use crate::cli::output::Output;
use crate::cli::{find, paths};
use crate::machine::console::shell_word;
use crate::machine::error::{Context, ExitError, ExitResult};
use crate::machine::host::manager;
use crate::machine::remote::Remote;
use serde_json::json;
use std::time::Duration;

const TIMER: &str = "keelfs-nightly.timer";
const ANSWER_TIME: Duration = Duration::from_secs(30);

pub async fn run(subcommand: NightlyCommand, output: Output) -> ExitResult {
    if !rustix::process::geteuid().is_root() {
        return Err(ExitError::failed("only root can manage the nightly backup: use sudo"));
    }
    match subcommand {
        NightlyCommand::On(args) => turn_on(args, output).await,
        NightlyCommand::Off => turn_off(output),
        NightlyCommand::Run(args) => Box::pin(round::run(&args, output)).await,
    }
}

async fn turn_on(NightlyArgs { directory, keep, increments, every }: NightlyArgs, output: Output) -> ExitResult {
    let what = format!("cannot keep backups in {}", directory.display());
    let refused = |why: &str| Err(ExitError::failed(format!("{what}: {why}")));
    if !directory.is_dir() {
        return refused("it is no directory; mount its file system, and create it");
    }
    let directory = directory.canonicalize().context(|| what.clone())?;
    if paths::in_mount(&directory).is_some() {
        return refused("it is in keelfs, so it would be lost with the files; name a directory on another disk");
    }
    let local = find::node_of_package()?;
    if local.data.canonicalize().is_ok_and(|data| directory.starts_with(data)) {
        return refused("it is in the data directory of this node; name a directory on another disk");
    }
    if let Some(point) = settings::missing_mount(&directory) {
        return refused(&format!("{} is not mounted", point.display()));
    }
    // The service has no arguments, so this is the cluster that it will find.
    let cluster = Remote::of_machine(&local, None, ANSWER_TIME)?.cluster().await?;
    Series::create(&directory)?;
    nightly::check_cluster(&Series::open(&directory)?, cluster)?;
    settings::save(&Plan { directory: directory.clone(), keep, increments, every_seconds: every.as_secs().max(1) })?;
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

fn turn_off(output: Output) -> ExitResult {
    if manager::has_systemd() {
        manager::disable(TIMER)?;
    }
    settings::remove()?;
    output.show(&json!({ "directory": null }), || "this machine makes no nightly backups".into())
}
