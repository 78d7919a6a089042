//! The status page's file browser. It lists directories and downloads files, as far as every user may read them.
//!
//! The page does not know who its visitor is. So the visitor gets the permissions of "others" in the mode. An ACL need
//! not be read, because its entry for others always equals them. Symbolic links are shown and not followed.
//!
//! A path in a URL is percent-encoded, byte by byte, because names need not be UTF-8. The script of the page never
//! encodes a name itself, but takes it from [`FileRow::path`].
//!
//! Files are always sent as downloads. If a browser rendered an HTML file from the tree, the scripts in that file could
//! do all that the status page may do.

use super::json::{encoded, json};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::stream;
use keelfs_base::limits::{BODY_BYTES_MAX, PAGE_ENTRIES_MAX};
use keelfs_base::text::printable;
use keelfs_client::{Client, Error, ErrorKind, Reader, TreePath};
use keelfs_fs::{Attributes, DirectoryEntry, FileKind, Ino, Name};
use keelfs_proxy::{Failure, ask};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde::Serialize;

/// The bits `r` and `x` for others, in a mode.
const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A file or directory that every user may reach.
struct PublicFile {
    attributes: Attributes,
    path: TreePath,
}

#[derive(Serialize)]
struct Listing {
    /// Directories first, each group by name.
    entries: Vec<FileRow>,
    /// The listing has reached its limit, so the directory may have more entries.
    more: bool,
}

#[derive(Serialize)]
struct FileRow {
    name: String,
    /// The percent-encoded name, which the script appends to the URL of the directory.
    path: String,
    kind: &'static str,
    size: u64,
    /// In seconds since 1970.
    modified: i64,
    target: Option<String>,
    /// Whether every user may read it.
    readable: bool,
}

pub enum Denied {
    Path,
    Permission,
    Kind(&'static str),
    Failed(Error),
}

impl From<Error> for Denied {
    fn from(error: Error) -> Denied {
        match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory => Denied::Path,
            _ => Denied::Failed(error),
        }
    }
}

impl From<Failure> for Denied {
    fn from(failure: Failure) -> Denied {
        Error::from(failure).into()
    }
}

impl IntoResponse for Denied {
    fn into_response(self) -> Response {
        let (status, why) = match self {
            Denied::Path => (StatusCode::NOT_FOUND, "There is no such file or directory.".into()),
            Denied::Permission => {
                (StatusCode::FORBIDDEN, "This page shows only what every user may read (chmod o+r, o+x).".into())
            }
            Denied::Kind(why) => (StatusCode::BAD_REQUEST, why.into()),
            Denied::Failed(error) if error.kind() == ErrorKind::Changed => {
                (StatusCode::CONFLICT, "The file changed while it was read. Try again.".into())
            }
            Denied::Failed(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("The cluster does not answer: {error}")),
        };
        (status, why).into_response()
    }
}

pub fn routes(client: Client) -> Router {
    Router::new()
        .route("/list/", get(list))
        .route("/list/{*path}", get(list))
        .route("/download/{*path}", get(download))
        .with_state(client)
}

async fn list(State(client): State<Client>, uri: Uri) -> Result<Response, Denied> {
    let directory = find(&client, &uri).await?.attributes;
    if directory.kind != FileKind::Directory {
        return Err(Denied::Kind("This is not a directory."));
    }
    if !permits(&directory, READ | SEARCH) {
        return Err(Denied::Permission);
    }
    let mut found = client.entries(directory.ino, PAGE_ENTRIES_MAX).await?;
    let more = found.len() >= PAGE_ENTRIES_MAX;
    found.sort_by(|a, b| {
        let is_directory = |entry: &DirectoryEntry| entry.attributes.kind == FileKind::Directory;
        is_directory(b).cmp(&is_directory(a)).then_with(|| a.name.cmp(&b.name))
    });
    let mut entries = Vec::new();
    for entry in found {
        entries.push(row(&client, entry).await);
    }
    Ok(json(encoded(&Listing { entries, more })))
}

async fn download(State(client): State<Client>, uri: Uri) -> Result<Response, Denied> {
    let PublicFile { attributes, path } = find(&client, &uri).await?;
    let name = match path.split() {
        Some((_parent, name)) if attributes.kind == FileKind::File => name,
        _ => return Err(Denied::Kind("Only files can be downloaded.")),
    };
    if !permits(&attributes, READ) {
        return Err(Denied::Permission);
    }
    let first_chunk_bytes = BODY_BYTES_MAX as u32;
    let reader = client.open_inode(&path, attributes.ino, first_chunk_bytes).await?;
    // A name need not be UTF-8, but the name that a browser gives to a download must be.
    let name = String::from_utf8_lossy(name).into_owned();
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_string()),
        (header::CONTENT_LENGTH, reader.size().to_string()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename*=UTF-8''{}", percent_encode(name.as_bytes(), ENCODED)),
        ),
    ];
    // If the file changes, the download fails, and the browser says so.
    let next = |mut reader: Reader| async move {
        reader.chunk().await.map(|chunk_or_end| chunk_or_end.map(|chunk| (chunk, reader)))
    };
    Ok((headers, Body::from_stream(stream::try_unfold(reader, next))).into_response())
}

/// The file or directory that a URL such as `/list/a/b` names.
async fn find(client: &Client, uri: &Uri) -> Result<PublicFile, Denied> {
    // Skip the empty text before the first slash, and the route.
    let names = uri.path().split('/').skip(2).map(|part| percent_decode_str(part).collect());
    walk(client, names.collect(), SEARCH).await
}

/// Whether every user can discover this path by listing directories. That takes `r` as well as `x` on each directory,
/// whereas the visitor of [`find`] knows the path already.
pub async fn is_listed_for_all(client: &Client, path: &[u8]) -> bool {
    let names = path.split(|byte| *byte == b'/').map(<[u8]>::to_vec);
    path.starts_with(b"/") && walk(client, names.collect(), READ | SEARCH).await.is_ok()
}

/// Follow these names from the root. Every user must have the permissions `needed` on each directory on the way.
async fn walk(client: &Client, names: Vec<Vec<u8>>, needed: u32) -> Result<PublicFile, Denied> {
    let mut found = PublicFile { attributes: client.ask(ask::attributes(Ino::ROOT)).await?, path: TreePath::root() };
    for bytes in names.into_iter().filter(|name| !name.is_empty()) {
        let name = Name::new(&bytes).map_err(|_| Denied::Path)?;
        let parent = found.attributes;
        if parent.kind != FileKind::Directory {
            return Err(Denied::Path);
        }
        if !permits(&parent, needed) {
            return Err(Denied::Permission);
        }
        let attributes = client.ask(ask::lookup(parent.ino, name)).await?;
        found = PublicFile { attributes, path: found.path.join(&bytes) };
    }
    Ok(found)
}

fn permits(attributes: &Attributes, permissions: u32) -> bool {
    attributes.mode & permissions == permissions
}

async fn row(client: &Client, DirectoryEntry { name, attributes, .. }: DirectoryEntry) -> FileRow {
    let kind = match attributes.kind {
        FileKind::File => "file",
        FileKind::Directory => "directory",
        FileKind::Symlink => "symlink",
        _ => "special",
    };
    let needed = if attributes.kind == FileKind::Directory { READ | SEARCH } else { READ };
    FileRow {
        name: printable(name.as_bytes()),
        path: percent_encode(name.as_bytes(), ENCODED).to_string(),
        kind,
        size: attributes.size,
        modified: attributes.mtime.seconds,
        target: if attributes.kind == FileKind::Symlink { target(client, attributes.ino).await } else { None },
        readable: permits(&attributes, needed),
    }
}

/// `peek` may answer from an old state. That is safe, because a link never changes its target.
async fn target(client: &Client, ino: Ino) -> Option<String> {
    let target = client.peek(ask::read_link(ino)).await.ok()?;
    Some(printable(&target))
}
