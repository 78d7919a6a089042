//! The archives of a restore. A thread reads each, so that a slow or silent pipe delays nothing else.

use crate::archive::{Item, Kind, Member, Reader, Start};
use crate::backup::series;
use crate::cli::args::RestoreArgs;
use crate::cli::files::input::Input;
use crate::client::{Error, own_credentials};
use crate::fs::AclKind;
use crate::fs::syntax::{Virtual, virtual_name};
use crate::machine::console::warn;
use crate::machine::error::{ExitError, ExitResult};
use std::io::{IsTerminal, stdin};
use std::path::Path;
use tokio::sync::mpsc::{Receiver, channel};

/// Items that are read ahead. Each has up to 1 MiB.
const AHEAD: usize = 32;

/// An opened archive.
pub struct OpenArchive {
    /// For messages.
    pub name: String,
    /// `None`: it is not a backup.
    pub start: Option<Start>,
    reader: Reader,
}

pub struct Items {
    name: String,
    received: Receiver<Result<Option<Item>, String>>,
    is_backup: bool,
    /// Attributes that were left out.
    foreign: usize,
}

/// Open the archives, and check that each increment continues the one before.
pub fn open_all(args: &RestoreArgs) -> ExitResult<Vec<OpenArchive>> {
    let mut paths = series::chain_to(&args.archive)?.unwrap_or_else(|| vec![args.archive.clone()]);
    paths.extend_from_slice(&args.then);
    match paths.iter().filter(|path| *path == Path::new("-")).count() {
        2.. => {
            return Err(ExitError::usage(
                "only one archive can come from standard input: name the files of the others",
            ));
        }
        1 if stdin().is_terminal() => {
            return Err(ExitError::usage("an archive is not text: redirect the input, or name a file"));
        }
        _ => {}
    }
    let mut sources: Vec<OpenArchive> = Vec::new();
    for path in paths {
        let mut source = open(&path)?;
        source.reader.needs_all_files = args.replace;
        if let Some(why) = series::misplaced(sources.last().map(|last| last.start.as_ref()), source.start.as_ref()) {
            return Err(unusable(&source.name, &why).into());
        }
        sources.push(source);
    }
    Ok(sources)
}

fn open(path: &Path) -> ExitResult<OpenArchive> {
    let Input { source, name } = Input::open(path)?;
    let reader = Reader::open(source).map_err(|why| unusable(&name, &why))?;
    Ok(OpenArchive { name, start: reader.start.clone(), reader })
}

fn unusable(name: &str, why: &str) -> Error {
    Error::other(format!("cannot restore {name}: {why}"))
}

impl OpenArchive {
    pub fn read(self) -> Items {
        let (OpenArchive { name, start, mut reader }, (sender, received)) = (self, channel(AHEAD));
        std::thread::spawn(move || {
            loop {
                let next = reader.next_item();
                let is_last = !matches!(next, Ok(Some(_)));
                if sender.blocking_send(next).is_err() || is_last {
                    return;
                }
            }
        });
        Items { name, received, is_backup: start.is_some(), foreign: 0 }
    }
}

impl Items {
    /// `None`: the archive has ended, and was intact.
    pub async fn next(&mut self) -> Result<Option<Item>, Error> {
        let next = self.received.recv().await.unwrap_or_else(|| Err("its reader has failed".into()));
        let mut next = next.map_err(|why| unusable(&self.name, &why))?;
        match &mut next {
            Some(Item::Member(member, _)) if !self.is_backup => self.adapt(member),
            None if self.foreign > 0 => {
                warn(&format!("{} extended attributes of other systems were left out", self.foreign))
            }
            _ => {}
        }
        Ok(next)
    }

    /// Change a member of another program's archive as tar would when it extracts it into a mount.
    fn adapt(&mut self, member: &mut Member) {
        let user = own_credentials();
        if user.uid != 0 {
            (member.uid, member.gid) = (user.uid, user.gid);
        }
        if matches!(member.kind, Kind::Symlink { .. }) {
            member.mode = 0o777;
            member.xattrs.retain(|(name, _)| AclKind::named(name).is_none());
        }
        let before = member.xattrs.len();
        member.xattrs.retain(|(name, _)| is_known(name));
        self.foreign += before - member.xattrs.len();
    }
}

/// Whether a mount has such attributes, and they describe a file. Others of the virtual ones would be executed.
fn is_known(name: &[u8]) -> bool {
    match virtual_name(name) {
        Some(suffix) => matches!(Virtual::named(suffix), Some(Virtual::Expires | Virtual::DefaultTtl | Virtual::Quota)),
        None => {
            AclKind::named(name).is_some()
                || ["user.", "trusted.", "security."].iter().any(|space| name.starts_with(space.as_bytes()))
        }
    }
}
