//! The tree, read-only, as far as every user of the cluster may read it.
//!
//! Whoever asks is nobody in particular: neither the owner of a file, nor a member of its group, nor named in its access list. The
//! permissions of all others are the last three bits of the mode; an access list has the same ones. As the kernel does, this
//! asks for `x` on each directory of the path, and for `r` on what is read. Symbolic links are shown and not followed.
//!
//! A path in a URL is percent-encoded, byte by byte, because names need not be UTF-8. The script of the page never encodes a name
//! itself: it uses the `path` of each entry.
//!
//! Files are only ever downloads. No browser renders them, because a page in the tree could otherwise act as the status page.

use super::json::{encoded, json};
use crate::fs::{Answer, Attributes, DirectoryEntry, FileKind, Ino, Name, Query, Refusal};
use crate::limits::{BODY_BYTES_MAX, PAGE_ENTRIES_MAX};
use crate::volume::{Failure, Freshness, Head, Volume};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde::Serialize;
use std::time::{Duration, Instant};

/// How long one question to the cluster may take.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// How many entries of a directory are requested at a time.
const STEP: u32 = 1000;
const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A file or directory that every user may reach.
struct Found {
    attributes: Attributes,
    /// The last name of its path. `None`: the root.
    name: Option<Name>,
}

#[derive(Serialize)]
struct Listing {
    /// Directories first, each group by name.
    entries: Vec<Entry>,
    /// The directory has more entries than are listed.
    more: bool,
}

#[derive(Serialize)]
struct Entry {
    name: String,
    /// The name as part of a URL.
    path: String,
    /// `file`, `directory`, `symlink` or `special`.
    kind: &'static str,
    size: u64,
    /// Seconds since 1970.
    modified: i64,
    /// Of a symbolic link.
    target: Option<String>,
    /// Whether every user may read it.
    readable: bool,
}

/// Why something is not shown.
pub enum Denied {
    Path,
    Permission,
    Kind(&'static str),
    Failure(Failure),
}

impl From<Failure> for Denied {
    fn from(failure: Failure) -> Denied {
        match failure {
            Failure::Refused(Refusal::NoSuchName | Refusal::NoSuchInode | Refusal::NotDirectory) => Denied::Path,
            other => Denied::Failure(other),
        }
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
            Denied::Failure(failure) => {
                (StatusCode::SERVICE_UNAVAILABLE, format!("The cluster does not answer: {failure}"))
            }
        };
        (status, why).into_response()
    }
}

pub fn routes(volume: Volume) -> Router {
    Router::new()
        .route("/list/", get(list))
        .route("/list/{*path}", get(list))
        .route("/download/{*path}", get(download))
        .with_state(volume)
}

async fn list(State(volume): State<Volume>, uri: Uri) -> Result<Response, Denied> {
    let directory = find(&volume, &uri).await?.attributes;
    if directory.kind != FileKind::Directory {
        return Err(Denied::Kind("This is not a directory."));
    }
    if !permits(&directory, READ | SEARCH) {
        return Err(Denied::Permission);
    }
    let (mut found, more) = entries(&volume, directory.ino).await?;
    found.sort_by(|a, b| {
        let key = |entry: &DirectoryEntry| entry.attributes.kind != FileKind::Directory;
        key(a).cmp(&key(b)).then_with(|| a.name.cmp(&b.name))
    });
    let mut entries = Vec::new();
    for entry in found {
        entries.push(shown(&volume, entry).await);
    }
    Ok(json(encoded(&Listing { entries, more })))
}

async fn download(State(volume): State<Volume>, uri: Uri) -> Result<Response, Denied> {
    let Found { attributes, name } = find(&volume, &uri).await?;
    let Some(name) = name.filter(|_| attributes.kind == FileKind::File) else {
        return Err(Denied::Kind("Only files can be downloaded."));
    };
    if !permits(&attributes, READ) {
        return Err(Denied::Permission);
    }
    let (head, first) = read(&volume, attributes.ino, 0).await?;
    let rest = rest(volume, attributes.ino, head, first.len() as u64);
    let contents = stream::once(async { Ok(first) }).chain(rest);
    // Browsers need UTF-8 here.
    let name = String::from_utf8_lossy(name.as_bytes()).into_owned();
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_string()),
        (header::CONTENT_LENGTH, head.size.to_string()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename*=UTF-8''{}", percent_encode(name.as_bytes(), ENCODED)),
        ),
    ];
    Ok((headers, Body::from_stream(contents)).into_response())
}

async fn read(volume: &Volume, ino: Ino, offset: u64) -> Result<(Head, Bytes), Failure> {
    volume.read_as(ino, offset, BODY_BYTES_MAX as u32, Freshness::Linearizable, Instant::now() + TIMEOUT).await
}

/// The file from this offset on. All bytes must be of one version: if the file changes, the download fails, and the browser says so.
fn rest(volume: Volume, ino: Ino, head: Head, from: u64) -> impl Stream<Item = Result<Bytes, Failure>> {
    stream::try_unfold(from, move |offset| {
        let volume = volume.clone();
        async move {
            if offset >= head.size {
                return Ok(None);
            }
            match read(&volume, ino, offset).await? {
                (now, bytes) if now == head && !bytes.is_empty() => {
                    let next = offset + bytes.len() as u64;
                    Ok(Some((bytes, next)))
                }
                _ => Err(Failure::Damaged("the file has changed".into())),
            }
        }
    })
}

/// What the path in the URL leads to, after its first part, the route.
async fn find(volume: &Volume, uri: &Uri) -> Result<Found, Denied> {
    let names = uri.path().split('/').skip(2).map(|part| percent_decode_str(part).collect());
    walk(volume, names.collect(), SEARCH).await
}

/// Whether every user can find this path by listing directories.
pub async fn is_listed_for_all(volume: &Volume, path: &[u8]) -> bool {
    let names = path.split(|byte| *byte == b'/').map(<[u8]>::to_vec);
    path.starts_with(b"/") && walk(volume, names.collect(), READ | SEARCH).await.is_ok()
}

/// `needed`: the permissions on each directory on the way.
async fn walk(volume: &Volume, names: Vec<Vec<u8>>, needed: u32) -> Result<Found, Denied> {
    let mut found = Found { attributes: attributes(volume, Query::Attributes { ino: Ino::ROOT }).await?, name: None };
    for bytes in names.into_iter().filter(|name| !name.is_empty()) {
        let name = Name::new(&bytes).map_err(|_| Denied::Path)?;
        let parent = found.attributes;
        if parent.kind != FileKind::Directory {
            return Err(Denied::Path);
        }
        if !permits(&parent, needed) {
            return Err(Denied::Permission);
        }
        let child = Query::Lookup { parent: parent.ino, name: name.clone() };
        found = Found { attributes: attributes(volume, child).await?, name: Some(name) };
    }
    Ok(found)
}

async fn attributes(volume: &Volume, query: Query) -> Result<Attributes, Denied> {
    match volume.query(query, Instant::now() + TIMEOUT).await? {
        Answer::Attributes(attributes) => Ok(attributes),
        _ => Err(Denied::Path),
    }
}

/// Whether every user has these permissions.
fn permits(attributes: &Attributes, permissions: u32) -> bool {
    attributes.mode & permissions == permissions
}

/// The entries of a directory, and whether there are more.
async fn entries(volume: &Volume, ino: Ino) -> Result<(Vec<DirectoryEntry>, bool), Denied> {
    let (mut found, mut after) = (Vec::new(), 0);
    while found.len() < PAGE_ENTRIES_MAX {
        let query = Query::ReadDirectory { ino, after, limit: STEP };
        let Answer::Directory { entries, .. } = volume.query(query, Instant::now() + TIMEOUT).await? else { break };
        let Some(last) = entries.last() else { return Ok((found, false)) };
        after = last.cookie;
        found.extend(entries);
    }
    Ok((found, true))
}

async fn shown(volume: &Volume, DirectoryEntry { name, attributes, .. }: DirectoryEntry) -> Entry {
    let kind = match attributes.kind {
        FileKind::File => "file",
        FileKind::Directory => "directory",
        FileKind::Symlink => "symlink",
        _ => "special",
    };
    let needed = if attributes.kind == FileKind::Directory { READ | SEARCH } else { READ };
    Entry {
        name: printable(name.as_bytes()),
        path: percent_encode(name.as_bytes(), ENCODED).to_string(),
        kind,
        size: attributes.size,
        modified: attributes.mtime.seconds,
        target: if attributes.kind == FileKind::Symlink { target(volume, attributes.ino).await } else { None },
        readable: permits(&attributes, needed),
    }
}

/// A link never changes its target, so the nearest node's answer is right.
async fn target(volume: &Volume, ino: Ino) -> Option<String> {
    match volume.peek(Query::ReadLink { ino }, Instant::now() + TIMEOUT).await {
        Ok(Answer::Bytes(target)) => Some(printable(&target)),
        _ => None,
    }
}

/// Control characters as `\n` or `\u{1b}`, and bytes that are not UTF-8 as `\xff`.
pub fn printable(text: &[u8]) -> String {
    let mut printable = String::new();
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character.is_control() {
                true => printable.extend(character.escape_default()),
                false => printable.push(character),
            }
        }
        printable.push_str(&chunk.invalid().escape_ascii().to_string());
    }
    printable
}
