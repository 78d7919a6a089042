//! Checks whether archives can be restored.
//!
//! A backup has its checksum at its end. So each archive is read completely, as a restore would read it, but no cluster
//! is needed.

use super::series::{Archive, failed, misplaced_after, misplaced_as_first};
use keelfs_archive::{Item, Reader, Start};
use keelfs_client::{Error, ErrorKind, Result};
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Is called with the number of names and the bytes of data that were read from the current archive so far.
pub type Progress<'a> = &'a mut dyn FnMut(u64, u64);

/// The result for one archive.
pub struct Verdict {
    pub path: PathBuf,
    /// Why the archive cannot be restored. `None`: it can.
    pub error: Option<String>,
    pub members: u64,
    /// `None`: another program has written the archive, or its start cannot be read.
    pub start: Option<Start>,
}

/// An intact increment gets an error too if it does not continue the archive before it, or if that archive has an
/// error.
pub fn of_chain(chain: &[Archive], progress: Progress) -> Result<Vec<Verdict>> {
    let mut verdicts: Vec<Verdict> = Vec::new();
    for archive in chain {
        let mut verdict = of_file(&archive.path, progress)?;
        let broken_chain = match verdicts.last() {
            Some(last) if last.error.is_some() => Some("it continues an archive that cannot be restored".into()),
            Some(last) => misplaced_after(last.start.as_ref(), verdict.start.as_ref()),
            // The message of `misplaced_as_first` advises an option of the restore, which would not help here.
            None => misplaced_as_first(verdict.start.as_ref()).map(|_| "its full backup is missing".into()),
        };
        verdict.error = verdict.error.or(broken_chain);
        verdicts.push(verdict);
    }
    Ok(verdicts)
}

pub(super) fn check_chain(chain: &[Archive], progress: Progress) -> Result<(), String> {
    for verdict in of_chain(chain, progress).map_err(|why| why.to_string())? {
        check_intact(&verdict).map_err(|why| why.to_string())?;
    }
    Ok(())
}

pub fn check_intact(Verdict { path, error, .. }: &Verdict) -> Result {
    let Some(why) = error else { return Ok(()) };
    Err(Error::new(ErrorKind::Damaged, format!("cannot verify {}: {why}", path.display())))
}

/// This fails only if the file cannot be opened; other errors are in the verdict.
pub fn of_file(path: &Path, progress: Progress) -> Result<Verdict> {
    let file = File::open(path).map_err(|why| failed("read", path, &why))?;
    // An archive that was just written is still in the page cache. Drop its pages, so that the copy on the disk is
    // verified. If that fails, the cached pages are verified instead.
    let _ = fadvise(&file, 0, None, Advice::DontNeed);
    Ok(of_stream(path, Box::new(file), progress))
}

/// `path` only names the archive in the verdict.
pub fn of_stream(path: &Path, input: Box<dyn Read + Send>, progress: Progress) -> Verdict {
    let mut verdict = Verdict { path: path.into(), error: None, members: 0, start: None };
    verdict.error = read(input, &mut verdict, progress).err();
    verdict
}

fn read(input: Box<dyn Read + Send>, verdict: &mut Verdict, progress: Progress) -> Result<(), String> {
    let mut reader = Reader::open(input)?;
    verdict.start.clone_from(&reader.start);
    let mut bytes = 0;
    while let Some(item) = reader.next_item()? {
        match item {
            Item::Member(_, data) => {
                verdict.members += 1;
                bytes += data.map_or(0, |data| data.len() as u64);
            }
            Item::Data { bytes: data, .. } => bytes += data.len() as u64,
        }
        progress(verdict.members, bytes);
    }
    Ok(())
}
