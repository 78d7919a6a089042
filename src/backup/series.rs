//! Lists and names the archives in a directory of nightly backups.
//!
//! ```text
//! keelfs-backups                                  marks the directory
//! keelfs-plan.toml                                says how many archives stay
//! 000001-2026-12-31T030000Z-full.tar.zst          a full backup begins a chain
//! 000002-2027-01-01T030000Z-changes.tar.zst       each increment continues the archive before it
//! ```
//!
//! The archives are ordered by their numbers, because a clock may be wrong. An interrupted backup leaves such a name
//! with `.part` appended, which a later run deletes. Files with other names are never touched.

use keelfs_archive::{Reader, Start};
use keelfs_base::durable;
use keelfs_base::text::plain;
use keelfs_client::{Error, Result};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The directory may be the mount point of a backup disk. While that disk is not mounted, this file is absent, and the
/// directory is refused.
const MARKER: &str = "keelfs-backups";
const MARKER_TEXT: &str = "This directory has the nightly backups of keelfs. Keep this file.\n\
                           `keelfs verify DIRECTORY` checks them, and `keelfs restore DIRECTORY` loads the newest one.\n";
const FULL: &str = "-full.tar.zst";
const INCREMENT: &str = "-changes.tar.zst";

pub struct Series {
    pub directory: PathBuf,
    /// Oldest first.
    pub archives: Vec<Archive>,
    /// The files that interrupted backups have left.
    pub unfinished: Vec<PathBuf>,
}

/// What the name of an archive says.
#[derive(Clone)]
pub struct Archive {
    pub path: PathBuf,
    number: u32,
    /// When the backup began.
    pub time: SystemTime,
    pub is_full: bool,
}

impl Series {
    /// Mark an existing directory.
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
            let is_part = path.extension().is_some_and(|extension| extension == "part");
            if is_part && Archive::parse(path.with_extension("")).is_some() {
                series.unfinished.push(path);
            } else if let Some(archive) = Archive::parse(path) {
                series.archives.push(archive);
            }
        }
        series.archives.sort_by_key(|archive| (archive.number, archive.time));
        Ok(series)
    }

    /// Oldest first. If the oldest full backup was deleted, the first chain begins with an increment.
    pub fn chains(&self) -> Vec<&[Archive]> {
        self.archives.chunk_by(|_, next| !next.is_full).collect()
    }

    /// Whether the newest chain has lost an archive.
    pub fn has_gap(&self) -> bool {
        let Some(chain @ [first, ..]) = self.chains().pop() else { return false };
        !first.is_full || chain.windows(2).any(|pair| pair[1].number - pair[0].number > 1)
    }

    pub fn next_archive(&self, time: SystemTime, is_full: bool) -> Archive {
        let number = self.archives.last().map_or(1, |last| last.number.saturating_add(1));
        // Some file systems allow no colons.
        let compact_time = humantime::format_rfc3339_seconds(time).to_string().replace(':', "");
        let name = format!("{number:06}-{compact_time}{}", if is_full { FULL } else { INCREMENT });
        Archive { path: self.directory.join(name), number, time, is_full }
    }
}

impl Archive {
    pub fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into()
    }

    /// `None`: the file does not have the name of a nightly backup.
    fn parse(path: PathBuf) -> Option<Archive> {
        let name = path.file_name()?.to_str()?;
        let stem = name.strip_suffix(FULL).or(name.strip_suffix(INCREMENT))?;
        let (digits, compact) = stem.split_once('-')?;
        let number = digits.parse().ok()?;

        let with_colons = format!("{}:{}:{}", compact.get(..13)?, compact.get(13..15)?, compact.get(15..)?);
        let time = humantime::parse_rfc3339(&with_colons).ok()?;
        Some(Archive { number, time, is_full: name.ends_with(FULL), path })
    }
}

/// The archives that a restore of `path` must load, beginning with the full backup.
///
/// * If `path` is a directory of nightly backups, these are the archives of its newest chain.
/// * If `path` is an increment in such a directory, they are the archives of its chain up to that increment.
/// * For any other file, the result is `None`.
pub fn chain_to(path: &Path) -> Result<Option<Vec<PathBuf>>> {
    let series = if path.is_dir() {
        Series::open(path)?
    } else {
        let Some(increment) = Archive::parse(path.into()).filter(|archive| !archive.is_full) else { return Ok(None) };
        let is_in_series = path.exists() && path.with_file_name(MARKER).exists();
        if !is_in_series {
            return Ok(None);
        }
        // Unlike `parent`, this gives a usable directory also for a bare file name.
        let directory = path.with_file_name(".");
        let mut series = Series::open(&directory)?;
        // Without the later archives, the newest chain is the one that ends with this increment.
        series.archives.retain(|archive| archive.number <= increment.number);
        series
    };
    let chain = series.chains().pop().ok_or_else(|| Error::other(format!("{} has no backup yet", path.display())))?;
    Ok(Some(chain.iter().map(|archive| archive.path.clone()).collect()))
}

/// Why a restore cannot begin with this archive, if it cannot. The archive of another program is given as `None`.
pub fn misplaced_as_first(first: Option<&Start>) -> Option<String> {
    let since = first?.since?;
    Some(format!(
        "it has only the changes since entry {since}: restore the backup before it, and name this one with --then"
    ))
}

/// Why `next` does not continue `previous`, if it does not.
pub fn misplaced_after(previous: Option<&Start>, next: Option<&Start>) -> Option<String> {
    let Some(next @ &Start { since: Some(since), .. }) = next else {
        return Some("it is not an incremental backup, and --then needs one that was made with --since".into());
    };
    let Some(previous) = previous else {
        return Some("it is an incremental backup, and the archive before it is no backup".into());
    };
    if previous.cluster != next.cluster || previous.path != next.path {
        return Some(format!(
            "it is a backup of {} in cluster {}, and the one before is of {} in cluster {}",
            next.path, next.cluster, previous.path, previous.cluster
        ));
    }

    // The increment may overlap the previous archive, but must neither leave a gap nor end earlier.
    if since > previous.entry || next.entry < previous.entry {
        return Some(format!(
            "it has the changes from entry {since} to {}, and the archive before ends at entry {}",
            next.entry, previous.entry
        ));
    }
    None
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
