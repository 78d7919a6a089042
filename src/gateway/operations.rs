//! Executes the four requests as calls of a `Client`.
//!
//! A `read` takes three queries: the file's inode, its expiry, and the first chunk of its bytes. If another client
//! writes the file in between, the response could pair the old expiry with the new bytes. But the first and the last
//! query then return different versions, and all three are repeated.

use super::budget::{Budget, Permit};
use super::responses::Response;
use bytes::Bytes;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_client::{Client, Error, ErrorKind, Reader, Result, TreePath, WriteOptions};
use keelfs_fs::{Attributes, FileKind, LogIndex, Name};
use std::time::{Duration, Instant};

/// One version of a file, which is being sent in response to a `read`.
#[derive(Debug)]
pub struct Download {
    /// Each of its chunks has at most [`BODY_BYTES_MAX`] bytes.
    pub reader: Reader,
    /// 0: the file does not expire.
    seconds_left: u64,
    /// The permit for one chunk.
    _permit: Permit,
}

impl Download {
    pub fn first_line(&self) -> Response {
        let version = LogIndex(self.reader.version());
        Response::Contents { version, bytes: self.reader.size(), seconds_left: self.seconds_left }
    }
}

/// With a `version`, the file must have that version; with version 0, it must not exist.
pub async fn write(
    client: &Client,
    name: Name,
    version: Option<LogIndex>,
    expiry_ns: Option<u64>,
    content: Bytes,
) -> Response {
    let mut options = WriteOptions::new().mode(0o644).reset_expiry();
    // With an expiry of 0, an existing file loses its expiry, but a new file still gets the `default-ttl` of its
    // directory. A `ttl` of zero would override that default too.
    if let Some(ns @ 1..) = expiry_ns {
        options = options.ttl(Duration::from_nanos(ns));
    }
    if let Some(LogIndex(version)) = version {
        options = options.if_version(version);
    }

    match client.write_small(&path(&name), content, options).await.map_err(Response::from) {
        Ok(file) => Response::Written { version: LogIndex(file.version()) },
        // A write without a version creates a missing file. So the name is no regular file, and "not found" would
        // mislead.
        Err(Response::FileNotFound) if version.is_none() => Response::Internal,
        Err(response) => response,
    }
}

pub async fn delete(client: &Client, name: Name) -> Response {
    client.remove_file(path(&name)).await.map_or_else(Response::from, |()| Response::Deleted)
}

/// Find a file and read its first chunk.
pub async fn open(client: &Client, budget: &Budget, name: &Name) -> Result<Download> {
    let path = path(name);
    let deadline = client.deadline();
    while Instant::now() < deadline {
        let file = client.resolve(&path).await?;
        if file.kind != FileKind::File {
            return Err(Error::new(ErrorKind::WrongKind, "not a regular file"));
        }
        match begin_download(client, budget, &path, &file).await {
            Ok(download) if download.reader.version() == file.version.0 => return Ok(download),
            // In the next two cases, the file was changed, replaced or removed in the meantime.
            Ok(_other_version) => {}
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Changed) => {}
            Err(error) => return Err(error),
        }
    }
    Err(Error::new(ErrorKind::Changed, "it changed during each attempt to read it"))
}

async fn begin_download(client: &Client, budget: &Budget, path: &TreePath, file: &Attributes) -> Result<Download> {
    let seconds_left = client.seconds_left(file.ino).await?.unwrap_or(0);
    let length = file.size.min(BODY_BYTES_MAX as u64) as usize;
    let permit = budget.take(length).await;
    let reader = client.open_inode(path, file.ino, length as u32).await?;
    Ok(Download { reader, seconds_left, _permit: permit })
}

fn path(name: &Name) -> TreePath {
    TreePath::root().join(name.as_bytes())
}
