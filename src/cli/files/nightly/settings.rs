//! What this machine knows of its nightly backup: the settings, the last run, and whether both are well.

use crate::backup::nightly::Plan;
use crate::backup::series::{Series, start_of};
use crate::durable;
use crate::fuse::table;
use crate::machine::error::{Context, ExitResult};
use crate::machine::host::fstab::{FSTAB, FstabLine};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

pub const SETTINGS: &str = "/etc/keelfs/nightly.toml";
const LAST_RUN: &str = "/var/lib/keelfs-nightly.json";
/// The clocks of two machines may differ by so much.
const CLOCK_MARGIN: Duration = Duration::from_secs(3600);

#[derive(Default, Serialize, Deserialize)]
pub struct LastRun {
    /// The newest archive that this machine has made.
    pub archive: Option<PathBuf>,
    pub failure: Option<String>,
}

/// For `keelfs doctor`.
pub enum NightlyHealth {
    Good(String),
    Bad(String),
}

/// `None`: the nightly backup is off.
pub fn load() -> ExitResult<Option<Plan>> {
    let what = || format!("cannot use {SETTINGS}");
    match fs::read_to_string(SETTINGS) {
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(None),
        text => toml::from_str(&text.context(what)?).context(what),
    }
}

pub fn save(plan: &Plan) -> ExitResult {
    let what = || format!("cannot write {SETTINGS}");
    let text = format!("# Written by `keelfs nightly on`.\n{}", toml::to_string(plan).context(what)?);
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
    /// Without the file, this machine has made no backup.
    pub fn load() -> LastRun {
        fs::read(LAST_RUN).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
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

/// Blocks while the directory does not respond. `None`: the nightly backup is off.
pub fn health() -> ExitResult<Option<NightlyHealth>> {
    let Some(settings) = load()? else { return Ok(None) };
    if let Some(failure) = LastRun::load().failure {
        return Ok(Some(NightlyHealth::Bad(format!("the last nightly backup has failed: {failure}"))));
    }
    let series = Series::open(&settings.directory)?;
    let directory = settings.directory.display();
    let (since, found) = match series.archives.last() {
        Some(newest) => {
            if let Err(why) = start_of(&newest.path) {
                return Ok(Some(NightlyHealth::Bad(format!("{} is unusable: {why}", newest.path.display()))));
            }
            let time = humantime::format_rfc3339_seconds(newest.time);
            (newest.time, format!("the newest backup in {directory} is from {time}"))
        }
        None => {
            let turned_on = fs::metadata(SETTINGS).and_then(|file| file.modified());
            (turned_on.context(|| format!("cannot use {SETTINGS}"))?, format!("{directory} has no backup yet"))
        }
    };
    Ok(Some(match SystemTime::now().duration_since(since) {
        Ok(age) if age > settings.every().saturating_mul(3) / 2 => {
            NightlyHealth::Bad(format!("a backup is overdue: {found}"))
        }
        Err(ahead) if ahead.duration() > CLOCK_MARGIN => NightlyHealth::Bad(format!("a clock is wrong: {found}")),
        _ => NightlyHealth::Good(found),
    }))
}
