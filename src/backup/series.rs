//! The directory of the nightly backups.
//!
//! ```text
//! keelfs-backups                                  marks the directory
//! 000001-2026-12-31T030000Z-full.tar.zst          a full backup begins a chain
//! 000002-2027-01-01T030000Z-changes.tar.zst       each increment continues the archive before it
//! ```
//!
//! The numbers give the order, because a clock may be wrong. Files with other names are never touched.

use crate::archive::{Reader, Start};
use crate::client::{Error, Result};
use crate::durable;
use crate::text::plain;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Without this file, the directory is taken for a mount point without its mount.
const MARKER: &str = "keelfs-backups";
const MARKER_TEXT: &str = "This directory has the nightly backups of keelfs. Keep this file.\n\
                           `keelfs verify DIRECTORY` checks them, and `keelfs restore DIRECTORY` loads the newest one.\n";
const FULL: &str = "-full.tar.zst";
const INCREMENT: &str = "-changes.tar.zst";

pub struct Series {
    pub directory: PathBuf,
    /// Oldest first.
    pub archives: Vec<Archive>,
    /// What interrupted backups have left.
    pub unfinished: Vec<PathBuf>,
}

#[derive(Clone)]
pub struct Archive {
    pub path: PathBuf,
    number: u32,
    /// When the backup began.
    pub time: SystemTime,
    pub is_full: bool,
}

impl Series {
    /// Mark an existing directory, unless it is marked.
    pub fn create(directory: &Path) -> Result {
        let marker = directory.join(MARKER);
        if marker.exists() {
            return Ok(());
        }
        durable::replace(&marker, MARKER_TEXT.as_bytes(), 0o644).map_err(|why| failed("write to", directory, &why))
    }

    pub fn open(directory: &Path) -> Result<Series> {
        let unusable = |why: io::Error| failed("use", directory, &why);
        match directory.join(MARKER).metadata() {
            Err(why) if why.kind() == ErrorKind::NotFound => {
                let why = format!(
                    "it lacks the file {MARKER}, so it is not mounted, or no directory of nightly backups; \
                     mount it, or create that file if it was deleted"
                );
                return Err(failed("use", directory, &why));
            }
            marker => marker.map_err(unusable)?,
        };
        let mut series = Series { directory: directory.into(), archives: Vec::new(), unfinished: Vec::new() };
        for entry in fs::read_dir(directory).map_err(unusable)? {
            let path = entry.map_err(unusable)?.path();
            if path.extension().is_some_and(|end| end == "part") && Archive::parse(path.with_extension("")).is_some() {
                series.unfinished.push(path);
            } else {
                series.archives.extend(Archive::parse(path));
            }
        }
        series.archives.sort_by_key(|archive| (archive.number, archive.time));
        Ok(series)
    }

    /// Each full backup with its increments, oldest first. The first chain may have lost its full backup.
    pub fn chains(&self) -> Vec<&[Archive]> {
        self.archives.chunk_by(|_, next| !next.is_full).collect()
    }

    /// Whether the names show that the newest chain has lost an archive.
    pub fn has_gap(&self) -> bool {
        let Some(chain @ [first, ..]) = self.chains().pop() else { return false };
        !first.is_full || chain.windows(2).any(|pair| pair[1].number - pair[0].number > 1)
    }

    pub fn next_archive(&self, time: SystemTime, is_full: bool) -> Archive {
        let number = self.archives.last().map_or(1, |last| last.number.saturating_add(1));
        // Some file systems allow no colons.
        let shown = humantime::format_rfc3339_seconds(time).to_string().replace(':', "");
        let name = format!("{number:06}-{shown}{}", if is_full { FULL } else { INCREMENT });
        Archive { path: self.directory.join(name), number, time, is_full }
    }
}

impl Archive {
    pub fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into()
    }

    fn parse(path: PathBuf) -> Option<Archive> {
        let name = path.file_name()?.to_str()?;
        let (number, time) = name.strip_suffix(FULL).or(name.strip_suffix(INCREMENT))?.split_once('-')?;
        let time = format!("{}:{}:{}", time.get(..13)?, time.get(13..15)?, time.get(15..)?);
        let (number, time) = (number.parse().ok()?, humantime::parse_rfc3339(&time).ok()?);
        Some(Archive { number, time, is_full: name.ends_with(FULL), path })
    }
}

/// The archives that lead to the newest backup in a directory, or to this increment of it. `None`: the path is another
/// file.
pub fn chain_to(path: &Path) -> Result<Option<Vec<PathBuf>>> {
    let (mut series, last) = match Archive::parse(path.into()) {
        _ if path.is_dir() => (Series::open(path)?, u32::MAX),
        Some(last) if !last.is_full && path.exists() && path.with_file_name(MARKER).exists() => {
            (Series::open(&path.with_file_name("."))?, last.number)
        }
        _ => return Ok(None),
    };
    series.archives.retain(|archive| archive.number <= last);
    let chain = series.chains().pop().ok_or_else(|| Error::other(format!("{} has no backup yet", path.display())))?;
    Ok(Some(chain.iter().map(|archive| archive.path.clone()).collect()))
}

/// Why this archive cannot follow the one before. `last` is `None` if it comes first. Archives of other programs have no
/// start.
pub fn misplaced(last: Option<Option<&Start>>, next: Option<&Start>) -> Option<String> {
    let increment = next.and_then(|next| Some((next, next.since?)));
    match (last, increment) {
        (None, None) => None,
        (None, Some((_, since))) => Some(format!(
            "it has only the changes since entry {since}: restore the backup before it, and name this one with --then"
        )),
        (Some(_), None) => {
            Some("it is not an incremental backup, and --then needs one that was made with --since".into())
        }
        (Some(None), _) => Some("it is an incremental backup, and the archive before it is no backup".into()),
        (Some(Some(last)), Some((next, _))) if last.cluster != next.cluster || last.path != next.path => Some(format!(
            "it is a backup of {} in cluster {}, and the one before is of {} in cluster {}",
            next.path, next.cluster, last.path, last.cluster
        )),
        (Some(Some(last)), Some((next, since))) if since > last.entry || next.entry < last.entry => Some(format!(
            "it has the changes from entry {since} to {}, and the archive before ends at entry {}",
            next.entry, last.entry
        )),
        _ => None,
    }
}

pub fn start_of(archive: &Path) -> Result<Start, String> {
    let file = File::open(archive).map_err(|why| plain(&why))?;
    Reader::open(Box::new(file))?.start.ok_or_else(|| "`keelfs backup` has not written it".into())
}

pub fn remove(file: &Path) -> Result {
    fs::remove_file(file).map_err(|why| failed("remove", file, &why))
}

pub(super) fn failed(action: &str, path: &Path, why: &dyn std::fmt::Display) -> Error {
    Error::other(format!("cannot {action} {}: {}", path.display(), plain(why)))
}
