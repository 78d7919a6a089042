//! The steps of `cp` other than copying data: reading attributes and entries, and creating directories and links.

use super::copier::Copier;
use crate::cli::args::copy_path::Endpoint;
use crate::cli::modes::hidden_beside;
use crate::cli::paths;
use keelfs_client::{DirEntry, KnownDirectory};
use keelfs_fs::{Attributes, FileKind, Ino, Timestamp};
use keelfs_fuse::table::mounts;
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_machine::mounted_path::local_target;
use keelfs_proxy::ask;
use rustix::fs::{Statx, major, minor};
use std::fs::{DirBuilder, Metadata};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, symlink};
use std::path::Path;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileInfo {
    pub kind: FileKind,
    pub ino: u64,
    pub size: u64,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub atime: Timestamp,
    pub mtime: Timestamp,
}

/// Whether a symbolic link on this machine is followed. The functions here never follow a link in the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    Follow,
    Keep,
}

impl From<&Attributes> for FileInfo {
    fn from(file: &Attributes) -> FileInfo {
        let Attributes { ino, kind, size, mode, uid, gid, atime, mtime, .. } = *file;
        FileInfo { kind, ino: ino.0, size, mode, uid, gid, atime, mtime }
    }
}

impl From<&Metadata> for FileInfo {
    fn from(file: &Metadata) -> FileInfo {
        let time = |seconds, nanos: i64| Timestamp { seconds, nanos: nanos as u32 };
        FileInfo {
            kind: kind(file.file_type()),
            ino: file.ino(),
            size: file.size(),
            mode: file.mode() & 0o7777,
            uid: file.uid(),
            gid: file.gid(),
            atime: time(file.atime(), file.atime_nsec()),
            mtime: time(file.mtime(), file.mtime_nsec()),
        }
    }
}

fn kind(of: std::fs::FileType) -> FileKind {
    match of {
        _ if of.is_file() => FileKind::File,
        _ if of.is_dir() => FileKind::Directory,
        _ if of.is_symlink() => FileKind::Symlink,
        _ if of.is_fifo() => FileKind::Fifo,
        _ if of.is_socket() => FileKind::Socket,
        _ if of.is_char_device() => FileKind::CharDevice,
        _ => FileKind::BlockDevice,
    }
}

fn metadata(path: &Path, links: Links) -> std::io::Result<Metadata> {
    match links {
        Links::Follow => std::fs::metadata(path),
        Links::Keep => std::fs::symlink_metadata(path),
    }
}

impl Copier<'_> {
    pub async fn stat(&self, endpoint: &Endpoint, links: Links) -> ExitResult<Option<FileInfo>> {
        match endpoint {
            Endpoint::Local(path) => match metadata(path, links) {
                Ok(found) => Ok(Some(FileInfo::from(&found))),
                Err(why) if why.kind() == ErrorKind::NotFound => Ok(None),
                Err(why) => Err(why).context(|| format!("cannot read {endpoint}")),
            },
            Endpoint::Tree(path) => {
                let found =
                    self.tree.find(path).await.map_err(|failure| ExitError::call("read", endpoint, &failure))?;
                Ok(found.as_ref().map(FileInfo::from))
            }
        }
    }

    pub async fn entries(&self, directory: &Endpoint) -> ExitResult<Vec<(Vec<u8>, FileInfo)>> {
        match directory {
            Endpoint::Local(path) => local_entries(path).context(|| format!("cannot read {directory}")),
            Endpoint::Tree(path) => {
                let item = |entry: &DirEntry| (entry.name().as_bytes().to_vec(), FileInfo::from(&entry.metadata().0));
                Ok(self.tree.read_dir(path).await?.iter().map(item).collect())
            }
        }
    }

    /// Make a directory with the mode of `source`, unless there is one. `links` says whether a symbolic link to a
    /// directory counts as one.
    pub async fn make_directory(&self, endpoint: &Endpoint, source: &FileInfo, links: Links) -> ExitResult {
        match endpoint {
            Endpoint::Local(path) => match DirBuilder::new().mode(self.first_mode(source) | 0o700).create(path) {
                Ok(()) => {
                    let added_bits = !source.mode & 0o700;
                    // With `--preserve`, the whole mode is set at the end anyway.
                    if added_bits != 0 && !self.preserve {
                        self.added_permissions.lock().push((path.clone(), added_bits));
                    }
                    Ok(())
                }
                Err(why) if why.kind() == ErrorKind::AlreadyExists => self.check_is_directory(endpoint, links).await,
                Err(why) => Err(why).context(|| format!("cannot create {endpoint}")),
            },
            Endpoint::Tree(path) if path.is_root() => Ok(()),
            Endpoint::Tree(path) => match self.tree.make_directory(path, self.first_mode(source)).await {
                Err(error) if error.kind() == keelfs_client::ErrorKind::AlreadyExists => {
                    self.check_is_directory(endpoint, links).await
                }
                made => Ok(made.map_err(|error| error.during("create", endpoint))?),
            },
        }
    }

    /// What writes must know of this directory. `None` if it is on this machine.
    pub async fn known_directory(&self, endpoint: &Endpoint) -> ExitResult<Option<KnownDirectory>> {
        let Endpoint::Tree(path) = endpoint else { return Ok(None) };
        let found = self.tree.known_directory(path).await;
        found.map(Some).map_err(|failure| ExitError::call("read", endpoint, &failure))
    }

    async fn check_is_directory(&self, endpoint: &Endpoint, links: Links) -> ExitResult {
        match self.stat(endpoint, links).await? {
            Some(found) if found.kind == FileKind::Directory => Ok(()),
            _ => Err(ExitError::failed(format!("cannot create the directory {endpoint}: a file has this name"))),
        }
    }

    pub async fn copy_link(&self, from: &Endpoint, to: &Endpoint) -> ExitResult {
        let target = match from {
            Endpoint::Local(path) => std::fs::read_link(path).context(|| format!("cannot read {from}"))?,
            Endpoint::Tree(path) => self.tree.read_link(path).await?,
        };
        self.check_not_own_target(from, to).await?;
        match to {
            Endpoint::Local(path) => local_link(&target, path).context(|| format!("cannot create {to}")),
            Endpoint::Tree(path) => Ok(self.tree.symlink(target, path).await?),
        }
    }

    /// Fails if the copy of `link` would replace the file to which it leads. A local path may be in a mount, so a local
    /// file and a file of the tree can be the same file.
    async fn check_not_own_target(&self, link: &Endpoint, to: &Endpoint) -> ExitResult {
        if let (Endpoint::Tree(link), Endpoint::Tree(to)) = (link, to) {
            return paths::check_not_own_target(self.tree, link, to).await;
        }
        // Only a regular file has a content to lose.
        let Ok(Some(file @ FileInfo { kind: FileKind::File, .. })) = self.stat(to, Links::Keep).await else {
            return Ok(());
        };
        // `file.ino` is a number of the tree if `to` is in the tree, or in a mount of it.
        let replaced = Some(Ino(file.ino));
        let leads_to_replaced_inode =
            |local| local_target(local).and_then(|file| paths::mounted_inode(self.tree, file)) == replaced;
        let identity = |file: Statx| (file.stx_dev_major, file.stx_dev_minor, file.stx_ino);

        let is_same = match (link, to) {
            // `to` is in a mount of this tree.
            (Endpoint::Tree(link), Endpoint::Local(to)) if leads_to_replaced_inode(to) => {
                paths::target_inode(self.tree, link).await? == replaced
            }
            // `to` is any other local file, to which only a link that leaves the tree can lead.
            (Endpoint::Tree(link), Endpoint::Local(to)) => {
                paths::outside_target(self.tree, link).await.map(identity) == local_target(to).map(identity)
            }
            // `cp` refuses two local paths, so `to` is in the tree.
            (Endpoint::Local(link), _) => leads_to_replaced_inode(link),
            _ => false,
        };
        if is_same { Err(paths::own_target(link, to)) } else { Ok(()) }
    }

    /// The inode number of the directory `to`, if `from` and `to` are both in this tree or in its mounts. Only then can
    /// `to` be inside `from`.
    pub async fn common_inode(&self, from: &Endpoint, to: &Endpoint) -> ExitResult<Option<u64>> {
        let are_both_in_tree = match (from, to) {
            (Endpoint::Tree(_), Endpoint::Tree(_)) => true,
            (Endpoint::Local(local), _) | (_, Endpoint::Local(local)) => self.is_in_tree(local).await,
        };
        Ok(if are_both_in_tree { self.stat(to, Links::Follow).await?.map(|target| target.ino) } else { None })
    }

    /// Whether a directory of this machine belongs to a mount of this tree, and not to that of another cluster.
    async fn is_in_tree(&self, path: &Path) -> bool {
        let Ok(found) = std::fs::metadata(path) else { return false };
        let device = format!("{}:{}", major(found.dev()), minor(found.dev()));
        if !mounts().iter().any(|mount| mount.is_ours() && mount.device == device) {
            return false;
        }
        // Another cluster may use the same inode number, but hardly with the same ctime to the nanosecond.
        let Ok(in_tree) = self.tree.ask(ask::attributes(Ino(found.ino()))).await else { return false };
        in_tree.ctime.seconds == found.ctime() && i64::from(in_tree.ctime.nanos) == found.ctime_nsec()
    }
}

fn local_entries(path: &Path) -> std::io::Result<Vec<(Vec<u8>, FileInfo)>> {
    let entries = std::fs::read_dir(path)?.map(|entry| {
        let entry = entry?;
        Ok((entry.file_name().as_bytes().to_vec(), FileInfo::from(&entry.metadata()?)))
    });
    entries.collect()
}

/// Create a symbolic link at `path`. It replaces a file, but no directory.
fn local_link(target: &Path, path: &Path) -> std::io::Result<()> {
    match symlink(target, path) {
        Err(why) if why.kind() == ErrorKind::AlreadyExists => {
            Ok(hidden_beside(path, |new| symlink(target, new))?.persist(path)?)
        }
        made => made,
    }
}
