//! Sets, reads and lists the expiries of files.

use super::calls::{Client, DIRECTORIES_AT_ONCE, Pages};
use super::error::{Error, ErrorKind, Result};
use super::path::TreePath;
use bytes::Bytes;
use futures_util::future::{OptionFuture, try_join_all};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use keelfs_fs::{Attributes, Command, ExpiryChange, FileKind, Ino, Refusal, syntax};
use keelfs_proxy::{Failure, ask};
use std::path::Path;
use std::time::Duration;

const FILES_AT_ONCE: usize = 64;

/// A name whose file will expire.
pub struct Expiring {
    pub path: TreePath,
    pub kind: FileKind,
    pub seconds_left: u64,
    /// The deadline, in seconds since 1970.
    pub unix_seconds: u64,
    /// It has its expiry from being inside a folder for temporary files.
    pub is_inside: bool,
    /// It is a directory with entries, which outlasts its deadline until it is empty.
    pub waits_until_empty: bool,
    /// It is a locked temporary file, which outlasts its deadline until it is unlocked.
    pub waits_until_unlocked: bool,
}

impl Client {
    /// The time until a file expires, rounded up to seconds. `None`: it does not expire. A symbolic link is refused.
    pub async fn ttl(&self, path: impl AsRef<Path>) -> Result<Option<Duration>> {
        let read =
            |path| async move { self.on_file_but_no_link(&path, |file| self.seconds_left_at(&path, file)).await };
        let seconds = TreePath::with(path.as_ref(), "read the expiry of", read).await?;
        Ok(seconds.map(Duration::from_secs))
    }

    /// Let a file expire after this time: the cluster then removes it. With `None` or zero, it no longer expires.
    /// A symbolic link and a directory with entries are refused, and so is a first expiry for a file with hard links.
    pub async fn set_ttl(&self, path: impl AsRef<Path>, ttl: Option<Duration>) -> Result {
        let set = |path| async move {
            let expiry = expiry(ttl)?;
            self.on_file_but_no_link(&path, |file| self.set_expiry(file, expiry)).await
        };
        TreePath::with(path.as_ref(), "set the expiry of", set).await
    }

    async fn set_expiry(&self, file: Attributes, expiry: ExpiryChange) -> Result<(), Failure> {
        if expiry.sets_deadline() && self.has_entries(file).await? {
            return Err(Refusal::NotEmpty.into());
        }
        self.run(Command::SetExpiry { ino: file.ino, expiry }).await
    }

    async fn has_entries(&self, file: Attributes) -> Result<bool, Failure> {
        Ok(file.kind == FileKind::Directory && self.next_page(&mut Pages::of(file.ino)).await?.is_some())
    }

    /// The time until this name of a file is removed. A folder's deadline spares the names outside folders.
    async fn seconds_left_at(&self, path: &TreePath, file: Attributes) -> Result<Option<u64>, Failure> {
        let Some(seconds) = self.seconds_left(file.ino).await? else { return Ok(None) };
        let has_other_names = file.kind != FileKind::Directory && file.nlink > 1;
        if has_other_names && self.is_temporary(file.ino).await? && !self.folder_above(path).await?.may_exist {
            return Ok(None);
        }
        Ok(Some(seconds))
    }

    /// Whether the inode has its deadline from a folder for temporary files.
    async fn is_temporary(&self, ino: Ino) -> Result<bool, Failure> {
        let xattrs = self.ask(ask::details(ino)).await?.xattrs;
        Ok(xattrs.iter().any(|(name, value)| name == "user.keelfs.expires" && syntax::strip_inside(value).is_some()))
    }

    pub(crate) async fn folder_above(&self, path: &TreePath) -> Result<FolderAbove, Failure> {
        let seconds = self.seconds_of_folder(path).await?;
        Ok(FolderAbove { seconds, may_exist: seconds.is_some() || self.proxy.nodes().is_scoped() })
    }

    async fn seconds_of_folder(&self, path: &TreePath) -> Result<Option<i64>, Failure> {
        let Some((parent, _)) = path.split() else { return Ok(None) };
        let mut directory = self.resolve(&parent).await?.ino;
        loop {
            let seconds = folder_seconds(&self.ask(ask::details(directory)).await?.xattrs);
            let above = self.ask(ask::parent(directory)).await?.ino;
            if seconds.is_some() || above == directory {
                return Ok(seconds);
            }
            directory = above;
        }
    }

    /// A symbolic link has an expiry of its own, but the caller may mean that of the target.
    async fn on_file_but_no_link<T, F>(&self, path: &TreePath, call: impl Fn(Attributes) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let unless_link = |file: Attributes| OptionFuture::from((file.kind != FileKind::Symlink).then(|| call(file)));
        let result = self.on_file(path, |file| unless_link(file).map(Option::transpose)).await;
        let result = result.map_err(Error::of_expiry)?;
        let why = "it is a symbolic link, which does not share the expiry of its target; name the target";
        result.ok_or_else(|| Error::new(ErrorKind::WrongKind, why))
    }

    #[doc(hidden)]
    pub async fn default_ttl(&self, path: &TreePath) -> Result<Option<String>> {
        let value = self.on_file(path, |file| self.xattr(file.ino, Bytes::from("user.keelfs.default-ttl"))).await;
        let value = value.map_err(|why| Error::call("read the expiry of", path, &why))?;
        Ok(value.map(|value| String::from_utf8_lossy(&value).into()))
    }

    /// All that will expire at or below a path, sorted by path.
    #[doc(hidden)]
    pub async fn expiring_below(&self, top: &TreePath) -> Result<Vec<Expiring>> {
        let mut all = self.walk_expiring(top).await.map_err(|why| Error::call("list the expiries of", top, &why))?;
        all.sort_by(|one, other| one.path.as_bytes().cmp(other.path.as_bytes()));
        Ok(all)
    }

    /// What is deleted meanwhile is left out.
    async fn walk_expiring(&self, top: &TreePath) -> Result<Vec<Expiring>, Failure> {
        let mut all = Vec::new();
        let mut unlisted_directories = Vec::new();
        let mut batch = vec![(top.clone(), self.resolve(top).await?)];
        loop {
            unlisted_directories.extend(batch.iter().filter(|(_, file)| file.kind == FileKind::Directory).cloned());

            let reads = stream::iter(batch).map(async |(path, file)| unless_deleted(self.expiring(path, file).await));
            let expiries: Vec<Option<Expiring>> = reads.buffer_unordered(FILES_AT_ONCE).try_collect().await?;
            all.extend(expiries.into_iter().flatten());

            if unlisted_directories.is_empty() {
                return Ok(all);
            }
            let next = unlisted_directories.split_off(unlisted_directories.len().saturating_sub(DIRECTORIES_AT_ONCE));
            let listings = next.into_iter().map(async |(path, directory)| {
                let entries = unless_deleted(self.entries(directory.ino, usize::MAX).await)?;
                let with_paths = entries.into_iter().map(|entry| (path.join(entry.name.as_bytes()), entry.attributes));
                Ok::<Vec<_>, Failure>(with_paths.collect())
            });
            batch = try_join_all(listings).await?.concat();
        }
    }

    async fn expiring(&self, path: TreePath, file: Attributes) -> Result<Option<Expiring>, Failure> {
        let Some(seconds_left) = self.seconds_left_at(&path, file).await? else { return Ok(None) };
        let Some(unix_seconds) = self.number(file.ino, "user.keelfs.expires").await? else { return Ok(None) };
        let is_inside = self.is_temporary(file.ino).await?;
        let waits_until_empty = self.has_entries(file).await?;
        // A lock delays only the expiry of a temporary file. A scoped client may not read the locks.
        let may_wait = is_inside && !self.proxy.nodes().is_scoped();
        let locks = if may_wait { self.xattr(file.ino, Bytes::from("user.keelfs.locks")).await? } else { None };
        let waits_until_unlocked = locks.is_some_and(|locks| !locks.is_empty());
        Ok(Some(Expiring {
            path,
            kind: file.kind,
            seconds_left,
            unix_seconds,
            is_inside,
            waits_until_empty,
            waits_until_unlocked,
        }))
    }

    #[doc(hidden)]
    pub async fn seconds_left(&self, ino: Ino) -> Result<Option<u64>, Failure> {
        self.number(ino, "user.keelfs.ttl").await
    }

    async fn number(&self, ino: Ino, attribute: &'static str) -> Result<Option<u64>, Failure> {
        let Some(digits) = self.xattr(ino, Bytes::from(attribute)).await? else { return Ok(None) };
        let number = std::str::from_utf8(&digits).ok().and_then(|digits| digits.parse().ok());
        number.map(Some).ok_or_else(|| Failure::Stopped(format!("the cluster's value of {attribute} is no number")))
    }
}

/// The nearest folder for temporary files above a path.
#[derive(Clone, Copy, Default)]
pub(crate) struct FolderAbove {
    /// Its duration. `None`: this client sees no such folder.
    pub seconds: Option<i64>,
    /// Always true for a scoped client, which cannot see the folders above its directory.
    pub may_exist: bool,
}

/// Whether these are the [details](ask::details) of a folder for temporary files.
pub(crate) fn is_folder(xattrs: &[(Bytes, Bytes)]) -> bool {
    folder_seconds(xattrs).is_some()
}

fn folder_seconds(xattrs: &[(Bytes, Bytes)]) -> Option<i64> {
    let (_, value) = xattrs.iter().find(|(name, _)| name == "user.keelfs.default-ttl")?;
    let duration = value.strip_suffix(b" inside").or(value.strip_suffix(b" unchanged"))?;
    Some(syntax::parse_duration_ns(duration).ok()?.div_ceil(1_000_000_000).cast_signed())
}

pub(super) fn unless_deleted<T: Default>(result: Result<T, Failure>) -> Result<T, Failure> {
    match result {
        Err(Failure::Refused(Refusal::NoSuchInode)) => Ok(T::default()),
        result => result,
    }
}

/// `None` and zero remove the expiry.
pub fn expiry(ttl: Option<Duration>) -> Result<ExpiryChange> {
    match u64::try_from(ttl.unwrap_or_default().as_nanos()) {
        Ok(0) => Ok(ExpiryChange::Clear),
        Ok(ns) => Ok(ExpiryChange::After { ns }),
        Err(_) => Err(Error::new(ErrorKind::InvalidInput, "a time to live is at most 584 years; use none instead")),
    }
}
