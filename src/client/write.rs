//! Replacing the whole content of a file.
//!
//! Up to [`PUT_BYTES_MAX`] this is one command. A larger file is written to a hidden file in the same directory, whose
//! content the target then gets in one step. The hidden file expires, so that an interrupted upload is cleaned up.
//!
//! Nodes of earlier releases lack that step. With them, the hidden file gets the attributes of the target, and is
//! renamed. Then other hard links, locks, and programs that have the target open, keep the old file.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::expiry::{expiry, unless_deleted};
use super::metadata::Metadata;
use super::path::TreePath;
use super::read::{ATTEMPTS, check_is_file};
use crate::fs::*;
use crate::limits::{BODY_BYTES_MAX, FILE_BYTES_MAX, PUT_BYTES_MAX};
use crate::proxy::Failure;
use crate::proxy::ask::{self, Copied};
use bytes::Bytes;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt};

/// When the hidden file of an unfinished upload expires: after a day, in nanoseconds.
const UNFINISHED_NS: u64 = 86_400_000_000_000;
/// Mode of a new file.
pub(super) const MODE: u32 = 0o644;
/// The owner's bits of a mode.
const OWNERS_BITS: u32 = 0o700;
/// Larger files share their data with a copy. Smaller ones are copied, in bytes: that takes one command, and sharing
/// five.
const COPIED_BYTES_MAX: u32 = 64 << 10;
/// Setuid and setgid.
const PRIVILEGES: u32 = 0o6000;

/// The conditions and settings of a write. By default it has no condition, and the file does not expire afterwards.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteOptions {
    version: Option<u64>,
    ttl: Option<Duration>,
    mode: Option<u32>,
}

impl WriteOptions {
    /// The defaults.
    pub fn new() -> WriteOptions {
        WriteOptions::default()
    }

    /// Write only if the file has this version; with 0, only if it does not exist. See [`Client::compare_and_swap`].
    pub fn if_version(self, version: u64) -> WriteOptions {
        WriteOptions { version: Some(version), ..self }
    }

    /// Let the file expire after this time. With zero, it does not expire, whatever the `default-ttl` of its directory.
    pub fn ttl(self, ttl: Duration) -> WriteOptions {
        WriteOptions { ttl: Some(ttl), ..self }
    }

    /// The permissions, if the file is created. No umask applies. Default: `0o644`.
    pub fn mode(self, mode: u32) -> WriteOptions {
        WriteOptions { mode: Some(mode), ..self }
    }
}

/// The file to replace or create.
struct WriteTarget {
    location: Location,
    expected: Expected,
    expiry: ExpiryChange,
    /// If it is created.
    mode: u32,
}

type Stream<'a> = &'a mut (dyn AsyncRead + Unpin + Send);

/// Where the new content comes from.
enum NewContent<'a> {
    /// These bytes, which are all if they fit into one command.
    Read { first: Bytes, rest: Stream<'a> },
    /// Another file in the tree.
    Shared(Ino),
}

impl Client {
    /// Create a file or replace its contents, in one step: nobody sees a part of them. Returns the new version.
    ///
    /// An existing file keeps its owner, permissions, attributes, locks and other names, but no longer expires.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// let first = client.write("/greeting", "hello").await?;
    /// let second = client.write("/greeting", "goodbye").await?;
    /// assert!(second > first);
    /// # Ok(()) }) }
    /// ```
    pub async fn write(&self, path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> Result<u64> {
        Ok(self.write_from(path.as_ref(), contents.as_ref(), WriteOptions::new()).await?.version())
    }

    /// [Write](Client::write) a file only if it has this version; with 0, only if it does not exist. Returns the new
    /// version.
    ///
    /// Of several writers that expect the same version, one succeeds. The others get [`ErrorKind::VersionMismatch`], or
    /// [`ErrorKind::NotFound`] if the file no longer exists.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// use keelfs::client::ErrorKind;
    ///
    /// let old = client.write("/counter", "1").await?;
    /// let current = client.compare_and_swap("/counter", old, "2").await?;
    /// let refused = client.compare_and_swap("/counter", old, "3").await.unwrap_err();
    /// assert_eq!(refused.kind(), ErrorKind::VersionMismatch { current });
    /// # Ok(()) }) }
    /// ```
    pub async fn compare_and_swap(
        &self,
        path: impl AsRef<Path>,
        version: u64,
        contents: impl AsRef<[u8]>,
    ) -> Result<u64> {
        Ok(self.write_from(path.as_ref(), contents.as_ref(), WriteOptions::new().if_version(version)).await?.version())
    }

    /// [Write](Client::write) a file of any size from a stream, or from a `&[u8]`. If the stream fails, nothing is
    /// changed.
    pub async fn write_from(
        &self,
        path: impl AsRef<Path>,
        mut source: impl AsyncRead + Unpin + Send,
        options: WriteOptions,
    ) -> Result<Metadata> {
        self.write_stream(path.as_ref(), &mut source, options).await
    }

    async fn write_stream(&self, path: &Path, rest: Stream<'_>, options: WriteOptions) -> Result<Metadata> {
        let write = |path| async move {
            let first = next(rest, PUT_BYTES_MAX + 1).await?;
            self.put(&path, NewContent::Read { first, rest }, options).await
        };
        TreePath::with(path, options.action(), write).await
    }

    /// Write at most [`PUT_BYTES_MAX`], without copying them.
    pub(crate) async fn write_small(&self, path: &TreePath, first: Bytes, options: WriteOptions) -> Result<Metadata> {
        self.put(path, NewContent::Read { first, rest: &mut tokio::io::empty() }, options).await
    }

    /// [Write](Client::write) a file with one version of another file in the tree. Above 64 KiB, both files share their
    /// data: that is fast, and needs no space on the disks.
    pub async fn copy(&self, from: impl AsRef<Path>, to: impl AsRef<Path>, options: WriteOptions) -> Result<Metadata> {
        self.copy_path(from.as_ref(), to.as_ref(), options).await
    }

    async fn copy_path(&self, from: &Path, to: &Path, options: WriteOptions) -> Result<Metadata> {
        let deadline = self.deadline();
        loop {
            let (ino, small) =
                TreePath::with(from, "read", |from| async move { self.find_source(&from).await }).await?;
            let put = |to| async move {
                match small {
                    Some(bytes) => self.write_small(&to, bytes, options).await,
                    None => self.put(&to, NewContent::Shared(ino), options).await,
                }
            };
            let copied = TreePath::with(to, options.action(), put).await;
            // The source may have been replaced since it was found.
            let is_missing = copied.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
            if !is_missing || Instant::now() >= deadline || self.ask(ask::attributes(ino)).await.is_ok() {
                return copied;
            }
        }
    }

    /// A file, with its content if that is so small that a copy costs less than sharing.
    async fn find_source(&self, path: &TreePath) -> Result<(Ino, Option<Bytes>)> {
        let file = self.resolve(path).await?;
        check_is_file(&file)?;
        if file.size <= COPIED_BYTES_MAX.into() {
            match self.open_inode(path, file.ino, COPIED_BYTES_MAX).await {
                Ok(mut reader) if reader.size() <= COPIED_BYTES_MAX.into() => {
                    return Ok((file.ino, Some(reader.chunk().await?.unwrap_or_default())));
                }
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                // It has grown, or was replaced.
                _ => {}
            }
        }
        Ok((file.ino, None))
    }

    async fn put(&self, path: &TreePath, source: NewContent<'_>, options: WriteOptions) -> Result<Metadata> {
        let (expiry, mode) = (expiry(options.ttl)?, options.mode.unwrap_or(MODE));
        let expected = options.version.map_or(Expected::Anything, |version| Expected::Version(LogIndex(version)));
        let to = WriteTarget { location: self.locate(path).await?, expected, expiry, mode };
        let written = match source {
            NewContent::Read { first, .. } if first.len() <= PUT_BYTES_MAX => {
                self.put_at_once(to, first).await.map_err(Error::from)
            }
            source => Box::pin(replace_by(self, &to, source)).await,
        };
        match written {
            // The refusal of version 0 does not name the current one.
            Err(error) if error.kind() == ErrorKind::AlreadyExists && options.version == Some(0) => {
                let current = self.find(path).await?.map_or(LogIndex(0), |file| file.version);
                Err(Failure::from(Refusal::VersionMismatch { current }).into())
            }
            // The refusal does not name the kind.
            Err(error) if error.kind() == ErrorKind::WrongKind => {
                self.find(path).await?.as_ref().map_or(Ok(()), check_is_file)?;
                Err(error)
            }
            Ok(file) if options.ttl == Some(Duration::ZERO) => Ok(Metadata(self.end_inherited_expiry(file).await?)),
            written => written.map(Metadata),
        }
    }

    /// A write cannot refuse the expiry that a directory gives.
    async fn end_inherited_expiry(&self, file: Attributes) -> Result<Attributes, Failure> {
        let end = async {
            match self.seconds_left(file.ino).await? {
                Some(_) => self.run(Command::SetExpiry { ino: file.ino, expiry: ExpiryChange::Clear }).await,
                None => Ok(()),
            }
        };
        // Another client may have removed the file since.
        unless_deleted(end.await).map(|()| file)
    }

    async fn put_at_once(&self, to: WriteTarget, content: Bytes) -> Result<Attributes, Failure> {
        let WriteTarget { location, expected, expiry, mode } = to;
        let mut _place = None;
        if let Expected::Version(version @ LogIndex(1..)) = expected
            && _place.insert(self.queues.take(&location).await).has_followed
            && let Ok(file) = self.ask(ask::lookup(location.parent, location.name.clone())).await
            && file.kind == FileKind::File
            && file.version != version
        {
            return Err(Refusal::VersionMismatch { current: file.version }.into());
        }
        let (Location { parent, name }, length, deadline) = (location, content.len() as u32, self.deadline());
        loop {
            let put = Command::Put { parent, name: name.clone(), expected, expiry, mode, length };
            match self.execute(put, content.clone()).await {
                Err(Failure::Refused(Refusal::NameTaken)) if expected == Expected::Version(LogIndex(0)) => {}
                written => return written,
            }
            match self.ask(ask::lookup(parent, name.clone())).await {
                // It was removed meanwhile, so there is no other version to report.
                Err(Failure::Refused(Refusal::NoSuchName)) if Instant::now() < deadline => {}
                found => return Err(Refusal::VersionMismatch { current: found?.version }.into()),
            }
        }
    }
}

impl WriteOptions {
    fn action(&self) -> &'static str {
        if self.version.is_some() { "cas" } else { "write" }
    }
}

/// The next `limit` bytes; fewer only at the end of the stream.
async fn next(stream: Stream<'_>, limit: usize) -> Result<Bytes> {
    let mut piece = Vec::new();
    stream.take(limit as u64).read_to_end(&mut piece).await?;
    Ok(piece.into())
}

/// Write a hidden file, and put it in place of the destination.
async fn replace_by(client: &Client, to: &WriteTarget, source: NewContent<'_>) -> Result<Attributes> {
    let (parent, hidden) = (to.location.parent, hidden_name()?);
    // Check before the upload whether the destination can be replaced.
    let replaced = replaced(client, to).await?;
    // Until the hidden file has the permissions of the replaced file, only its owner may read it.
    let mode = replaced.as_ref().map_or(to.mode, |file| file.mode & OWNERS_BITS);
    let (expected, expiry) = (Expected::Version(LogIndex(0)), ExpiryChange::After { ns: UNFINISHED_NS });
    let make = Command::Put { parent, name: hidden.clone(), expected, expiry, mode, length: 0 };
    let Attributes { ino, .. } = client.execute(make, Bytes::new()).await?;
    let result = async {
        match source {
            NewContent::Read { first, rest } => upload(client, ino, first, rest).await?,
            NewContent::Shared(from) => share(client, ino, from).await?,
        }
        let (source, name) = ((hidden.clone(), ino), to.location.name.clone());
        let put = Command::PutFile { parent, source, name, expected: to.expected, expiry: to.expiry, mode: to.mode };
        match client.execute(put, Bytes::new()).await {
            Err(Failure::Refused(Refusal::Unsupported)) => {
                Ok(replace(client, to, replaced, (Location { parent, name: hidden.clone() }, ino)).await?)
            }
            put => Ok(put?),
        }
    };
    let result = result.await;
    if result.is_err() {
        // Report the first failure. If the hidden file cannot be removed now, it usually expires.
        let _ = client.run(Command::Unlink { parent, name: hidden, expected: Some(ino) }).await;
    }
    result
}

/// A unique hidden name that no user would choose.
pub fn hidden_name() -> Result<Name> {
    let name = format!(".keelfs-write-{}", uuid::Uuid::new_v4().simple());
    Name::new(name.as_bytes()).map_err(|why| Error::other(why.to_string()))
}

/// Share the data of a single version of another file. One step copies all of a file, unless it has thousands of
/// extents.
async fn share(client: &Client, to: Ino, from: Ino) -> Result {
    let copy = |offset| {
        let command = Command::CopyRange { from, from_offset: offset, to, to_offset: offset, length: FILE_BYTES_MAX };
        client.execute::<Copied>(command, Bytes::new())
    };
    for _ in 0..ATTEMPTS {
        let before = client.ask(ask::attributes(from)).await?;
        let Copied(mut end) = copy(0).await?;
        if end >= before.size {
            return Ok(());
        }
        while end < before.size {
            match copy(end).await? {
                Copied(0) => break,
                Copied(length) => end += length,
            }
        }
        if client.ask(ask::attributes(from)).await?.version == before.version {
            return Ok(());
        }
        let changes = AttributeChanges { size: Some(0), ..AttributeChanges::default() };
        client.run(Command::SetAttributes { ino: to, changes }).await?;
    }
    Err(Error::new(ErrorKind::Changed, "its source changed during each attempt to copy it; try again"))
}

async fn upload(client: &Client, ino: Ino, first: Bytes, rest: Stream<'_>) -> Result {
    let (mut offset, mut piece) = (0, first);
    while !piece.is_empty() {
        let now = piece.split_to(piece.len().min(BODY_BYTES_MAX));
        let length = now.len() as u32;
        client.submit(Command::Write { ino, offset, length }, now).await?;
        offset += u64::from(length);
        if piece.is_empty() {
            piece = next(rest, BODY_BYTES_MAX).await?;
        }
    }
    Ok(())
}

/// Replace the file that has the destination's name now with the hidden file. `before`: the file that had the name at
/// the start.
async fn replace(
    client: &Client,
    to: &WriteTarget,
    before: Option<Attributes>,
    (hidden, ino): (Location, Ino),
) -> Result<Attributes, Failure> {
    if let Expected::Version(version) = to.expected {
        client.run(Command::SetReplaceIf { ino, version: Some(version) }).await?;
    }
    let deadline = client.deadline();
    loop {
        let now = replaced(client, to).await?;
        let copied = copy_attributes(client, ino, before.as_ref(), now.as_ref()).await;
        let result = match copied {
            Ok(()) => rename(client, to, now, (hidden.clone(), ino)).await,
            Err(failure) => Err(failure),
        };
        match result {
            // Another client has replaced or removed the file in the meantime.
            Err(Failure::Refused(Refusal::Raced | Refusal::NoSuchInode)) if Instant::now() < deadline => {
                // Unless it has removed the hidden file.
                client.ask(ask::lookup(hidden.parent, hidden.name.clone())).await?;
            }
            renamed => return renamed,
        }
    }
}

async fn rename(
    client: &Client,
    to: &WriteTarget,
    seen: Option<Attributes>,
    (from, ino): (Location, Ino),
) -> Result<Attributes, Failure> {
    // As with `Put`, a new file keeps the default of its directory.
    let inherits = seen.is_none() && to.expiry == ExpiryChange::Clear;
    let name = Bytes::from_static(b"user.keelfs.default-ttl");
    let default = if inherits { client.xattr(from.parent, name).await? } else { None };
    let expiry = default.map_or(Ok(to.expiry), |ttl| syntax::parse_ttl(&ttl))?;
    client.run(Command::SetExpiry { ino, expiry }).await?;
    let (to, replaced) = (to.location.clone(), Some(seen.map(|file| file.ino)));
    let rename = Command::Rename { from, to, mode: RenameMode::Replace, moved: Some(ino), replaced };
    client.execute(rename, Bytes::new()).await
}

/// The file that has the destination's name. Other kinds are refused, as by [`Command::Put`].
async fn replaced(client: &Client, to: &WriteTarget) -> Result<Option<Attributes>, Failure> {
    // Not by its path: the directory may have been renamed.
    match client.ask(ask::lookup(to.location.parent, to.location.name.clone())).await {
        Ok(file) if file.kind == FileKind::Directory => Err(Refusal::IsDirectory.into()),
        Ok(file) if file.kind != FileKind::File => Err(Refusal::WrongKind.into()),
        Err(Failure::Refused(Refusal::NoSuchName)) => Ok(None),
        found => found.map(Some),
    }
}

/// Copy owner, mode, access list and attributes of the replaced file, so that the same users as before can access the
/// new one. If the replaced file was removed in the meantime, owner and mode are still known from `before`.
async fn copy_attributes(
    client: &Client,
    ino: Ino,
    before: Option<&Attributes>,
    now: Option<&Attributes>,
) -> Result<(), Failure> {
    let Some(file) = now.or(before) else { return Ok(()) };
    let set = |changes| client.run(Command::SetAttributes { ino, changes });
    let (uid, gid, mode) = (Some(file.uid), Some(file.gid), mode_after_write(file.mode));
    // Only the owner gets access until the access list is set: without the list, the group bits would grant more.
    set(AttributeChanges { uid, gid, mode: Some(mode & OWNERS_BITS), ..AttributeChanges::default() }).await?;
    if let Some(file) = now {
        let acl = client.xattr(file.ino, AclKind::Access.name().into()).await?;
        client.run(Command::SetAcl { ino, kind: AclKind::Access, acl, keep_setgid: true }).await?;
        copy_xattrs(client, ino, file.ino).await?;
    }
    set(AttributeChanges { mode: Some(mode), ..AttributeChanges::default() }).await
}

/// A write clears setuid and setgid, unless root writes.
fn mode_after_write(mode: u32) -> u32 {
    if rustix::process::geteuid().is_root() { mode } else { mode & !PRIVILEGES }
}

/// Make the plain attributes of a file the same as those of `from`.
async fn copy_xattrs(client: &Client, ino: Ino, from: Ino) -> Result<(), Failure> {
    let names = plain_xattrs(client, from).await?;
    for name in plain_xattrs(client, ino).await?.into_iter().filter(|name| !names.contains(name)) {
        client.run(Command::RemoveXattr { ino, name }).await?;
    }
    for name in names {
        let Some(value) = client.xattr(from, name.clone()).await? else { continue };
        client.run(Command::SetXattr { ino, name, value, mode: XattrMode::Any }).await?;
    }
    Ok(())
}

/// All attributes except the access list, which has a command of its own, and the file capabilities, which a write
/// clears.
async fn plain_xattrs(client: &Client, ino: Ino) -> Result<Vec<Bytes>, Failure> {
    let list = client.ask(ask::list_xattrs(ino)).await?;
    let is_plain = |name: &Bytes| !name.is_empty() && *name != AclKind::Access.name() && *name != CAPABILITIES;
    Ok(list.split(|byte| *byte == 0).map(Bytes::copy_from_slice).filter(is_plain).collect())
}
