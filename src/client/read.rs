//! Reads one version of a file.
//!
//! A large file takes many requests, and another client may write between two of them. So a [`Reader`] compares the
//! version in each response with that in the first one.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::path::TreePath;
use bytes::Bytes;
use keelfs_base::limits::{BODY_BYTES_MAX, WHOLE_READ_BYTES_MAX};
use keelfs_fs::{Attributes, FileKind, Ino, Refusal};
use keelfs_proxy::{Failure, Freshness, Head, InUse};
use std::fmt;
use std::path::Path;
use std::time::Instant;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// The size of a reader's first chunk. The proxy repeats the read of a chunk until all its bytes are of one version, so
/// a file up to this size needs no further check.
const FIRST_BYTES: u32 = 4 << 20;
/// The most attempts to read or copy a file that changes meanwhile.
pub const ATTEMPTS: usize = 10;

/// One version of a file, in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contents {
    /// All of the file.
    pub bytes: Vec<u8>,
    /// For [`Client::compare_and_swap`].
    pub version: u64,
}

/// Reads one version of a file in chunks, so its size does not matter.
///
/// As with an open file, it can continue after the file was removed, or replaced by a rename. If the file gets a new
/// version, the next chunk is the error [`ErrorKind::Changed`]: bytes of two versions are never mixed.
pub struct Reader {
    client: Client,
    path: TreePath,
    ino: Ino,
    /// The version and the size that the file had at the first read.
    head: Head,
    /// The first chunk, until it is returned.
    first: Bytes,
    offset: u64,
    /// Keeps the inode if it loses its name. `None` if the first chunk is the whole file, if the file was removed
    /// before it could be kept, or if the reader comes directly from [`Client::open_inode`].
    _in_use: Option<InUse>,
}

impl Client {
    /// Read a whole file into memory. Files above 1 GiB are refused: [open](Client::open) them instead.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// let version = client.write("/greeting", "hello").await?;
    /// let contents = client.read("/greeting").await?;
    /// assert_eq!(contents.bytes, b"hello");
    /// assert_eq!(contents.version, version);
    /// # Ok(()) }) }
    /// ```
    pub async fn read(&self, path: impl AsRef<Path>) -> Result<Contents> {
        self.read_whole(path.as_ref()).await
    }

    async fn read_whole(&self, path: &Path) -> Result<Contents> {
        let mut attempts = 1;
        loop {
            let mut reader = self.open(path).await?;
            if reader.size() > WHOLE_READ_BYTES_MAX {
                let why =
                    format!("it has {} bytes, and the limit is {WHOLE_READ_BYTES_MAX}; open it instead", reader.size());
                return Err(Error::new(ErrorKind::InvalidInput, why).during("read", &reader.path));
            }
            let mut bytes = Vec::new();
            match reader.copy_to(&mut bytes).await {
                Err(error) if error.kind() == ErrorKind::Changed && attempts < ATTEMPTS => attempts += 1,
                copied => return copied.map(|_| Contents { bytes, version: reader.version() }),
            }
        }
    }

    /// Begin to read a file of any size.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// client.write("/report", "many bytes").await?;
    /// let mut reader = client.open("/report").await?;
    /// let mut destination = Vec::new();
    /// reader.copy_to(&mut destination).await?;
    /// assert_eq!(destination, b"many bytes");
    /// # Ok(()) }) }
    /// ```
    pub async fn open(&self, path: impl AsRef<Path>) -> Result<Reader> {
        TreePath::with(path.as_ref(), "read", |path| async move { self.open_path(&path).await }).await
    }

    async fn open_path(&self, path: &TreePath) -> Result<Reader> {
        let deadline = self.deadline();
        loop {
            let file = self.resolve(path).await?;
            check_is_file(&file)?;
            let mut in_use = None;
            if file.size > FIRST_BYTES.into() {
                // Another client may remove the file between the reads. The cluster keeps a removed file while a
                // session has it open.
                self.proxy.session(self.deadline()).await?;
                in_use = self.proxy.keep_open(file.ino);
            }
            match self.open_inode(path, file.ino, FIRST_BYTES).await {
                // It was replaced or removed since it was found.
                Err(error) if error.kind() == ErrorKind::NotFound && Instant::now() < deadline => {}
                opened => return opened.map(|reader| Reader { _in_use: in_use, ..reader }),
            }
        }
    }

    /// The reader does not keep the file open, so it fails if the file is removed.
    #[doc(hidden)]
    pub async fn open_inode(&self, path: &TreePath, ino: Ino, first_bytes: u32) -> Result<Reader> {
        let (head, first) = self.read_range(ino, 0, first_bytes).await?;
        Ok(Reader { client: self.clone(), path: path.clone(), ino, head, first, offset: 0, _in_use: None })
    }

    /// Read bytes of one version.
    async fn read_range(&self, ino: Ino, offset: u64, length: u32) -> Result<(Head, Bytes)> {
        match Box::pin(self.proxy.read_as(ino, offset, length, Freshness::Linearizable, self.deadline())).await {
            // The file has changed during each of the proxy's attempts.
            Err(Failure::Refused(Refusal::VersionMismatch { .. })) => Err(changed()),
            read => Ok(read?),
        }
    }
}

impl Reader {
    /// The version that is read.
    pub fn version(&self) -> u64 {
        self.head.version.0
    }

    /// The size of that version, in bytes.
    pub fn size(&self) -> u64 {
        self.head.size
    }

    /// The next bytes, at most 4 MiB. `None`: the file has ended.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>> {
        if self.offset >= self.head.size {
            return Ok(None);
        }
        let chunk = if self.first.is_empty() {
            self.read_next().await.map_err(|error| error.during("read", &self.path))?
        } else {
            std::mem::take(&mut self.first)
        };
        self.offset += chunk.len() as u64;
        Ok(Some(chunk))
    }

    async fn read_next(&self) -> Result<Bytes> {
        match self.client.read_range(self.ino, self.offset, BODY_BYTES_MAX as u32).await {
            // An empty chunk would not advance `offset`, and the caller would read forever.
            Ok((head, bytes)) if head == self.head && !bytes.is_empty() => Ok(bytes),
            Ok(_) => Err(changed()),
            // A file of the live tree that is gone may have been replaced, so reading its path again can succeed. A
            // file of a snapshot is gone only with its snapshot, so that error stays `NotFound`.
            Err(error) if error.kind() == ErrorKind::NotFound && self.ino.snapshot().is_none() => Err(changed()),
            Err(error) => Err(error),
        }
    }

    /// Write the rest of the file to `destination`, and flush that. Returns the number of bytes.
    pub async fn copy_to(&mut self, destination: &mut (impl AsyncWrite + Unpin + ?Sized)) -> Result<u64> {
        let begin = self.offset;
        let path = self.path.clone();
        let failed = |why| Error::from(why).during("copy", &path);
        while let Some(chunk) = self.chunk().await? {
            destination.write_all(&chunk).await.map_err(failed)?;
        }
        destination.flush().await.map_err(failed)?;
        Ok(self.offset - begin)
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("version", &self.version()).field("offset", &self.offset).finish_non_exhaustive()
    }
}

pub fn changed() -> Error {
    Error::new(ErrorKind::Changed, "it changed while it was read; read it again")
}

pub fn check_is_file(file: &Attributes) -> Result {
    match file.kind {
        FileKind::File => Ok(()),
        FileKind::Directory => Err(Error::new(ErrorKind::IsADirectory, "is a directory")),
        FileKind::Symlink => {
            Err(Error::new(ErrorKind::WrongKind, "is a symbolic link, and links are not followed; name its target"))
        }
        _ => Err(Error::new(ErrorKind::WrongKind, "is not a regular file")),
    }
}
