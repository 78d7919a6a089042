//! Reads a tree and writes its members: each directory, then its files, then its subdirectories.
//!
//! Only one page of each open directory is in memory, and the first name of each file with several. The attributes and
//! contents of small files are read ahead, many at a time.
//!
//! An increment contains what has changed since an earlier entry:
//!
//! * All names of an inode that has changed. Each rename and each new link changes the inode.
//! * Everything below a directory that was moved, because the inodes there have not changed ([`Details::moved`]).
//! * Each directory with such names, with the list of its entries. So a restore finds what was deleted.

use super::nightly::record::is_record;
use super::source::{PIECE_BYTES, Source};
use crate::archive::{Content, ListedName, Member, MemberKind, Segment, Writer};
use crate::client::TreePath;
use crate::fs::{Attributes, Details, DirectoryEntry, FileKind, Ino, LogIndex};
use crate::limits::NAME_BYTES_MAX;
use crate::proxy::{Failure, ask};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::collections::HashMap;
use std::io;
use std::vec::IntoIter;
use tokio_util::task::AbortOnDropHandle;

/// Files whose attributes and contents are read ahead.
const FILES_AHEAD: usize = 64;
/// Files up to this size are read ahead.
const SMALL_BYTES: u64 = 128 << 10;
/// Larger files are read in pieces, so many at a time.
const PIECES_AHEAD: usize = 8;
/// The intact parts of a damaged file get another name, so that no program takes them for the file.
pub const DAMAGED_SUFFIX: &str = ".keelfs-damaged";

/// What an archive lacks.
#[derive(Default)]
pub struct Omitted {
    /// An archive cannot contain them.
    pub sockets: u64,
    pub damaged: Vec<TreePath>,
}

pub enum Error {
    Archive(io::Error),
    Call(TreePath, Failure),
    NotDirectory,
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Archive(error)
    }
}

struct Walk<'a, 'w> {
    source: &'a Source,
    writer: &'a mut Writer<'w>,
    since: Option<LogIndex>,
    /// The first name of each file that may have more.
    linked: HashMap<Ino, FirstName>,
    omitted: Omitted,
    /// Gets the members and the bytes so far.
    progress: &'a mut dyn FnMut(u64, u64),
    /// The saved directory.
    top: &'a TreePath,
}

/// The first name of a file.
struct FirstName {
    path: Vec<u8>,
    /// This archive contains the file. If not, an earlier one does, under this name.
    is_written: bool,
}

/// A directory whose entries are being written.
struct OpenDirectory {
    path: Vec<u8>,
    /// Everything below counts as changed.
    all: bool,
    ino: Ino,
    /// The cookie of the last entry that was read.
    after: u64,
    subdirectories: IntoIter<DirectoryEntry>,
}

/// What was read ahead of a file.
struct Prefetched {
    entry: DirectoryEntry,
    details: Details,
    target: Bytes,
    content: Option<Bytes>,
    /// See [`Source::remains`].
    remains: Option<Vec<Segment>>,
}

/// Write the directory `top`, or what has changed there `since` an entry.
pub async fn save(
    source: &Source,
    (top, since): (&TreePath, Option<LogIndex>),
    writer: &mut Writer<'_>,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Omitted, Error> {
    let mut walk = Walk { source, writer, since, linked: HashMap::new(), omitted: Omitted::default(), progress, top };
    walk.run().await?;
    Ok(walk.omitted)
}

impl Walk<'_, '_> {
    async fn run(&mut self) -> Result<(), Error> {
        let failed = |failure| Error::Call(self.top.clone(), failure);
        let top = self.source.resolve(self.top).await.map_err(failed)?;
        if top.kind != FileKind::Directory {
            return Err(Error::NotDirectory);
        }
        let is_moved = self.is_moved(top.ino).await.map_err(failed)?;
        let mut open = vec![self.open(top, Vec::new(), is_moved).await?];
        while let Some(level) = open.last_mut() {
            if let Some(entry) = level.subdirectories.next() {
                let (path, all) = (join(&level.path, &entry), level.all);
                let level = self.open(entry.attributes, path, all).await?;
                open.push(level);
                continue;
            }
            let page = self.source.next_page(level.ino, &mut level.after).await;
            let Some(page) = page.map_err(|failure| self.failed(&level.path, failure))? else {
                open.pop();
                continue;
            };
            let (directories, files): (Vec<_>, Vec<_>) =
                page.into_iter().partition(|entry| entry.attributes.kind == FileKind::Directory);
            level.subdirectories = directories.into_iter();
            self.files(level, files).await?;
        }
        Ok(())
    }

    /// Write a directory, if it belongs to the backup.
    async fn open(&mut self, found: Attributes, path: Vec<u8>, all: bool) -> Result<OpenDirectory, Error> {
        let failed = |failure| self.failed(&path, failure);
        let details = self.source.ask(ask::details(found.ino)).await.map_err(failed)?;
        let all = all || self.since.is_none_or(|since| details.moved > since);
        let mut is_changed = all || self.is_newer(&found) || path.is_empty();
        let names = match self.since {
            None => None,
            Some(_) => {
                let (names, has_changed) = self.names(found.ino).await.map_err(failed)?;
                is_changed |= has_changed;
                Some(names)
            }
        };
        if is_changed {
            let member = member(path.clone(), &found, &details, MemberKind::Directory { names });
            self.writer.member(&member)?;
        }
        Ok(OpenDirectory { path, all, ino: found.ino, after: 0, subdirectories: Vec::new().into_iter() })
    }

    /// All names in a directory, and whether files among them have changed.
    async fn names(&self, ino: Ino) -> Result<(Vec<ListedName>, bool), Failure> {
        let (mut names, mut has_changed, mut after) = (Vec::new(), false, 0);
        while let Some(page) = self.source.next_page(ino, &mut after).await? {
            for DirectoryEntry { name, attributes, .. } in page.iter().filter(|entry| !is_socket(entry)) {
                let is_directory = attributes.kind == FileKind::Directory;
                has_changed |= !is_directory && self.is_included(attributes);
                names.push(ListedName { name: name.as_bytes().to_vec(), is_directory });
            }
        }
        names.sort();
        Ok((names, has_changed))
    }

    /// Write everything in a page that is not a directory.
    async fn files(&mut self, level: &OpenDirectory, mut page: Vec<DirectoryEntry>) -> Result<(), Error> {
        let before = page.len();
        page.retain(|entry| !is_socket(entry));
        self.omitted.sockets += (before - page.len()) as u64;
        let mut wanted = Vec::new();
        for entry in page {
            if level.all || self.is_included(&entry.attributes) {
                wanted.push(entry);
            } else if entry.attributes.nlink > 1 {
                let first = FirstName { path: join(&level.path, &entry), is_written: false };
                self.linked.entry(entry.attributes.ino).or_insert(first);
            }
        }
        let source = self.source;
        let find = |entry| in_task(find(source.clone(), entry));
        let mut ahead = stream::iter(wanted).map(find).buffered(FILES_AHEAD);
        while let Some((entry, found)) = ahead.next().await {
            let path = join(&level.path, &entry);
            match found {
                Ok(found) => self.file(path, found).await?,
                Err(failure) => return Err(self.failed(&path, failure)),
            }
        }
        Ok(())
    }

    async fn file(&mut self, path: Vec<u8>, found: Prefetched) -> Result<(), Error> {
        let attributes = found.entry.attributes;
        if let Some(remains) = &found.remains {
            return self.damaged_file(path, &found, remains).await;
        }
        if let Some(first) = self.linked.get(&attributes.ino) {
            let mut link = member(path, &attributes, &found.details, MemberKind::Link { to: first.path.clone() });
            link.xattrs.clear();
            return Ok(self.writer.member(&link)?);
        }
        if attributes.nlink > 1 {
            self.linked.insert(attributes.ino, FirstName { path: path.clone(), is_written: true });
        }
        let rdev = attributes.rdev;
        let kind = match attributes.kind {
            FileKind::Symlink => MemberKind::Symlink { target: found.target.to_vec() },
            FileKind::Fifo => MemberKind::Fifo,
            FileKind::CharDevice => MemberKind::CharDevice { rdev },
            FileKind::BlockDevice => MemberKind::BlockDevice { rdev },
            _ => {
                let segments =
                    self.source.segments(&attributes).await.map_err(|failure| self.failed(&path, failure))?;
                MemberKind::File(Content { size: attributes.size, segments })
            }
        };
        let member = member(path, &attributes, &found.details, kind);
        self.writer.member(&member)?;
        if let MemberKind::File(content) = &member.kind {
            match found.content {
                Some(bytes) => self.writer.write(&bytes)?,
                None => self.content(attributes.ino, content, &member.path).await?,
            }
            self.writer.pad()?;
        }
        self.show_progress();
        Ok(())
    }

    /// Write the intact parts of a file, with holes between them.
    async fn damaged_file(&mut self, path: Vec<u8>, found: &Prefetched, remains: &[Segment]) -> Result<(), Error> {
        let DirectoryEntry { name, attributes, .. } = &found.entry;
        self.omitted.damaged.push(self.top.join(&path));
        if remains.is_empty() || name.as_bytes().len() + DAMAGED_SUFFIX.len() > NAME_BYTES_MAX {
            return Ok(());
        }
        let content = Content { size: attributes.size, segments: Some(remains.into()) };
        let new_path = [&path[..], DAMAGED_SUFFIX.as_bytes()].concat();
        self.writer.member(&member(new_path, attributes, &found.details, MemberKind::File(content.clone())))?;
        self.content(attributes.ino, &content, &path).await?;
        Ok(self.writer.pad()?)
    }

    async fn content(&mut self, ino: Ino, content: &Content, path: &[u8]) -> Result<(), Error> {
        let source = self.source;
        let pieces = content.blocks().into_iter().flat_map(|Segment { offset, length }| {
            let starts = (offset..offset + length).step_by(PIECE_BYTES as usize);
            starts.map(move |start| (start, (offset + length - start).min(PIECE_BYTES) as u32))
        });
        let read = |(offset, length)| {
            let source = source.clone();
            in_task(async move { source.bytes(ino, offset, length).await })
        };
        let mut pieces = stream::iter(pieces).map(read).buffered(PIECES_AHEAD);
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|failure| self.failed(path, failure))?;
            self.writer.write(&piece)?;
            self.show_progress();
        }
        Ok(())
    }

    /// Whether a file belongs to the backup wherever it is: it has changed, or another name of it is already there.
    fn is_included(&self, file: &Attributes) -> bool {
        self.is_newer(file) || self.linked.get(&file.ino).is_some_and(|first| first.is_written)
    }

    fn is_newer(&self, found: &Attributes) -> bool {
        self.since.is_none_or(|since| found.change > since)
    }

    /// Whether the top directory or one above it was moved, so that the earlier backup was one of another directory.
    async fn is_moved(&self, top: Ino) -> Result<bool, Failure> {
        let Some(since) = self.since else { return Ok(false) };
        let mut at = top;
        loop {
            if self.source.ask(ask::details(at)).await?.moved > since {
                return Ok(true);
            }
            if at == self.source.root() {
                return Ok(false);
            }
            at = self.source.ask(ask::parent(at)).await?.ino;
        }
    }

    fn failed(&self, path: &[u8], failure: Failure) -> Error {
        Error::Call(self.top.join(path), failure)
    }

    fn show_progress(&mut self) {
        (self.progress)(self.writer.members, self.writer.bytes);
    }
}

/// Nobody polls a read ahead while an earlier file is written. It would miss its deadline, or keep its place at the
/// connection, for which the reads of that file wait.
pub(super) async fn in_task<T: Send + 'static>(read: impl Future<Output = T> + Send + 'static) -> T {
    AbortOnDropHandle::new(tokio::spawn(read)).await.expect("a read does not panic")
}

/// Read ahead what is needed to write this entry.
async fn find(source: Source, entry: DirectoryEntry) -> (DirectoryEntry, Result<Prefetched, Failure>) {
    let found = async {
        let Attributes { ino, kind, size, allocated, .. } = entry.attributes;
        let target = match kind {
            FileKind::Symlink => source.ask(ask::read_link(ino)).await?,
            _ => Bytes::new(),
        };
        let remains = if kind == FileKind::File { source.remains(&entry.attributes).await? } else { None };
        let content = match kind {
            _ if remains.is_some() => None,
            FileKind::File if size == 0 => Some(Bytes::new()),
            FileKind::File if size <= SMALL_BYTES && allocated == size => {
                Some(source.bytes(ino, 0, size as u32).await?)
            }
            _ => None,
        };
        Ok(Prefetched { entry: entry.clone(), details: source.ask(ask::details(ino)).await?, target, content, remains })
    };
    let found = found.await;
    (entry, found)
}

fn member(path: Vec<u8>, found: &Attributes, details: &Details, kind: MemberKind) -> Member {
    let Attributes { mode, uid, gid, atime, mtime, .. } = *found;
    let xattrs = details.xattrs.iter().filter(|(name, _)| !is_record(name)).cloned().collect();
    Member { path, kind, mode, uid, gid, atime, mtime, xattrs }
}

pub(super) fn join(directory: &[u8], entry: &DirectoryEntry) -> Vec<u8> {
    let slash: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    [directory, slash, entry.name.as_bytes()].concat()
}

fn is_socket(entry: &DirectoryEntry) -> bool {
    entry.attributes.kind == FileKind::Socket
}
