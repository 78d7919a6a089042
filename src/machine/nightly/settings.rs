//! What this machine knows of its nightly backup: the settings and the last run, each in a local file, and the health
//! of the backup, which `keelfs doctor` reports.
//!
//! The settings are a [`Plan`]. If the backup directory has a plan of its own, its values hold.

use crate::console::shell_word;
use crate::error::{Context, ExitError, ExitResult};
use crate::host::fstab::{FSTAB, FstabLine};
use crate::host::manager;
use crate::process::programs;
use keelfs_backup::nightly::{Plan, is_on_time};
use keelfs_backup::series::{Series, start_of};
use keelfs_base::durable;
use keelfs_fuse::table;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

pub const SETTINGS: &str = "/etc/keelfs/nightly.toml";
pub const TIMER: &str = "keelfs-nightly.timer";
const LAST_RUN: &str = "/var/lib/keelfs-nightly.json";
/// systemd itself gives a mount 90 seconds.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default, Serialize, Deserialize)]
pub struct LastRun {
    /// The newest archive that this machine has made. It is from an earlier run if the last run has made none.
    pub archive: Option<PathBuf>,
    pub failure: Option<String>,
}

pub enum NightlyHealth {
    Good(String),
    Bad { found: String, advice: String },
}

/// `None`: the nightly backup is off.
pub fn load() -> ExitResult<Option<Plan>> {
    let what = || format!("cannot use {SETTINGS}");
    match fs::read_to_string(SETTINGS) {
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(None),
        text => {
            let plan = toml::from_str::<Plan>(&text.context(what)?).context(what);
            plan.map(Some).map_err(|why| {
                ExitError::failed(format!("{}; write it again with `keelfs nightly on DIR`", why.message.trim_end()))
            })
        }
    }
}

pub fn save(plan: &Plan) -> ExitResult {
    let what = || format!("cannot write {SETTINGS}");
    let text = format!(
        "# Written by `keelfs nightly on`. The plan in the directory overrides these values.\n{}",
        toml::to_string(plan).context(what)?
    );
    durable::replace(Path::new(SETTINGS), text.as_bytes(), 0o644).context(what)
}

pub fn remove() -> ExitResult {
    for file in [SETTINGS, LAST_RUN] {
        match fs::remove_file(file) {
            Err(why) if why.kind() == ErrorKind::NotFound => {}
            removed => removed.context(|| format!("cannot remove {file}"))?,
        }
    }
    Ok(())
}

impl LastRun {
    pub fn load() -> LastRun {
        let loaded = fs::read(LAST_RUN).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        loaded.unwrap_or_else(|why| {
            let failure = (why.kind() != ErrorKind::NotFound).then(|| format!("cannot read {LAST_RUN}: {why}"));
            LastRun { archive: None, failure }
        })
    }

    pub fn save(&self) -> ExitResult {
        let what = || format!("cannot write {LAST_RUN}");
        durable::replace(Path::new(LAST_RUN), &serde_json::to_vec(self).context(what)?, 0o644).context(what)
    }
}

/// A mount point of `/etc/fstab` at or above this directory, if nothing is mounted there.
pub fn missing_mount(directory: &Path) -> Option<PathBuf> {
    let text = fs::read(FSTAB).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let points = text.lines().filter_map(FstabLine::parse).filter_map(|line| line.target.canonicalize().ok());
    points.filter(|point| directory.starts_with(point)).find(|point| table::mounted_at(point).is_none())
}

/// The file server may have been down when this machine booted, and systemd tries a line of `/etc/fstab` only once.
pub(crate) fn mount_missing(directory: &Path) -> ExitResult {
    let Some(point) = missing_mount(directory) else { return Ok(()) };
    // systemd ends all processes of the nightly backup's service when that ends. If this ran `mount`, that would
    // include the process of a FUSE mount.
    let mut command;
    if manager::has_systemd() {
        command = Command::new("systemctl");
        command.arg("start");
    } else {
        command = Command::new("mount");
    }
    let mounted = programs::run(command.arg(&point), MOUNT_TIMEOUT);
    mounted.map(drop).context(|| format!("cannot use {}: {} is not mounted", directory.display(), point.display()))
}

/// The command that turns the timer on again. `None`: the timer runs, or this machine has no such timer, and so uses
/// cron.
fn command_for_timer() -> ExitResult<Option<String>> {
    if !manager::has_systemd() {
        return Ok(None);
    }
    // This property is empty if the timer is not installed.
    let at_boot = manager::property(TIMER, "UnitFileState")?;
    let has_unit = !at_boot.is_empty();
    let is_on = at_boot == "enabled" && manager::property(TIMER, "ActiveState")? == "active";
    if !has_unit || is_on {
        return Ok(None);
    }
    Ok(Some(manager::enabling_command(TIMER, &at_boot)))
}

/// `None`: the nightly backup is off. This blocks while the backup directory does not respond.
pub fn health() -> ExitResult<Option<NightlyHealth>> {
    const NEW_CHAIN: &str = "begin a new chain with `keelfs nightly run --full`";
    let Some(plan) = load()? else { return Ok(None) };
    let bad = |found, advice: &str| Ok(Some(NightlyHealth::Bad { found, advice: advice.into() }));
    if let Some(command) = command_for_timer()? {
        return bad(
            format!("{TIMER} is stopped or not enabled, so backups will be missed"),
            &format!("run `{command}`"),
        );
    }
    if let Some(failure) = LastRun::load().failure {
        let found = format!("the last nightly backup has failed: {failure}");
        return bad(found, "mend the cause, and run `keelfs nightly run`");
    }

    let series = Series::open(&plan.directory)?;
    let plan = Plan::stored_in(&plan.directory)?.unwrap_or(plan);
    let directory = shell_word(&plan.directory);
    if series.has_gap() {
        return bad(format!("the newest chain in {directory} lacks an archive"), NEW_CHAIN);
    }

    let (since, found) = match series.archives.last() {
        Some(newest) => {
            if let Err(why) = start_of(&newest.path) {
                return bad(format!("{} is unusable: {why}", newest.path.display()), NEW_CHAIN);
            }
            let time = humantime::format_rfc3339_seconds(newest.time);
            (newest.time, format!("the newest backup is from {time}; `keelfs verify {directory}` checks its contents"))
        }
        None => {
            // `keelfs nightly on` writes the settings file.
            let turned_on = fs::metadata(SETTINGS).and_then(|file| file.modified());
            (turned_on.context(|| format!("cannot use {SETTINGS}"))?, format!("{directory} has no backup yet"))
        }
    };
    let now = SystemTime::now();
    if is_on_time(since, plan.every_seconds, now) {
        Ok(Some(NightlyHealth::Good(found)))
    } else if since > now {
        bad(format!("a clock is or was wrong: {found}"), "correct the clock, and run `keelfs nightly run`")
    } else {
        let advice = if manager::has_systemd() {
            "run `keelfs nightly run`, and check the timer with `systemctl status keelfs-nightly.timer`"
        } else {
            "run `keelfs nightly run`, and check that cron runs `keelfs nightly run --if-due`"
        };
        bad(format!("a backup is overdue: {found}"), advice)
    }
}
