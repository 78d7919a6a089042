//! Replacing the whole content of a file.
//!
//! Up to [`PUT_BYTES_MAX`] this is one command. A larger file is written to a hidden file in the same directory, which is then
//! renamed. Until then nothing changes for other users. The hidden file expires, so that an interrupted upload is cleaned up.
//! The last command before the rename clears that expiry, because the target would inherit it. If the verb is killed between
//! these two commands, the hidden file stays.
//!
//! Both ways replace only the content of a regular file: owner, mode, access list and attributes stay. Cost of the second way:
//! the target gets a new inode, so its other hard links, and programs that have it open, keep the old content.

use crate::cli::error::{CliResult, Context, ExitError};
use crate::client::calls::Tree;
use crate::client::path::TreePath;
use crate::fs::*;
use crate::limits::{BODY_BYTES_MAX, FILE_BYTES_MAX, PUT_BYTES_MAX};
use crate::volume::Failure;
use bytes::Bytes;
use std::fs::File;
use std::io::{Cursor, Read, stdin};
use std::path::Path;
use std::time::Instant;

/// When the hidden file of an unfinished upload expires: after a day, in nanoseconds.
const UNFINISHED_NS: u64 = 86_400_000_000_000;
/// Mode of a new file.
const MODE: u32 = 0o644;
/// The owner's bits of a mode.
const OWNERS_BITS: u32 = 0o700;
/// How often a file that changes meanwhile is copied again from its start.
const SHARE_ATTEMPTS: usize = 10;
/// Setuid and setgid.
const PRIVILEGES: u32 = 0o6000;

/// The source of the new content.
pub struct Content {
    pub source: Box<dyn Read + Send>,
    pub name: String,
}

impl Content {
    /// `-` is standard input.
    pub fn open(file: &Path) -> CliResult<Content> {
        if file == Path::new("-") {
            return Ok(Content { source: Box::new(stdin()), name: "standard input".into() });
        }
        let source = File::open(file).context(|| format!("cannot read {}", file.display()))?;
        Ok(Content { source: Box::new(source), name: file.display().to_string() })
    }

    pub fn of(bytes: Bytes, name: String) -> Content {
        Content { source: Box::new(Cursor::new(bytes)), name }
    }

    /// The next `limit` bytes; fewer only at the end of the source.
    fn next(&mut self, limit: usize) -> CliResult<Bytes> {
        let mut piece = Vec::new();
        let read = self.source.by_ref().take(limit as u64).read_to_end(&mut piece);
        read.context(|| format!("cannot read {}", self.name))?;
        Ok(piece.into())
    }
}

/// The file to replace or create.
pub struct Target<'a> {
    parent: &'a [u8],
    name: Name,
    path: &'a TreePath,
    expected: Expected,
    expiry: ExpiryChange,
    /// If it is created.
    mode: u32,
}

impl<'a> Target<'a> {
    pub fn new(path: &'a TreePath, expected: Expected, expiry: ExpiryChange) -> CliResult<Target<'a>> {
        let (parent, name) = place(path, "write")?;
        Ok(Target { parent, name, path, expected, expiry, mode: MODE })
    }

    pub fn with_mode(self, mode: u32) -> Target<'a> {
        Target { mode, ..self }
    }
}

/// The parent directory and the name of a path. Fails for the root, which has no name.
pub fn place<'a>(path: &'a TreePath, action: &str) -> CliResult<(&'a [u8], Name)> {
    let refused = |why: String| ExitError::usage(format!("cannot {action} {path}: {why}"));
    let (parent, name) = path.split().ok_or_else(|| refused("it is the root directory".into()))?;
    Ok((parent, Name::new(name).map_err(|why| refused(why.to_string()))?))
}

/// Why an upload failed: a local error, or a failed call to the cluster.
pub enum Error {
    Local(ExitError),
    Call(Failure),
}

impl Error {
    pub fn into_exit_error(self, action: &str, path: &TreePath) -> ExitError {
        match self {
            Error::Local(error) => error,
            Error::Call(failure) => ExitError::call(action, path, &failure),
        }
    }
}

impl From<ExitError> for Error {
    fn from(error: ExitError) -> Error {
        Error::Local(error)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        Error::Call(failure)
    }
}

/// Replace or create the target, and return its new version.
pub async fn put(tree: &Tree, target: &Target<'_>, content: Content) -> Result<LogIndex, Error> {
    Ok(put_file(tree, target, content).await?.version)
}

/// The same, but returns all attributes.
pub async fn put_file(tree: &Tree, target: &Target<'_>, mut content: Content) -> Result<Attributes, Error> {
    let first = content.next(PUT_BYTES_MAX + 1)?;
    let parent = tree.resolve(target.parent).await?.ino;
    if first.len() > PUT_BYTES_MAX {
        return replace_by(tree, target, parent, Source::Read { first, rest: content }).await;
    }
    let command = Command::Put {
        parent,
        name: target.name.clone(),
        expected: target.expected,
        expiry: target.expiry,
        mode: target.mode,
        length: first.len() as u32,
    };
    attributes(tree.submit(command, first).await?)
}

/// The same with the content of another file in the tree. Both files then share the data.
pub async fn put_shared(tree: &Tree, target: &Target<'_>, from: Ino) -> Result<Attributes, Error> {
    let parent = tree.resolve(target.parent).await?.ino;
    replace_by(tree, target, parent, Source::Shared(from)).await
}

/// Make a symbolic link, in place of the file that has this name.
pub async fn put_link(tree: &Tree, path: &TreePath, target: Bytes) -> Result<(), Error> {
    let (parent, name) = place(path, "create")?;
    let parent = tree.resolve(parent).await?.ino;
    let make =
        |name| Command::Make { parent, name, node: NewNode::Symlink { target: target.clone() }, mode: 0, umask: 0 };
    match tree.submit(make(name.clone()), Bytes::new()).await {
        Err(Failure::Refused(Refusal::NameTaken)) => {}
        made => return Ok(made.map(drop)?),
    }
    let hidden = hidden_name()?;
    tree.submit(make(hidden.clone()), Bytes::new()).await?;
    let (from, to) = (Place { parent, name: hidden.clone() }, Place { parent, name });
    let rename = Command::Rename { from, to, mode: RenameMode::Replace, moved: None, replaced: None };
    let renamed = tree.submit(rename, Bytes::new()).await;
    if renamed.is_err() {
        // Report the first failure.
        let _ = tree.submit(Command::Unlink { parent, name: hidden, expected: None }, Bytes::new()).await;
    }
    Ok(renamed.map(drop)?)
}

/// Where a hidden file gets its content.
enum Source {
    Read { first: Bytes, rest: Content },
    Shared(Ino),
}

/// Write a hidden file, and put it in place of the target.
async fn replace_by(tree: &Tree, target: &Target<'_>, parent: Ino, source: Source) -> Result<Attributes, Error> {
    let hidden = hidden_name()?;
    // Check before the upload whether the target can be replaced.
    let replaced = replaced(tree, target).await?;
    // Until the hidden file has the permissions of the replaced file, only its owner may read it.
    let mode = replaced.as_ref().map_or(target.mode, |file| file.mode & OWNERS_BITS);
    let made = Command::Make { parent, name: hidden.clone(), node: NewNode::File, mode, umask: 0 };
    let ino = match tree.submit(made, Bytes::new()).await? {
        Reply::Attributes(attributes) => attributes.ino,
        other => return Err(unexpected(&other)),
    };
    let place = Place { parent, name: hidden.clone() };
    let result = match fill(tree, ino, source).await {
        Ok(()) => replace(tree, target, replaced, (place, ino)).await,
        Err(error) => Err(error),
    };
    if result.is_err() {
        // Report the first failure. If the hidden file cannot be removed now, it usually expires.
        let _ = tree.submit(Command::Unlink { parent, name: hidden, expected: Some(ino) }, Bytes::new()).await;
    }
    result
}

/// A unique hidden name that no user would choose.
fn hidden_name() -> CliResult<Name> {
    let name = format!(".keelfs-write-{}", uuid::Uuid::new_v4().simple());
    Name::new(name.as_bytes()).context(|| format!("cannot use the name {name}"))
}

async fn fill(tree: &Tree, ino: Ino, source: Source) -> Result<(), Error> {
    let expiry = ExpiryChange::After { ns: UNFINISHED_NS };
    tree.submit(Command::SetExpiry { ino, expiry }, Bytes::new()).await?;
    match source {
        Source::Read { first, rest } => write(tree, ino, first, rest).await,
        Source::Shared(from) => share(tree, ino, from).await,
    }
}

/// Share the data of a single version of another file. One step copies all of a file, unless it has thousands of extents.
async fn share(tree: &Tree, to: Ino, from: Ino) -> Result<(), Error> {
    let copy = async |offset| {
        let command = Command::CopyRange { from, from_offset: offset, to, to_offset: offset, length: FILE_BYTES_MAX };
        match tree.submit(command, Bytes::new()).await? {
            Reply::Copied(length) => Ok(length),
            other => Err(unexpected(&other)),
        }
    };
    for _ in 0..SHARE_ATTEMPTS {
        let before = tree.attributes(from).await?;
        let mut end = copy(0).await?;
        if end >= before.size {
            return Ok(());
        }
        while end < before.size {
            match copy(end).await? {
                0 => break,
                length => end += length,
            }
        }
        if tree.attributes(from).await?.version == before.version {
            return Ok(());
        }
        let changes = AttributeChanges { size: Some(0), ..AttributeChanges::default() };
        tree.submit(Command::SetAttributes { ino: to, changes }, Bytes::new()).await?;
    }
    Err(ExitError::failed("cannot copy a file that changes all the time").into())
}

async fn write(tree: &Tree, ino: Ino, first: Bytes, mut content: Content) -> Result<(), Error> {
    let (mut offset, mut piece) = (0, first);
    while !piece.is_empty() {
        let now = piece.split_to(piece.len().min(BODY_BYTES_MAX));
        let length = now.len() as u32;
        tree.submit(Command::Write { ino, offset, length }, now).await?;
        offset += u64::from(length);
        if piece.is_empty() {
            piece = content.next(BODY_BYTES_MAX)?;
        }
    }
    Ok(())
}

/// Replace the file that has the target's name now with the hidden file. `before`: the file that had the name at the start.
async fn replace(
    tree: &Tree,
    target: &Target<'_>,
    before: Option<Attributes>,
    (hidden, ino): (Place, Ino),
) -> Result<Attributes, Error> {
    if let Expected::Version(version) = target.expected {
        tree.submit(Command::SetReplaceIf { ino, version: Some(version) }, Bytes::new()).await?;
    }
    let deadline = tree.deadline();
    loop {
        let now = replaced(tree, target).await?;
        let copied = copy_attributes(tree, ino, before.as_ref(), now.as_ref()).await;
        let result = match copied {
            Ok(()) => rename(tree, target, now, (hidden.clone(), ino)).await,
            Err(failure) => Err(failure),
        };
        match result {
            // Another client has replaced or removed the file in the meantime.
            Err(Failure::Refused(Refusal::Raced | Refusal::NoSuchInode)) if Instant::now() < deadline => continue,
            reply => return attributes(reply?),
        }
    }
}

async fn rename(
    tree: &Tree,
    target: &Target<'_>,
    seen: Option<Attributes>,
    (from, ino): (Place, Ino),
) -> Result<Reply, Failure> {
    tree.submit(Command::SetExpiry { ino, expiry: target.expiry }, Bytes::new()).await?;
    let to = Place { parent: from.parent, name: target.name.clone() };
    let replaced = Some(seen.map(|file| file.ino));
    let rename = Command::Rename { from, to, mode: RenameMode::Replace, moved: Some(ino), replaced };
    tree.submit(rename, Bytes::new()).await
}

/// The file that has the target's name. Other kinds are refused, as by [`Command::Put`].
async fn replaced(tree: &Tree, target: &Target<'_>) -> Result<Option<Attributes>, Failure> {
    match tree.resolve(target.path.as_bytes()).await {
        Ok(file) => match file.kind {
            FileKind::File => Ok(Some(file)),
            FileKind::Directory => Err(Refusal::IsDirectory.into()),
            _ => Err(Refusal::WrongKind.into()),
        },
        Err(Failure::Refused(Refusal::NoSuchName)) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Copy owner, mode, access list and attributes of the replaced file, so that the same users as before can access the new one. If
/// the replaced file was removed in the meantime, owner and mode are still known from `before`.
async fn copy_attributes(
    tree: &Tree,
    ino: Ino,
    before: Option<&Attributes>,
    now: Option<&Attributes>,
) -> Result<(), Failure> {
    let Some(file) = now.or(before) else { return Ok(()) };
    let set = async |changes| tree.submit(Command::SetAttributes { ino, changes }, Bytes::new()).await.map(drop);
    let (uid, gid, mode) = (Some(file.uid), Some(file.gid), mode_after_write(file.mode));
    // Only the owner gets access until the access list is set: without the list, the group bits would grant more.
    set(AttributeChanges { uid, gid, mode: Some(mode & OWNERS_BITS), ..AttributeChanges::default() }).await?;
    if let Some(file) = now {
        let acl = tree.xattr(file.ino, AclKind::Access.name()).await?;
        tree.submit(Command::SetAcl { ino, kind: AclKind::Access, acl, keep_setgid: true }, Bytes::new()).await?;
        copy_xattrs(tree, ino, file.ino).await?;
    }
    set(AttributeChanges { mode: Some(mode), ..AttributeChanges::default() }).await
}

/// A write clears setuid and setgid, unless root writes.
fn mode_after_write(mode: u32) -> u32 {
    if rustix::process::geteuid().is_root() { mode } else { mode & !PRIVILEGES }
}

/// Make the plain attributes of a file the same as those of `from`.
async fn copy_xattrs(tree: &Tree, ino: Ino, from: Ino) -> Result<(), Failure> {
    let names = plain_xattrs(tree, from).await?;
    for name in plain_xattrs(tree, ino).await?.into_iter().filter(|name| !names.contains(name)) {
        tree.submit(Command::RemoveXattr { ino, name }, Bytes::new()).await?;
    }
    for name in names {
        let Some(value) = tree.xattr(from, name.clone()).await? else { continue };
        tree.submit(Command::SetXattr { ino, name, value, mode: XattrMode::Any }, Bytes::new()).await?;
    }
    Ok(())
}

/// All attributes except the access list, which has a command of its own, and the file capabilities, which a write clears.
async fn plain_xattrs(tree: &Tree, ino: Ino) -> Result<Vec<Bytes>, Failure> {
    let mut names = tree.xattr_names(ino).await?;
    names.retain(|name| *name != AclKind::Access.name() && *name != CAPABILITIES);
    Ok(names)
}

/// The attributes after this change. A later query could return another client's version.
fn attributes(reply: Reply) -> Result<Attributes, Error> {
    match reply {
        Reply::Attributes(attributes) => Ok(attributes),
        other => Err(unexpected(&other)),
    }
}

fn unexpected(reply: &Reply) -> Error {
    Error::Call(Failure::Stopped(format!("unexpected kind of reply: {reply:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_read_in_full_pieces() {
        let mut content = Content { source: Box::new(&b"abcdefg"[..]), name: "test".into() };
        assert_eq!(&content.next(3).unwrap()[..], b"abc");
        assert_eq!(&content.next(3).unwrap()[..], b"def");
        assert_eq!(&content.next(3).unwrap()[..], b"g");
        assert!(content.next(3).unwrap().is_empty());
    }

    #[test]
    fn a_missing_file_and_the_root_are_refused() {
        let missing = Content::open(Path::new("/no/such/file")).err().unwrap();
        assert_eq!(missing.message, "cannot read /no/such/file: no such file or directory");
        let root = TreePath::new("/".as_ref()).unwrap();
        assert!(place(&root, "write").unwrap_err().message.contains("root directory"));
    }

    #[test]
    fn hidden_names_are_valid_and_unique() {
        assert_ne!(hidden_name().unwrap(), hidden_name().unwrap());
    }
}
