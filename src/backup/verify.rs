//! Checks whether archives can be restored. It reads them to their end as a restore would, but needs no cluster.

use super::series::{Archive, failed, misplaced};
use crate::archive::{Item, Reader, Start};
use crate::client::{Error, ErrorKind, Result};
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Gets the members and the bytes that were read of the current archive.
pub type Progress<'a> = &'a mut dyn FnMut(u64, u64);

/// The result for one archive.
pub struct Verdict {
    pub path: PathBuf,
    /// Why the archive cannot be restored. `None`: it can.
    pub error: Option<String>,
    pub members: u64,
    /// `None`: another program has written the archive, or it cannot be read.
    pub start: Option<Start>,
}

/// Verify each archive of a chain. An increment fails too if it does not continue the archive before it, or if that
/// archive fails.
pub fn of_chain(chain: &[Archive], progress: Progress) -> Result<Vec<Verdict>> {
    let mut verdicts: Vec<Verdict> = Vec::new();
    for archive in chain {
        let mut verdict = of_file(&archive.path, progress)?;
        let broken_chain = match verdicts.last() {
            Some(last) if last.error.is_some() => Some("it continues an archive that cannot be restored".into()),
            Some(last) => misplaced(Some(last.start.as_ref()), verdict.start.as_ref()),
            None => misplaced(None, verdict.start.as_ref()).map(|_| "its full backup is missing".into()),
        };
        verdict.error = verdict.error.or(broken_chain);
        verdicts.push(verdict);
    }
    Ok(verdicts)
}

/// Fail with the first error in a chain.
pub(super) fn check_chain(chain: &[Archive], progress: Progress) -> Result<(), String> {
    for verdict in of_chain(chain, progress).map_err(|why| why.to_string())? {
        check_intact(&verdict).map_err(|why| why.to_string())?;
    }
    Ok(())
}

/// Fail if the verdict has an error.
pub fn check_intact(Verdict { path, error, .. }: &Verdict) -> Result {
    let Some(why) = error else { return Ok(()) };
    Err(Error::new(ErrorKind::Damaged, format!("cannot verify {}: {why}", path.display())))
}

/// Verify one archive. This fails only if the file cannot be opened; other errors are in the verdict.
pub fn of_file(path: &Path, progress: Progress) -> Result<Verdict> {
    let file = File::open(path).map_err(|why| failed("read", path, &why))?;
    // A new archive would be read from the page cache, and not from the disk. If its pages cannot be dropped, they are
    // used.
    let _ = fadvise(&file, 0, None, Advice::DontNeed);
    Ok(of_stream(path, Box::new(file), progress))
}

/// Verify one archive that may come from a pipe. `path` only names it in the verdict.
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
