//! Replaces the whole content of a file, so that no reader sees a part of the new content.
//!
//! Up to [`PUT_BYTES_MAX`], this is one command, `Put`. A larger content is first written to a hidden file in the same
//! directory, `.keelfs-write-…`. One command, `PutFile`, then gives its content to the target. The hidden file expires,
//! so that an interrupted upload is cleaned up.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::expiry::{expiry, unless_deleted};
use super::metadata::Metadata;
use super::modes::NewMode;
use super::path::TreePath;
use super::read::{ATTEMPTS, check_is_file};
use bytes::Bytes;
use keelfs_base::limits::{BODY_BYTES_MAX, FILE_BYTES_MAX, PUT_BYTES_MAX};
use keelfs_fs::*;
use keelfs_proxy::Failure;
use keelfs_proxy::ask::{self, Copied};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The hidden file of an unfinished upload expires after a day.
const UNFINISHED_NS: u64 = 86_400_000_000_000;
const OWNERS_BITS: u32 = 0o700;
/// [`Client::copy`] reads a file of up to this size, and writes it again, which takes one command. For a larger file,
/// the copy *shares* the data: it gets extents that point to the same bodies. That takes several commands.
const COPIED_BYTES_MAX: u32 = 64 << 10;
const EXPECT_MISSING: Expected = Expected::Version(LogIndex(0));

/// The conditions and settings of a write. By default it has no condition, and the file keeps its expiry.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteOptions {
    version: Option<u64>,
    ttl: Option<Duration>,
    resets_expiry: bool,
    mode: Option<NewMode>,
    directory: Option<KnownDirectory>,
}

/// What a write must know of its directory. A caller that writes many files there saves two queries for each.
#[derive(Clone, Copy, Debug)]
pub struct KnownDirectory {
    ino: Ino,
    has_default_acl: bool,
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

    /// Without a `ttl`, give an existing file no expiry but that of its folder for temporary files. Unlike a `ttl` of
    /// zero, this lets a new file inherit the `default-ttl` of its directory.
    #[doc(hidden)]
    pub fn reset_expiry(self) -> WriteOptions {
        WriteOptions { resets_expiry: true, ..self }
    }

    /// The permissions, if the file is created. No umask applies to them. Default: `0o666`, or for a copy those of its
    /// source, less the umask.
    pub fn mode(self, mode: u32) -> WriteOptions {
        self.new_mode(NewMode::Exact(mode))
    }

    #[doc(hidden)]
    pub fn new_mode(self, mode: NewMode) -> WriteOptions {
        WriteOptions { mode: Some(mode), ..self }
    }

    #[doc(hidden)]
    pub fn directory(self, directory: Option<KnownDirectory>) -> WriteOptions {
        WriteOptions { directory, ..self }
    }
}

struct WriteTarget {
    location: Location,
    expected: Expected,
    expiry: ExpiryChange,
    /// The mode, if the file is created.
    mode: u32,
}

struct HiddenFile {
    location: Location,
    ino: Ino,
}

type Stream<'a> = &'a mut (dyn AsyncRead + Unpin + Send);

enum NewContent<'a> {
    /// `first` is what has been read of the stream. If that fits into one command, it is the whole content.
    Read {
        first: Bytes,
        rest: Stream<'a>,
    },
    Shared(Ino),
}

enum CopyMethod {
    WriteAgain(Bytes),
    ShareData,
}

enum SharedData {
    OneVersion,
    /// The source has changed meanwhile.
    MixedVersions,
}

impl Client {
    /// Create a file or replace its contents, in one step: nobody sees a part of them. Returns the new version.
    ///
    /// An existing file keeps its owner, permissions, attributes, expiry, locks and other names.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/common/example.rs"));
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
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// use keelfs_client::ErrorKind;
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
            // One byte more shows whether the content is too large for one command.
            let first = read_at_most(rest, PUT_BYTES_MAX + 1).await?;
            self.put(&path, NewContent::Read { first, rest }, options).await
        };
        TreePath::with(path, options.action(), write).await
    }

    /// Write a content of at most [`PUT_BYTES_MAX`] bytes. Unlike [`Client::write`], this does not copy it in memory.
    #[doc(hidden)]
    pub async fn write_small(&self, path: &TreePath, content: Bytes, options: WriteOptions) -> Result<Metadata> {
        self.put(path, NewContent::Read { first: content, rest: &mut tokio::io::empty() }, options).await
    }

    /// [Write](Client::write) a file with one version of another file in the tree. Above 64 KiB, both files share their
    /// data: that is fast, and needs no space on the disks. A source that changes during each of ten attempts gives
    /// [`ErrorKind::Changed`].
    pub async fn copy(&self, from: impl AsRef<Path>, to: impl AsRef<Path>, options: WriteOptions) -> Result<Metadata> {
        self.copy_path(from.as_ref(), to.as_ref(), options).await
    }

    async fn copy_path(&self, from: &Path, to: &Path, options: WriteOptions) -> Result<Metadata> {
        let deadline = self.deadline();
        loop {
            let (Attributes { ino, mode, .. }, method) =
                TreePath::with(from, "read", |from| async move { self.find_source(&from).await }).await?;
            let options = options.new_mode(options.mode.unwrap_or(NewMode::of_copy(mode)));
            let put = |to| async move {
                match method {
                    CopyMethod::WriteAgain(bytes) => self.write_small(&to, bytes, options).await,
                    CopyMethod::ShareData => self.put(&to, NewContent::Shared(ino), options).await,
                }
            };
            match TreePath::with(to, options.action(), put).await {
                // Try again only if this is about a source inode that was replaced since it was found.
                Err(error) if error.kind() == ErrorKind::NotFound && Instant::now() < deadline => {
                    let source_exists = self.ask(ask::attributes(ino)).await.is_ok();
                    if source_exists {
                        return Err(error);
                    }
                }
                copied => return copied,
            }
        }
    }

    #[doc(hidden)]
    pub async fn known_directory(&self, path: &TreePath) -> Result<KnownDirectory, Failure> {
        let ino = self.resolve(path).await?.ino;
        Ok(KnownDirectory { ino, has_default_acl: self.has_default_acl(ino).await? })
    }

    async fn find_source(&self, path: &TreePath) -> Result<(Attributes, CopyMethod)> {
        let file = self.resolve(path).await?;
        check_is_file(&file)?;
        if file.size > COPIED_BYTES_MAX.into() {
            return Ok((file, CopyMethod::ShareData));
        }
        let method = match self.open_inode(path, file.ino, COPIED_BYTES_MAX).await {
            Ok(mut reader) if reader.size() <= COPIED_BYTES_MAX.into() => {
                CopyMethod::WriteAgain(reader.chunk().await?.unwrap_or_default())
            }
            // The file has grown since the lookup.
            Ok(_) => CopyMethod::ShareData,
            // The file was replaced since the lookup.
            Err(error) if error.kind() == ErrorKind::NotFound => CopyMethod::ShareData,
            Err(error) => return Err(error),
        };
        Ok((file, method))
    }

    /// A small content takes one command, and a large one a hidden file. Both ways must give the same errors.
    async fn put(&self, path: &TreePath, source: NewContent<'_>, options: WriteOptions) -> Result<Metadata> {
        let keeps_expiry = options.ttl.is_none() && !options.resets_expiry;
        let expiry = if keeps_expiry { ExpiryChange::Keep } else { expiry(options.ttl)? };
        let expected = options.version.map_or(Expected::Anything, |version| Expected::Version(LogIndex(version)));
        let location = match options.directory {
            Some(directory) => Location { parent: directory.ino, name: path.parent_and_name()?.1 },
            None => self.locate(path).await?,
        };
        let new_mode = options.mode.unwrap_or(NewMode::DEFAULT);
        let mode = match (expected, options.directory) {
            // This write cannot create the file, so save the query for its mode.
            (Expected::Version(LogIndex(1..)), _) => OWNERS_BITS,
            (_, Some(directory)) => self.apply_umask(new_mode, directory.has_default_acl),
            (_, None) => self.mode_in(location.parent, new_mode).await?,
        };
        let to = WriteTarget { location, expected, expiry, mode };
        let written = match source {
            NewContent::Read { first, .. } if first.len() <= PUT_BYTES_MAX => {
                self.put_at_once(to, first).await.map_err(Error::of_expiry)
            }
            source => Box::pin(put_through_hidden_file(self, &to, source)).await,
        };

        match written {
            // Only a write through a hidden file gets here: `put_at_once` converts this error itself.
            Err(error) if error.kind() == ErrorKind::AlreadyExists && expected == EXPECT_MISSING => {
                Err(self.version_mismatch_at(path).await?)
            }
            // The refusal does not say which kind of file is in the way.
            Err(error) if error.kind() == ErrorKind::WrongKind => {
                if let Some(found) = self.find(path).await? {
                    check_is_file(&found)?;
                }
                Err(error)
            }
            Ok(file) if options.ttl == Some(Duration::ZERO) => Ok(Metadata(self.clear_inherited_expiry(file).await?)),
            written => written.map(Metadata),
        }
    }

    /// The refusal says only that the file exists, but the caller is promised its current version.
    async fn version_mismatch_at(&self, path: &TreePath) -> Result<Error> {
        let current = self.find(path).await?.map_or(LogIndex(0), |file| file.version);
        Ok(Failure::from(Refusal::VersionMismatch { current }).into())
    }

    /// A new file inherits the `default-ttl` of its directory, and the commands that write it cannot decline that.
    async fn clear_inherited_expiry(&self, file: Attributes) -> Result<Attributes, Failure> {
        let end = async {
            match self.seconds_left(file.ino).await? {
                Some(_) => self.run(Command::SetExpiry { ino: file.ino, expiry: ExpiryChange::Clear }).await,
                None => Ok(()),
            }
        };
        unless_deleted(end.await).map(|()| file)
    }

    async fn put_at_once(&self, to: WriteTarget, content: Bytes) -> Result<Attributes, Failure> {
        let WriteTarget { location, expected, expiry, mode } = to;

        // `_turn` is held until this function returns.
        let mut _turn = None;
        if let Expected::Version(version @ LogIndex(1..)) = expected {
            let turn = self.queues.wait_for_turn(&location).await;
            if turn.has_followed {
                self.refuse_outdated(&location, version).await?;
            }
            _turn = Some(turn);
        }

        let Location { parent, name } = location;
        let length = content.len() as u32;
        let deadline = self.deadline();
        loop {
            let put = Command::Put { parent, name: name.clone(), expected, expiry, mode, length };
            match self.execute(put, content.clone()).await {
                Err(Failure::Refused(Refusal::NameTaken)) if expected == EXPECT_MISSING => {}
                written => return written,
            }

            // The error needs the version of the file that exists.
            match self.ask(ask::lookup(parent, name.clone())).await {
                // The file was removed meanwhile, so try the write again.
                Err(Failure::Refused(Refusal::NoSuchName)) if Instant::now() < deadline => {}
                found => return Err(Refusal::VersionMismatch { current: found?.version }.into()),
            }
        }
    }

    /// A failed query is ignored, because the write's command compares the version again.
    async fn refuse_outdated(&self, location: &Location, expected: LogIndex) -> Result<(), Failure> {
        match self.ask(ask::lookup(location.parent, location.name.clone())).await {
            Ok(file) if file.kind == FileKind::File && file.version != expected => {
                Err(Refusal::VersionMismatch { current: file.version }.into())
            }
            _ => Ok(()),
        }
    }
}

impl WriteOptions {
    /// The verb for this write in errors.
    fn action(&self) -> &'static str {
        if self.version.is_some() { "cas" } else { "write" }
    }
}

/// The next `limit` bytes; fewer only at the end of the stream.
async fn read_at_most(stream: Stream<'_>, limit: usize) -> Result<Bytes> {
    let mut piece = Vec::new();
    stream.take(limit as u64).read_to_end(&mut piece).await?;
    Ok(piece.into())
}

async fn put_through_hidden_file(client: &Client, to: &WriteTarget, source: NewContent<'_>) -> Result<Attributes> {
    let parent = to.location.parent;
    let name = hidden_name()?;
    // Check before the upload whether the target can be replaced.
    let old = current_file(client, to).await?;

    let make = Command::Put {
        parent,
        name: name.clone(),
        expected: EXPECT_MISSING,
        expiry: ExpiryChange::After { ns: UNFINISHED_NS },
        // The upload must not show the content to users who may not read the target.
        mode: old.as_ref().map_or(to.mode, |file| file.mode & OWNERS_BITS),
        length: 0,
    };
    let Attributes { ino, .. } = client.execute(make, Bytes::new()).await?;
    let hidden = HiddenFile { location: Location { parent, name }, ino };

    let result = fill_and_put(client, &hidden, source, to).await;
    if result.is_err() {
        // A hidden file that stays will expire.
        let _ = client.run(Command::Unlink { parent, name: hidden.location.name, expected: Some(ino) }).await;
    }
    result
}

async fn fill_and_put(
    client: &Client,
    hidden: &HiddenFile,
    source: NewContent<'_>,
    to: &WriteTarget,
) -> Result<Attributes> {
    match source {
        NewContent::Read { first, rest } => upload(client, hidden.ino, first, rest).await?,
        NewContent::Shared(from) => share(client, hidden.ino, from).await?,
    }
    let put = Command::PutFile {
        parent: to.location.parent,
        source: (hidden.location.name.clone(), hidden.ino),
        name: to.location.name.clone(),
        expected: to.expected,
        expiry: to.expiry,
        mode: to.mode,
    };
    client.execute(put, Bytes::new()).await.map_err(Error::of_expiry)
}

pub fn hidden_name() -> Result<Name> {
    let name = format!(".keelfs-write-{}", uuid::Uuid::new_v4().simple());
    Name::new(name.as_bytes()).map_err(|why| Error::other(why.to_string()))
}

/// Let the empty file `to` share the data of a single version of the file `from`.
async fn share(client: &Client, to: Ino, from: Ino) -> Result {
    for _ in 0..ATTEMPTS {
        match share_once(client, to, from).await? {
            SharedData::OneVersion => return Ok(()),
            SharedData::MixedVersions => {
                let truncate = AttributeChanges { size: Some(0), ..AttributeChanges::default() };
                client.run(Command::SetAttributes { ino: to, changes: truncate }).await?;
            }
        }
    }
    Err(Error::new(ErrorKind::Changed, "its source changed during each attempt to copy it; try again"))
}

async fn share_once(client: &Client, to: Ino, from: Ino) -> Result<SharedData, Failure> {
    // One command shares all of the file, unless the file has thousands of extents.
    let copy_from = |offset, length| Command::CopyRange { from, from_offset: offset, to, to_offset: offset, length };

    let before = client.ask(ask::attributes(from)).await?;
    let mut end = match client.submit(copy_from(0, u64::MAX), Bytes::new()).await? {
        Reply::Done => return Ok(SharedData::OneVersion),
        reply => ask::typed::<_, Copied>(reply)?.0,
    };
    if end == 0 {
        // The source was empty.
        return Ok(SharedData::OneVersion);
    }
    // The log index of that first command.
    let began = client.ask(ask::attributes(to)).await?.version;

    // Only the size of the version that the first command has seen tells whether the copy is whole.
    loop {
        let source = client.ask(ask::attributes(from)).await?;
        // A busy file has usually changed between `before` and the first command, which is harmless. Its `version`
        // cannot be compared with `began`, because a transaction may give a file a version below its own index.
        let is_unchanged = source.version == before.version || source.change < began;
        if !is_unchanged {
            return Ok(SharedData::MixedVersions);
        }
        if end >= source.size {
            return Ok(SharedData::OneVersion);
        }
        let Copied(length) = client.execute(copy_from(end, FILE_BYTES_MAX), Bytes::new()).await?;
        end += length;
    }
}

async fn upload(client: &Client, ino: Ino, first: Bytes, rest: Stream<'_>) -> Result {
    let mut offset = 0;
    let mut unsent = first;
    while !unsent.is_empty() {
        let body = unsent.split_to(unsent.len().min(BODY_BYTES_MAX));
        let length = body.len() as u32;
        client.submit(Command::Write { ino, offset, length }, body).await?;
        offset += u64::from(length);
        if unsent.is_empty() {
            unsent = read_at_most(rest, BODY_BYTES_MAX).await?;
        }
    }
    Ok(())
}

/// Kinds other than a regular file are refused, as by [`Command::Put`].
async fn current_file(client: &Client, to: &WriteTarget) -> Result<Option<Attributes>, Failure> {
    // The lookup does not use the path, because the directory may have been renamed.
    match client.ask(ask::lookup(to.location.parent, to.location.name.clone())).await {
        Ok(file) if file.kind == FileKind::Directory => Err(Refusal::IsDirectory.into()),
        Ok(file) if file.kind != FileKind::File => Err(Refusal::WrongKind.into()),
        Err(Failure::Refused(Refusal::NoSuchName)) => Ok(None),
        found => found.map(Some),
    }
}
