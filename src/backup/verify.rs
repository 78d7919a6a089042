//! Reads archives as a restore would, without a cluster.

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
    /// `None`: it can be restored.
    pub error: Option<String>,
    pub members: u64,
    /// `None`: another program has written the archive, or it cannot be read.
    pub start: Option<Start>,
}

/// An increment is useless unless all archives before it are intact.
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

pub(super) fn check_chain(chain: &[Archive], progress: Progress) -> Result<(), String> {
    let verdicts = of_chain(chain, progress);
    verdicts.and_then(|verdicts| verdicts.iter().try_for_each(check_intact)).map_err(|why| why.to_string())
}

pub fn check_intact(Verdict { path, error, .. }: &Verdict) -> Result {
    let Some(why) = error else { return Ok(()) };
    Err(Error::new(ErrorKind::Damaged, format!("cannot verify {}: {why}", path.display())))
}

/// Fails only if the file cannot be opened.
pub fn of_file(path: &Path, progress: Progress) -> Result<Verdict> {
    let file = File::open(path).map_err(|why| failed("read", path, &why))?;
    // What was just written would come from the page cache. If this fails, it does.
    let _ = fadvise(&file, 0, None, Advice::DontNeed);
    Ok(of_stream(path, Box::new(file), progress))
}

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
