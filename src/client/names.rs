//! Directories, names and symbolic links.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::metadata::{DirEntry, Metadata};
use super::path::TreePath;
use super::write::hidden_name;
use bytes::Bytes;
use keelfs_fs::{Command, FileKind, Location, NewNode, Refusal, RenameMode};
use keelfs_proxy::{Failure, ask};
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

impl Client {
    /// The metadata of a file, a directory or a symbolic link.
    pub async fn metadata(&self, path: impl AsRef<Path>) -> Result<Metadata> {
        TreePath::with(path.as_ref(), "stat", |path| async move { Ok(Metadata(self.resolve(&path).await?)) }).await
    }

    /// The entries of a directory, sorted by name. If there are more than 1000, they are listed in several steps: then
    /// an entry that is added or removed meanwhile may or may not be among them.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/common/example.rs"));
    /// # fn main() { run(async |client| {
    /// client.create_dir_all("/site/images").await?;
    /// client.write("/site/index.html", "hello").await?;
    /// let entries = client.read_dir("/site").await?;
    /// assert_eq!(entries[0].name(), "images");
    /// assert_eq!(entries[1].metadata().size(), 5);
    /// # Ok(()) }) }
    /// ```
    pub async fn read_dir(&self, path: impl AsRef<Path>) -> Result<Vec<DirEntry>> {
        TreePath::with(path.as_ref(), "list", |path| async move { self.list(&path).await }).await
    }

    async fn list(&self, path: &TreePath) -> Result<Vec<DirEntry>> {
        let entries = self.on_file(path, |directory| self.entries(directory.ino, usize::MAX)).await?;
        // A name that is replaced between two pages can come twice. The map keeps the later entry, which has the new
        // inode.
        let by_name = entries.into_iter().map(|entry| (entry.name, Metadata(entry.attributes)));
        let by_name: std::collections::BTreeMap<_, _> = by_name.collect();
        Ok(by_name.into_iter().map(|(name, metadata)| DirEntry { name, metadata }).collect())
    }

    /// Create a directory, with mode 777 less the umask, or as the default access list of its parent says.
    pub async fn create_dir(&self, path: impl AsRef<Path>) -> Result {
        TreePath::with(path.as_ref(), "create", |path| async move { self.make_directory(&path, 0o777).await }).await
    }

    /// Create a directory and those above it, as far as they are missing. After an error, some of them may exist.
    pub async fn create_dir_all(&self, path: impl AsRef<Path>) -> Result {
        TreePath::with(path.as_ref(), "create", |path| async move { self.make_directories(&path).await }).await
    }

    async fn make_directories(&self, path: &TreePath) -> Result {
        let mut at = TreePath::root();
        for name in path.as_bytes().split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            at = at.join(name);
            if self.find(&at).await?.is_none() {
                match self.make_directory(&at, 0o777).await {
                    // Another client has just created it.
                    Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                    made => made?,
                }
            }
        }

        // The loop skips every name that exists, even that of a regular file.
        if self.resolve(path).await?.kind == FileKind::Directory {
            Ok(())
        } else {
            Err(Failure::from(Refusal::NameTaken).into())
        }
    }

    #[doc(hidden)]
    pub async fn make_directory(&self, path: &TreePath, mode: u32) -> Result {
        let Location { parent, name } = self.locate(path).await?;
        Ok(self.run(Command::Make { parent, name, node: NewNode::Directory, mode, umask: self.umask }).await?)
    }

    /// Rename a file or a directory in one step. As with `rename(2)`, it replaces a file or an empty directory at `to`.
    pub async fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result {
        self.rename_path(from.as_ref(), to.as_ref()).await
    }

    async fn rename_path(&self, from_path: &Path, to_path: &Path) -> Result {
        let from = TreePath::with(from_path, "move", |from| async move { self.locate(&from).await }).await?;
        let to = TreePath::with(to_path, "create", |to| async move { self.locate(&to).await }).await?;
        let rename = Command::Rename { from, to, mode: RenameMode::Replace, moved: None, replaced: None };
        // `TreePath::with` only makes an error begin with "cannot move FROM".
        TreePath::with(from_path, "move", |_| async { self.run(rename).await.map_err(Error::of_rename) }).await
    }

    /// The target of a symbolic link.
    pub async fn read_link(&self, path: impl AsRef<Path>) -> Result<PathBuf> {
        let read = |path| async move { Ok(self.on_file(&path, |link| self.ask(ask::read_link(link.ino))).await?) };
        let target = TreePath::with(path.as_ref(), "read", read).await?;
        Ok(OsString::from_vec(target.into()).into())
    }

    /// Create a symbolic link at `path`. Unlike `symlink(2)`, it replaces a file or a link that is there, in one step.
    pub async fn symlink(&self, target: impl AsRef<Path>, path: impl AsRef<Path>) -> Result {
        let target = Bytes::copy_from_slice(target.as_ref().as_os_str().as_bytes());
        TreePath::with(path.as_ref(), "create", |path| async move { self.put_link(&path, target).await }).await
    }

    async fn put_link(&self, path: &TreePath, target: Bytes) -> Result {
        let to = self.locate(path).await?;
        let parent = to.parent;
        let node = NewNode::Symlink { target };
        let make = |name| Command::Make { parent, name, node: node.clone(), mode: 0, umask: 0 };
        match self.run(make(to.name.clone())).await {
            Err(Failure::Refused(Refusal::NameTaken)) => {}
            made => return Ok(made?),
        }

        let hidden = hidden_name()?;
        self.run(make(hidden.clone())).await?;
        let from = Location { parent, name: hidden.clone() };
        let renamed =
            self.run(Command::Rename { from, to, mode: RenameMode::Replace, moved: None, replaced: None }).await;
        if renamed.is_err() {
            let _ = self.run(Command::Unlink { parent, name: hidden, expected: None }).await;
        }
        Ok(renamed?)
    }
}
