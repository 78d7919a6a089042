//! `keelfs verify`: read archives as a restore would, without a cluster.

use super::input::Input;
use super::series::{Archive, Series, misplaced};
use crate::archive::{Item, Reader, Start};
use crate::cli::args::VerifyArgs;
use crate::cli::output::{Output, for_stdout};
use crate::machine::console::Progress;
use crate::machine::error::{Exit, ExitError, ExitResult};
use rustix::fs::{Advice, fadvise};
use serde::Serialize;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The result for one archive.
#[derive(Serialize)]
pub struct Verdict {
    pub archive: String,
    /// `None`: it can be restored.
    pub error: Option<String>,
    members: u64,
    /// `None`: another program has written the archive, or it cannot be read.
    entry: Option<u64>,
    #[serde(skip)]
    start: Option<Start>,
}

pub fn verify(args: VerifyArgs, output: Output) -> ExitResult {
    let mut verdicts = Vec::new();
    for path in &args.archives {
        if !path.is_dir() {
            verdicts.push(of_file(path)?);
            continue;
        }
        let series = Series::open(path)?;
        if series.archives.is_empty() {
            return Err(ExitError::failed(format!("{} has no backup yet", path.display())));
        }
        for chain in series.chains() {
            verdicts.extend(of_chain(chain)?);
        }
    }
    output.show(&verdicts, || verdicts.iter().map(line).collect::<Vec<_>>().join("\n"))?;
    match verdicts.iter().filter(|verdict| verdict.error.is_some()).count() {
        0 => Ok(()),
        bad => Err(ExitError::new(Exit::Damaged, format!("{bad} of {} archives cannot be restored", verdicts.len()))),
    }
}

fn line(Verdict { archive, error, members, entry, .. }: &Verdict) -> String {
    match (error, entry) {
        (Some(why), _) => format!("{archive}: {why}"),
        (None, Some(entry)) => format!("{archive}: intact, {members} names as of entry {entry}"),
        (None, None) => {
            format!("{archive}: complete, {members} names; it is no backup, so its contents have no checksum")
        }
    }
}

/// An increment is useless unless all archives before it are intact.
pub fn of_chain(chain: &[Archive]) -> ExitResult<Vec<Verdict>> {
    let mut verdicts: Vec<Verdict> = Vec::new();
    for archive in chain {
        let mut verdict = of_file(&archive.path)?;
        let broken_chain = match verdicts.last() {
            Some(last) if last.error.is_some() => Some("it continues an archive that cannot be restored".into()),
            last => misplaced(last.map(|last| last.start.as_ref()), verdict.start.as_ref()),
        };
        verdict.error = verdict.error.or(broken_chain);
        verdicts.push(verdict);
    }
    Ok(verdicts)
}

/// Fails only if the file cannot be opened.
pub fn of_file(path: &Path) -> ExitResult<Verdict> {
    // What was just written would come from the page cache. If this fails, it does.
    if path.is_file()
        && let Ok(file) = File::open(path)
    {
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
    }
    let archive = for_stdout(path.as_os_str().as_bytes());
    let mut verdict = Verdict { archive, error: None, members: 0, entry: None, start: None };
    let input = Input::open(path)?;
    verdict.error = read(input, &mut verdict).err();
    Ok(verdict)
}

fn read(input: Input, verdict: &mut Verdict) -> Result<(), String> {
    let mut reader = Reader::open(input.source)?;
    verdict.start.clone_from(&reader.start);
    verdict.entry = reader.start.as_ref().map(|start| start.entry);
    let (mut progress, mut bytes) = (Progress::new(), 0);
    while let Some(item) = reader.next_item()? {
        match item {
            Item::Member(_, data) => {
                verdict.members += 1;
                bytes += data.map_or(0, |data| data.len() as u64);
            }
            Item::Data { bytes: data, .. } => bytes += data.len() as u64,
        }
        progress.count("verifying", verdict.members, bytes);
    }
    Ok(())
}
