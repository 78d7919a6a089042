//! Reads a tree and writes its members: each directory, then its files, then its subdirectories.
//!
//! Only one page of each open directory is in memory, and the first name of each file with several. The attributes and contents of
//! small files are read ahead, many at a time.
//!
//! An increment contains what has changed since an earlier entry:
//!
//! * All names of an inode that has changed. Each rename and each new link changes the inode.
//! * Everything below a directory that was moved, because the inodes there have not changed ([`Details::moved`]).
//! * Each directory with such names, with the list of its entries. So a restore finds what was deleted.

use crate::backup::archive::{Content, Kind, Listed, Member, Segment, Writer};
use crate::cli::output::Progress;
use crate::client::calls::{PAGE_ENTRIES, unexpected};
use crate::client::path::TreePath;
use crate::fs::{Answer, Attributes, Details, DirectoryEntry, FileKind, Ino, LogIndex, Query};
use crate::volume::{Failure, View};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::collections::HashMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};
use std::vec::IntoIter;

/// Files whose attributes and contents are read ahead.
const FILES_AHEAD: usize = 64;
/// Files up to this size are read ahead.
const SMALL_BYTES: u64 = 128 << 10;
/// Larger files are read in pieces of this size, some of them at a time.
const PIECE_BYTES: u64 = 1 << 20;
const PIECES_AHEAD: usize = 8;
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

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

pub struct Walk<'a, W> {
    view: &'a View,
    pub writer: Writer<W>,
    since: Option<LogIndex>,
    timeout: Duration,
    /// The first name of each file that may have more.
    linked: HashMap<Ino, First>,
    pub sockets: u64,
    progress: Progress,
    shown: Instant,
    /// The saved directory, for messages.
    top: Option<TreePath>,
}

/// The first name of a file.
struct First {
    path: Vec<u8>,
    /// This archive contains the file. If not, an earlier one does, under this name.
    is_written: bool,
}

/// A directory whose entries are being written.
struct Level {
    ino: Ino,
    path: Vec<u8>,
    /// Everything below counts as changed.
    all: bool,
    after: u64,
    subdirectories: IntoIter<DirectoryEntry>,
}

/// What was read ahead of a file.
struct Found {
    entry: DirectoryEntry,
    details: Details,
    target: Bytes,
    content: Option<Bytes>,
}

impl<W: Write> Walk<'_, W> {
    pub fn new(view: &View, writer: Writer<W>, since: Option<LogIndex>, timeout: Duration) -> Walk<'_, W> {
        let (linked, progress) = (HashMap::new(), Progress::new());
        Walk { view, writer, since, timeout, linked, sockets: 0, progress, shown: Instant::now(), top: None }
    }

    pub async fn run(&mut self, path: &TreePath) -> Result<(), Error> {
        self.top = Some(path.clone());
        let failed = |failure| Error::Call(path.clone(), failure);
        let top = self.resolve(path.as_bytes()).await.map_err(failed)?;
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
            let page = self.page(level.ino, level.after).await.map_err(|failure| self.failed(&level.path, failure))?;
            let Some(last) = page.last() else {
                open.pop();
                continue;
            };
            level.after = last.cookie;
            let (directories, files): (Vec<_>, Vec<_>) =
                page.into_iter().partition(|entry| entry.attributes.kind == FileKind::Directory);
            level.subdirectories = directories.into_iter();
            self.files(level, files).await?;
        }
        Ok(())
    }

    /// Write a directory, if it belongs to the backup.
    async fn open(&mut self, found: Attributes, path: Vec<u8>, all: bool) -> Result<Level, Error> {
        let failed = |failure| self.failed(&path, failure);
        let details = self.details(found.ino).await.map_err(failed)?;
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
            let member = member(path.clone(), &found, &details, Kind::Directory { names });
            self.writer.member(&member)?;
        }
        Ok(Level { ino: found.ino, path, all, after: 0, subdirectories: Vec::new().into_iter() })
    }

    /// All names in a directory, and whether files among them have changed.
    async fn names(&self, ino: Ino) -> Result<(Vec<Listed>, bool), Failure> {
        let (mut names, mut has_changed, mut after) = (Vec::new(), false, 0);
        loop {
            let page = self.page(ino, after).await?;
            let Some(last) = page.last() else { break };
            after = last.cookie;
            for DirectoryEntry { name, attributes, .. } in page.iter().filter(|entry| !is_socket(entry)) {
                let is_directory = attributes.kind == FileKind::Directory;
                has_changed |= !is_directory && self.is_included(attributes);
                names.push(Listed { name: name.as_bytes().to_vec(), is_directory });
            }
        }
        names.sort();
        Ok((names, has_changed))
    }

    /// Write everything in a page that is not a directory.
    async fn files(&mut self, level: &Level, mut page: Vec<DirectoryEntry>) -> Result<(), Error> {
        let before = page.len();
        page.retain(|entry| !is_socket(entry));
        self.sockets += (before - page.len()) as u64;
        let mut wanted = Vec::new();
        for entry in page {
            if level.all || self.is_included(&entry.attributes) {
                wanted.push(entry);
            } else if entry.attributes.nlink > 1 {
                let first = First { path: join(&level.path, &entry), is_written: false };
                self.linked.entry(entry.attributes.ino).or_insert(first);
            }
        }
        let (view, timeout) = (self.view, self.timeout);
        let mut ahead = stream::iter(wanted).map(|entry| find(view, timeout, entry)).buffered(FILES_AHEAD);
        while let Some((entry, found)) = ahead.next().await {
            let path = join(&level.path, &entry);
            match found {
                Ok(found) => self.file(path, found).await?,
                Err(failure) => return Err(self.failed(&path, failure)),
            }
        }
        Ok(())
    }

    async fn file(&mut self, path: Vec<u8>, found: Found) -> Result<(), Error> {
        let attributes = found.entry.attributes;
        if let Some(first) = self.linked.get(&attributes.ino) {
            let mut link = member(path, &attributes, &found.details, Kind::Link { to: first.path.clone() });
            link.xattrs.clear();
            return Ok(self.writer.member(&link)?);
        }
        if attributes.nlink > 1 {
            self.linked.insert(attributes.ino, First { path: path.clone(), is_written: true });
        }
        let rdev = attributes.rdev;
        let kind = match attributes.kind {
            FileKind::Symlink => Kind::Symlink { target: found.target.to_vec() },
            FileKind::Fifo => Kind::Fifo,
            FileKind::CharDevice => Kind::CharDevice { rdev },
            FileKind::BlockDevice => Kind::BlockDevice { rdev },
            _ => {
                let segments = self.segments(&attributes).await.map_err(|failure| self.failed(&path, failure))?;
                Kind::File(Content { size: attributes.size, segments })
            }
        };
        let member = member(path, &attributes, &found.details, kind);
        self.writer.member(&member)?;
        if let Kind::File(content) = &member.kind {
            match found.content {
                Some(bytes) => self.writer.write(&bytes)?,
                None => self.content(attributes.ino, content, &member.path).await?,
            }
            self.writer.pad()?;
        }
        self.show_progress();
        Ok(())
    }

    async fn content(&mut self, ino: Ino, content: &Content, path: &[u8]) -> Result<(), Error> {
        let (view, timeout) = (self.view, self.timeout);
        let pieces = content.blocks().into_iter().flat_map(|Segment { offset, length }| {
            let starts = (offset..offset + length).step_by(PIECE_BYTES as usize);
            starts.map(move |start| (start, (offset + length - start).min(PIECE_BYTES) as u32))
        });
        let read = |(offset, length)| view.read(ino, offset, length, Instant::now() + timeout);
        let mut pieces = stream::iter(pieces).map(read).buffered(PIECES_AHEAD);
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|failure| self.failed(path, failure))?;
            self.writer.write(&piece)?;
            self.show_progress();
        }
        Ok(())
    }

    /// Where a file with holes has data.
    async fn segments(&self, file: &Attributes) -> Result<Option<Vec<Segment>>, Failure> {
        if file.allocated == file.size {
            return Ok(None);
        }
        let (mut segments, ino) = (Vec::new(), file.ino);
        let mut at = 0;
        while let Some(offset) = self.seek(Query::Seek { ino, offset: at, hole: false }).await? {
            at = self.seek(Query::Seek { ino, offset, hole: true }).await?.unwrap_or(file.size);
            segments.push(Segment { offset, length: at - offset });
        }
        Ok(Some(segments))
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
            if self.details(at).await?.moved > since {
                return Ok(true);
            }
            if at == Ino::ROOT {
                return Ok(false);
            }
            at = self.attributes(Query::Parent { ino: at }).await?.ino;
        }
    }

    // --- queries

    async fn query(&self, query: Query) -> Result<Answer, Failure> {
        self.view.query(query, Instant::now() + self.timeout).await
    }

    async fn resolve(&self, path: &[u8]) -> Result<Attributes, Failure> {
        self.attributes(Query::Resolve { path: Bytes::copy_from_slice(path) }).await
    }

    async fn attributes(&self, query: Query) -> Result<Attributes, Failure> {
        match self.query(query).await? {
            Answer::Attributes(attributes) => Ok(attributes),
            other => Err(unexpected(&other)),
        }
    }

    async fn details(&self, ino: Ino) -> Result<Details, Failure> {
        details(self.view, self.timeout, ino).await
    }

    async fn page(&self, ino: Ino, after: u64) -> Result<Vec<DirectoryEntry>, Failure> {
        match self.query(Query::ReadDirectory { ino, after, limit: PAGE_ENTRIES }).await? {
            Answer::Directory { entries, .. } => Ok(entries),
            other => Err(unexpected(&other)),
        }
    }

    async fn seek(&self, query: Query) -> Result<Option<u64>, Failure> {
        match self.query(query).await? {
            Answer::Offset(offset) => Ok(offset),
            other => Err(unexpected(&other)),
        }
    }

    // --- messages

    fn failed(&self, path: &[u8], failure: Failure) -> Error {
        let top = self.top.as_ref().map_or(&b"/"[..], TreePath::as_bytes);
        let whole = [top, b"/", path].concat();
        let path = TreePath::new(std::os::unix::ffi::OsStrExt::from_bytes(&whole));
        match path {
            Ok(path) => Error::Call(path, failure),
            Err(why) => Error::Archive(io::Error::other(why)),
        }
    }

    fn show_progress(&mut self) {
        if self.shown.elapsed() >= PROGRESS_EVERY {
            self.shown = Instant::now();
            let (members, mib) = (self.writer.members, self.writer.bytes >> 20);
            self.progress.show(&format!("saving: {members} names, {mib} MiB"));
        }
    }
}

/// Read ahead what is needed to write this entry.
async fn find(view: &View, timeout: Duration, entry: DirectoryEntry) -> (DirectoryEntry, Result<Found, Failure>) {
    let found = async {
        let Attributes { ino, kind, size, allocated, .. } = entry.attributes;
        let deadline = Instant::now() + timeout;
        let target = match kind {
            FileKind::Symlink => match view.query(Query::ReadLink { ino }, deadline).await? {
                Answer::Bytes(target) => target,
                other => return Err(unexpected(&other)),
            },
            _ => Bytes::new(),
        };
        let content = match kind {
            FileKind::File if size == 0 => Some(Bytes::new()),
            FileKind::File if size <= SMALL_BYTES && allocated == size => {
                Some(view.read(ino, 0, size as u32, deadline).await?)
            }
            _ => None,
        };
        Ok(Found { entry: entry.clone(), details: details(view, timeout, ino).await?, target, content })
    };
    let found = found.await;
    (entry, found)
}

async fn details(view: &View, timeout: Duration, ino: Ino) -> Result<Details, Failure> {
    match view.query(Query::Details { ino }, Instant::now() + timeout).await {
        Ok(Answer::Details(details)) => Ok(details),
        Ok(other) => Err(unexpected(&other)),
        Err(failure) => Err(failure),
    }
}

fn member(path: Vec<u8>, found: &Attributes, details: &Details, kind: Kind) -> Member {
    let Attributes { mode, uid, gid, atime, mtime, .. } = *found;
    Member { path, kind, mode, uid, gid, atime, mtime, xattrs: details.xattrs.clone() }
}

fn join(directory: &[u8], entry: &DirectoryEntry) -> Vec<u8> {
    let slash: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    [directory, slash, entry.name.as_bytes()].concat()
}

fn is_socket(entry: &DirectoryEntry) -> bool {
    entry.attributes.kind == FileKind::Socket
}
