//! Walks through a tree, and writes it into a tar archive. Each name in the tree becomes one *member* of the archive.
//!
//! A directory is listed in pages of many entries. The directory itself is written first, then the files of a page, and
//! then the subdirectories of that page. A file with hard links is written under the first name that the walk finds,
//! and its other names become links to that name. So the memory holds only one page of each directory on the current
//! path, and these first names. The attributes and contents of small files are read ahead, many at a time.
//!
//! An *increment* contains only what has changed since the log entry of an earlier backup:
//!
//! * All names of an inode that has changed. A rename or a new link counts as a change of the inode.
//! * Everything below a directory that was moved ([`Details::moved`]). The inodes there have not changed, but the
//!   earlier backup has them at other paths.
//! * With each directory that is written, the list of all its names. A restore deletes the names that the list lacks.
//!
//! An unchanged file may have one name below a moved directory, `moved/a`, and another name elsewhere, `old/b`. After a
//! restore, the two must still be one inode. What the increment contains depends on the name that the walk finds first:
//!
//! * `old/b`: it is not written, because an earlier archive has it. `moved/a` is written as a link to `old/b`.
//! * `moved/a`: it is written with its data, so a restore creates a new inode. `old/b` is then written too, as a link
//!   to `moved/a`, or else it would keep the inode from the earlier archive.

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
/// The intact parts of a damaged file are saved under its name with this suffix, so that no program mistakes them for
/// the complete file.
pub const DAMAGED_SUFFIX: &str = ".keelfs-damaged";

/// What an archive lacks.
#[derive(Default)]
pub struct Omitted {
    /// The number of sockets. An archive cannot contain them.
    pub sockets: u64,
    /// The files whose data is damaged on the disk of a stopped node.
    pub damaged: Vec<TreePath>,
}

/// Why a tree cannot be saved.
pub enum Error {
    /// The archive cannot be written.
    Archive(io::Error),
    /// This path of the tree cannot be read.
    Call(TreePath, Failure),
    /// The path that is to be saved is no directory.
    NotDirectory,
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Archive(error)
    }
}

/// One walk through the tree. Its paths begin at the saved directory, as in the archive.
struct Walk<'a, 'w> {
    source: &'a Source,
    writer: &'a mut Writer<'w>,
    /// For an increment: the log entry of the backup before it.
    since: Option<LogIndex>,
    /// The first name of each file with hard links that the walk has found so far.
    first_names: HashMap<Ino, FirstName>,
    omitted: Omitted,
    /// Is called with the number of members and of bytes that were written so far.
    progress: &'a mut dyn FnMut(u64, u64),
    /// The saved directory.
    top: &'a TreePath,
}

/// The first name of a file with hard links. The other names are written as links to it.
struct FirstName {
    path: Vec<u8>,
    /// Whether this archive contains the file. If not, the file is unchanged, and an earlier archive has it at `path`.
    is_written: bool,
}

/// A directory whose entries are being written.
struct OpenDirectory {
    path: Vec<u8>,
    /// Everything below the directory is written: this is a full backup, or the directory or one above it was moved.
    saves_all: bool,
    ino: Ino,
    /// The position (cookie) of the last entry that was listed, or 0 before the first page.
    after: u64,
    /// The subdirectories in the current page that are still to be written.
    subdirectories: IntoIter<DirectoryEntry>,
}

/// What was read ahead of a file.
struct Prefetched {
    entry: DirectoryEntry,
    details: Details,
    /// The target of a symbolic link. Empty for other kinds.
    target: Bytes,
    /// The content of a small file without holes.
    content: Option<Bytes>,
    /// Set if the file is damaged on the disk of a stopped node: the ranges of the file that can still be read.
    intact_parts: Option<Vec<Segment>>,
}

/// Write the tree below the directory `top`. With `since`, write an increment: only what the log entries after `since`
/// have changed. `progress` is called with the number of members and of bytes that were written so far.
pub async fn save(
    source: &Source,
    top: &TreePath,
    since: Option<LogIndex>,
    writer: &mut Writer<'_>,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Omitted, Error> {
    let mut walk =
        Walk { source, writer, since, first_names: HashMap::new(), omitted: Omitted::default(), progress, top };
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

        // The directories from the top down to the current one.
        let mut stack = vec![self.open_directory(top, Vec::new(), is_moved).await?];
        while let Some(directory) = stack.last_mut() {
            // Descend into the next subdirectory of the current page.
            if let Some(entry) = directory.subdirectories.next() {
                let path = join(&directory.path, &entry);
                let subdirectory = self.open_directory(entry.attributes, path, directory.saves_all).await?;
                stack.push(subdirectory);
                continue;
            }

            // The page is done. Write the files of the next page, or leave the directory after its last page.
            let page = self.source.next_page(directory.ino, &mut directory.after).await;
            let Some(page) = page.map_err(|failure| self.failed(&directory.path, failure))? else {
                stack.pop();
                continue;
            };
            let (subdirectories, files): (Vec<_>, Vec<_>) =
                page.into_iter().partition(|entry| entry.attributes.kind == FileKind::Directory);
            directory.subdirectories = subdirectories.into_iter();
            self.write_files(directory, files).await?;
        }
        Ok(())
    }

    /// Begin with a directory, and write its member if it belongs to the backup.
    async fn open_directory(
        &mut self,
        found: Attributes,
        path: Vec<u8>,
        parent_saves_all: bool,
    ) -> Result<OpenDirectory, Error> {
        let failed = |failure| self.failed(&path, failure);
        let details = self.source.ask(ask::details(found.ino)).await.map_err(failed)?;
        let saves_all = parent_saves_all || self.since.is_none_or(|since| details.moved > since);
        let is_top = path.is_empty();
        let mut belongs_to_backup = saves_all || is_top || self.has_changed(&found);

        // In an increment, a directory lists its names. An unchanged directory is written too if one of its files is.
        // When tar extracts that file, the directory's modification time changes, and this member lets tar set it back.
        let mut names = None;
        if self.since.is_some() {
            let (listed, has_included_files) = self.list_names(found.ino).await.map_err(failed)?;
            names = Some(listed);
            belongs_to_backup |= has_included_files;
        }

        if belongs_to_backup {
            let member = member(path.clone(), &found, &details, MemberKind::Directory { names });
            self.writer.member(&member)?;
        }
        Ok(OpenDirectory { path, saves_all, ino: found.ino, after: 0, subdirectories: Vec::new().into_iter() })
    }

    /// All names in a directory, sorted, and whether any file among them belongs to the increment.
    async fn list_names(&self, ino: Ino) -> Result<(Vec<ListedName>, bool), Failure> {
        let mut names = Vec::new();
        let mut has_included_files = false;
        let mut after = 0;
        while let Some(page) = self.source.next_page(ino, &mut after).await? {
            for DirectoryEntry { name, attributes, .. } in page.iter().filter(|entry| !is_socket(entry)) {
                let is_directory = attributes.kind == FileKind::Directory;
                has_included_files |= !is_directory && self.is_included(attributes);
                names.push(ListedName { name: name.as_bytes().to_vec(), is_directory });
            }
        }
        names.sort();
        Ok((names, has_included_files))
    }

    /// Write those of these entries that belong to the backup. None of them is a directory.
    async fn write_files(&mut self, directory: &OpenDirectory, entries: Vec<DirectoryEntry>) -> Result<(), Error> {
        let mut wanted = Vec::new();
        for entry in entries {
            if is_socket(&entry) {
                self.omitted.sockets += 1;
            } else if directory.saves_all || self.is_included(&entry.attributes) {
                wanted.push(entry);
            } else if entry.attributes.nlink > 1 {
                // An earlier archive has this unchanged file under this name. Remember the name, so that a further name
                // below a moved directory can be written as a link, without the data.
                let first = FirstName { path: join(&directory.path, &entry), is_written: false };
                self.first_names.entry(entry.attributes.ino).or_insert(first);
            }
        }

        let source = self.source;
        let read_ahead = |entry: DirectoryEntry| {
            let source = source.clone();
            in_task(async move {
                let prefetched = prefetch(&source, &entry).await;
                (entry, prefetched)
            })
        };
        let mut files = stream::iter(wanted).map(read_ahead).buffered(FILES_AHEAD);
        while let Some((entry, prefetched)) = files.next().await {
            let path = join(&directory.path, &entry);
            let prefetched = prefetched.map_err(|failure| self.failed(&path, failure))?;
            self.write_file(path, prefetched).await?;
        }
        Ok(())
    }

    /// Write the member for anything but a directory or a socket, and the data of a regular file.
    async fn write_file(&mut self, path: Vec<u8>, found: Prefetched) -> Result<(), Error> {
        let attributes = found.entry.attributes;
        if let Some(intact_parts) = &found.intact_parts {
            return self.write_damaged_file(path, &found, intact_parts).await;
        }

        // Only the first name of a file gets its data and its extended attributes.
        if let Some(first) = self.first_names.get(&attributes.ino) {
            let mut link = member(path, &attributes, &found.details, MemberKind::Link { to: first.path.clone() });
            link.xattrs.clear();
            return Ok(self.writer.member(&link)?);
        }
        if attributes.nlink > 1 {
            self.first_names.insert(attributes.ino, FirstName { path: path.clone(), is_written: true });
        }

        let rdev = attributes.rdev;
        let kind = match attributes.kind {
            FileKind::Symlink => MemberKind::Symlink { target: found.target.to_vec() },
            FileKind::Fifo => MemberKind::Fifo,
            FileKind::CharDevice => MemberKind::CharDevice { rdev },
            FileKind::BlockDevice => MemberKind::BlockDevice { rdev },
            // Only a regular file remains.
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
                None => self.write_content(attributes.ino, content, &member.path).await?,
            }
            self.writer.pad()?;
        }
        self.show_progress();
        Ok(())
    }

    /// Report a file as damaged, and write its intact parts, with holes between them, under a name that ends with
    /// [`DAMAGED_SUFFIX`]. If no part is intact, or that name would be too long, the file is only reported.
    async fn write_damaged_file(&mut self, path: Vec<u8>, found: &Prefetched, intact: &[Segment]) -> Result<(), Error> {
        let DirectoryEntry { name, attributes, .. } = &found.entry;
        self.omitted.damaged.push(self.top.join(&path));
        let has_room_for_suffix = name.as_bytes().len() + DAMAGED_SUFFIX.len() <= NAME_BYTES_MAX;
        if intact.is_empty() || !has_room_for_suffix {
            return Ok(());
        }

        let content = Content { size: attributes.size, segments: Some(intact.into()) };
        let new_path = [&path[..], DAMAGED_SUFFIX.as_bytes()].concat();
        self.writer.member(&member(new_path, attributes, &found.details, MemberKind::File(content.clone())))?;
        self.write_content(attributes.ino, &content, &path).await?;
        Ok(self.writer.pad()?)
    }

    /// Read the data of a file in pieces, several at a time, and write the pieces in order.
    async fn write_content(&mut self, ino: Ino, content: &Content, path: &[u8]) -> Result<(), Error> {
        let source = self.source;
        // The archive stores the ranges of data extended to whole tar blocks, and leaves out the holes between them.
        let ranges = content.blocks().into_iter().flat_map(split_into_pieces);
        let read = |Segment { offset, length }| {
            let source = source.clone();
            in_task(async move { source.bytes(ino, offset, length as u32).await })
        };
        let mut pieces = stream::iter(ranges).map(read).buffered(PIECES_AHEAD);
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|failure| self.failed(path, failure))?;
            self.writer.write(&piece)?;
            self.show_progress();
        }
        Ok(())
    }

    /// Whether a file belongs to the backup even if no directory above it was moved: the file has changed, or this
    /// archive already has the file under another name, below a moved directory. In the second case, a restore creates
    /// a new inode for the file, so this name must be written too, as a link to that inode.
    fn is_included(&self, file: &Attributes) -> bool {
        self.has_changed(file) || self.first_names.get(&file.ino).is_some_and(|first| first.is_written)
    }

    /// Whether the inode has changed since the earlier backup. For a full backup, every inode counts as changed.
    fn has_changed(&self, found: &Attributes) -> bool {
        self.since.is_none_or(|since| found.change > since)
    }

    /// Whether the top directory or one above it was moved since the earlier backup. That backup may then have saved
    /// another directory at the same path, so the increment must contain everything.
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

/// Run a read in a task of its own, so that it makes progress while the caller does other work.
///
/// A buffered stream polls its futures only while the caller waits for the next item. So without tasks, the reads ahead
/// would stand still while a large file is written. They would miss their deadlines. They would also keep their places
/// among the requests in flight on the connection, and the reads of the large file would wait for these places.
pub(super) async fn in_task<T: Send + 'static>(read: impl Future<Output = T> + Send + 'static) -> T {
    AbortOnDropHandle::new(tokio::spawn(read)).await.expect("a read does not panic")
}

fn split_into_pieces(segment: Segment) -> impl Iterator<Item = Segment> {
    let offsets = (segment.offset..segment.end()).step_by(PIECE_BYTES as usize);
    offsets.map(move |offset| Segment { offset, length: PIECE_BYTES.min(segment.end() - offset) })
}

/// Read what is needed to write this entry, except the content of a file that is large or has holes.
async fn prefetch(source: &Source, entry: &DirectoryEntry) -> Result<Prefetched, Failure> {
    let Attributes { ino, kind, size, allocated, .. } = entry.attributes;
    let target = match kind {
        FileKind::Symlink => source.ask(ask::read_link(ino)).await?,
        _ => Bytes::new(),
    };
    let intact_parts = if kind == FileKind::File { source.intact_parts(&entry.attributes).await? } else { None };
    let has_holes = allocated != size;
    let content = match kind {
        _ if intact_parts.is_some() => None,
        FileKind::File if size == 0 => Some(Bytes::new()),
        FileKind::File if size <= SMALL_BYTES && !has_holes => Some(source.bytes(ino, 0, size as u32).await?),
        _ => None,
    };
    let details = source.ask(ask::details(ino)).await?;
    Ok(Prefetched { entry: entry.clone(), details, target, content, intact_parts })
}

/// Describe an inode for the archive. The extended attributes in which the root records the nightly backups are left
/// out, because they describe the cluster and not its files.
fn member(path: Vec<u8>, found: &Attributes, details: &Details, kind: MemberKind) -> Member {
    let Attributes { mode, uid, gid, atime, mtime, .. } = *found;
    let xattrs = details.xattrs.iter().filter(|(name, _)| !is_record(name)).cloned().collect();
    Member { path, kind, mode, uid, gid, atime, mtime, xattrs }
}

/// The path of an entry of this directory. The top directory has the empty path.
pub(super) fn join(directory: &[u8], entry: &DirectoryEntry) -> Vec<u8> {
    let slash: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    [directory, slash, entry.name.as_bytes()].concat()
}

fn is_socket(entry: &DirectoryEntry) -> bool {
    entry.attributes.kind == FileKind::Socket
}
