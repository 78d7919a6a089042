//! Opens and reads the archives of a restore.
//!
//! A thread reads each archive, and sends its items over a channel, so that a slow or silent pipe does not block the
//! task of the restore.

use crate::cli::args::RestoreArgs;
use crate::cli::files::input::Input;
use keelfs_archive::{Item, Member, MemberKind, Reader, Start};
use keelfs_backup::series;
use keelfs_client::restore::{Selection, Selector, drop_expiry};
use keelfs_client::{Error, TreePath, own_credentials};
use keelfs_fs::AclKind;
use keelfs_fs::syntax::{Virtual, virtual_name};
use keelfs_machine::console::{Progress, warn};
use keelfs_machine::error::{ExitError, ExitResult};
use std::io::{IsTerminal, stdin};
use std::path::{Path, PathBuf};
use tokio::sync::mpsc::{Receiver, channel};

/// How many items the thread reads ahead. Each has up to 1 MiB.
const AHEAD: usize = 32;

pub struct OpenArchive {
    /// What messages call the archive.
    pub name: String,
    /// `None`: another program has made the archive.
    pub start: Option<Start>,
    pub drops_expiries: bool,
    path: PathBuf,
    reader: Reader,
    /// With `--only`: the members that belong to the chosen directory.
    selection: Option<Selection>,
}

pub struct Items {
    name: String,
    /// `Ok(None)` marks the end of an intact archive.
    received: Receiver<Result<Option<Item>, String>>,
    is_backup: bool,
    /// The number of extended attributes of other systems that were left out.
    foreign_xattrs: usize,
}

/// Open the archives in the order of their restore, and check that each incremental backup continues the one before.
pub fn open_all(args: &RestoreArgs) -> ExitResult<Vec<OpenArchive>> {
    // A directory of nightly backups, or an increment in such a directory, stands for a whole chain.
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
        let is_stream = path == Path::new("-") || path.metadata().is_ok_and(|found| !found.is_file());
        if is_stream && args.only.is_some() {
            return Err(ExitError::usage(
                "--only reads the archive twice: save the archive in a file, and name that file",
            ));
        }
        let mut source = open(&path)?;
        // An incremental archive of GNU tar lacks the unchanged files, so it must not replace a directory.
        source.reader.needs_all_files = args.replace;
        let misplaced = match sources.last() {
            None => series::misplaced_as_first(source.start.as_ref()),
            Some(previous) => series::misplaced_after(previous.start.as_ref(), source.start.as_ref()),
        };
        if let Some(why) = misplaced {
            return Err(unusable(&source.name, &why).into());
        }
        sources.push(source);
    }
    Ok(sources)
}

/// For `--only`: read the archives to their end, to learn which members belong to `directory`. Returns the archives,
/// opened again, and restricted to those members.
pub async fn select(sources: Vec<OpenArchive>, directory: &TreePath) -> ExitResult<Vec<OpenArchive>> {
    let mut selector = Selector::default();
    let mut progress = Progress::new();
    let mut reopened_archives = Vec::new();
    for (archive_index, source) in sources.into_iter().enumerate() {
        // Reading consumes `source`, so open the file a second time for the restore itself.
        let reopened = open(&source.path)?;
        if reopened.start != source.start {
            return Err(unusable(&source.name, "it was replaced meanwhile; repeat the restore").into());
        }
        let mut items = source.read();
        let mut members = 0;
        let mut bytes = 0;
        // This does not use `Items::next`, which would warn of dropped attributes even outside the chosen directory.
        while let Some(item) = items.receive().await? {
            bytes += data_bytes(&item);
            if let Item::Member(member, _) = item {
                members += 1;
                // The selector counts positions from 1.
                let position = members;
                selector.add(archive_index, position, member).map_err(|failed| failed.in_archive(&reopened.name))?;
            }
            progress.count("reading", members, bytes);
        }
        reopened_archives.push(reopened);
    }

    let without_first_slash = &directory.as_bytes()[1..];
    let Some(selections) = selector.select(without_first_slash, reopened_archives.len()) else {
        let last = &reopened_archives[reopened_archives.len() - 1];
        return Err(no_directory(last, directory).into());
    };
    let selected = |(source, selection)| OpenArchive { selection: Some(selection), ..source };
    Ok(reopened_archives.into_iter().zip(selections).map(selected).collect())
}

fn no_directory(last: &OpenArchive, directory: &TreePath) -> Error {
    let mut why = format!("it has no directory {directory}; for a file, name its directory with --only");
    if let Some(start) = last.start.as_ref().filter(|start| start.path != "/") {
        why += &format!(". It is a backup of {}, so leave that part of the path out", start.path);
    }
    unusable(&last.name, &(why + ". If the directory was deleted before this backup, name an earlier archive"))
}

pub fn data_bytes(item: &Item) -> u64 {
    match item {
        Item::Member(_, None) => 0,
        Item::Member(_, Some(bytes)) | Item::Data { bytes, .. } => bytes.len() as u64,
    }
}

fn open(path: &Path) -> ExitResult<OpenArchive> {
    let Input { source, name } = Input::open(path)?;
    let reader = Reader::open(source).map_err(|why| unusable(&name, &why))?;
    Ok(OpenArchive {
        name,
        start: reader.start.clone(),
        path: path.into(),
        reader,
        selection: None,
        drops_expiries: false,
    })
}

fn unusable(name: &str, why: &str) -> Error {
    Error::other(format!("cannot restore {name}: {why}"))
}

impl OpenArchive {
    pub fn read(self) -> Items {
        let OpenArchive { name, start, mut reader, mut selection, drops_expiries, .. } = self;
        let (sender, received) = channel(AHEAD);
        std::thread::spawn(move || {
            loop {
                let mut next = match &mut selection {
                    Some(selection) => selection.next_item(&mut reader),
                    None => reader.next_item(),
                };
                if drops_expiries && let Ok(Some(Item::Member(member, _))) = &mut next {
                    drop_expiry(&mut member.xattrs);
                }
                let is_last = !matches!(next, Ok(Some(_)));
                let sent = sender.blocking_send(next);
                if sent.is_err() || is_last {
                    return;
                }
            }
        });
        Items { name, received, is_backup: start.is_some(), foreign_xattrs: 0 }
    }
}

impl Items {
    /// The next item, ready to be restored. `None`: the archive has ended, and was intact.
    pub async fn next(&mut self) -> Result<Option<Item>, Error> {
        let mut next = self.receive().await?;
        match &mut next {
            Some(Item::Member(member, _)) if !self.is_backup => self.adapt(member),
            None if self.foreign_xattrs > 0 => {
                warn(&format!("{} extended attributes of other systems were left out", self.foreign_xattrs))
            }
            _ => {}
        }
        Ok(next)
    }

    async fn receive(&mut self) -> Result<Option<Item>, Error> {
        let next = self.received.recv().await.unwrap_or_else(|| Err("its reader has failed".into()));
        next.map_err(|why| unusable(&self.name, &why))
    }

    /// Change a member of another program's archive as tar would when it extracts it into a mount.
    fn adapt(&mut self, member: &mut Member) {
        let user = own_credentials();
        if user.uid != 0 {
            member.uid = user.uid;
            member.gid = user.gid;
        }
        if matches!(member.kind, MemberKind::Symlink { .. }) {
            member.mode = 0o777;
            member.xattrs.retain(|(name, _)| AclKind::named(name).is_none());
        }
        let before = member.xattrs.len();
        member.xattrs.retain(|(name, _)| is_restorable(name));
        self.foreign_xattrs += before - member.xattrs.len();
    }
}

/// Of the virtual attributes, only those that describe a file are restored: setting another one, such as
/// `user.keelfs.cas`, would execute a command.
fn is_restorable(name: &[u8]) -> bool {
    match virtual_name(name) {
        Some(suffix) => matches!(Virtual::named(suffix), Some(Virtual::Expires | Virtual::DefaultTtl | Virtual::Quota)),
        None => {
            AclKind::named(name).is_some()
                || ["user.", "trusted.", "security."].iter().any(|space| name.starts_with(space.as_bytes()))
        }
    }
}
