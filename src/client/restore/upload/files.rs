//! Creates the files of an upload, and their hard links.
//!
//! A small file of an archive is created together with its data. The data of a larger one follows in pieces, and the
//! file is *open* meanwhile: each piece gets a task, and a last task sets the attributes. A file of a snapshot shares
//! the snapshot's data instead.

use super::attributes::{SavedAttributes, invalid};
use super::names::IfFile;
use super::tree::{Child, Created, OpenFile, Upload};
use crate::restore::steps;
use crate::restore::tasks::Failed;
use bytes::Bytes;
use keelfs_archive::{Member, MemberKind};
use keelfs_fs::*;
use std::sync::Arc;
use tokio::sync::SetOnce;
use tokio_util::task::TaskTracker;

impl Upload {
    /// Create anything but a directory. A regular file that comes without `data` becomes the open file.
    pub(super) async fn make_file(&mut self, member: Member, node: NewNode, data: Option<Bytes>) -> Result<(), Failed> {
        let mut metadata = SavedAttributes::of(&member);
        let Member { path, kind, .. } = member;
        let expiry = steps::expiry(&metadata.xattrs).map_err(invalid(&path))?;
        let data_bytes = match &kind {
            MemberKind::File(content) => content.data().iter().map(|segment| segment.length).sum(),
            _ => 0,
        };
        let ino = Created::default();
        let file = self.push_file(ino.clone(), data_bytes, expiry);

        // Writing the pieces changes the times, and removes the extended attribute with the file's capabilities. So
        // `close_file` sets the attributes.
        if let MemberKind::File(content) = kind
            && data.is_none()
        {
            let later = SavedAttributes { changes: metadata.changes, xattrs: std::mem::take(&mut metadata.xattrs) };
            self.open = Some(OpenFile { file, path: path.clone(), metadata: later, writes: TaskTracker::new() });
            // The file may end with a hole, so it is created with its full size.
            metadata.changes.size = Some(content.size);
        }
        let new_name = self.name_file(&path, file).await?;

        let data = data.unwrap_or_default();
        let task_bytes = data.len() + metadata.xattr_bytes();
        let steps = self.steps.clone();
        let task = async move {
            let at = new_name.make_free(&steps).await?;
            let made = steps.make(at, node, metadata.changes, data).await?.ino;
            steps.prepare_expiry(made, expiry).await?;
            let _ = ino.set(made);
            steps.set_xattrs(made, &metadata.xattrs).await
        };
        self.files[file].last_task = self.tasks.start(path, task_bytes, task).await?;
        Ok(())
    }

    /// Write a piece of the open file.
    pub(super) async fn write(&mut self, offset: u64, data: Bytes) -> Result<(), Failed> {
        let Some(OpenFile { file, path, writes, .. }) = &self.open else { return Ok(()) };
        let task_bytes = data.len();
        let ino = self.files[*file].ino.clone();
        let steps = self.steps.clone();
        let task = writes.track_future(async move { steps.write(*ino.wait().await, offset, data).await });
        self.tasks.start(path.clone(), task_bytes, task).await.map(drop)
    }

    /// If a file is open, give it its attributes as soon as all its writes have ended.
    pub(super) async fn close_file(&mut self) -> Result<(), Failed> {
        let Some(OpenFile { file, path, metadata, writes }) = self.open.take() else { return Ok(()) };
        writes.close();
        let ino = self.files[file].ino.clone();
        let steps = self.steps.clone();
        let task = async move {
            writes.wait().await;
            metadata.apply(&steps, *ino.wait().await).await
        };
        self.files[file].last_task = self.tasks.start_without_data(path, task).await?;
        Ok(())
    }

    /// Add a copy of the inode `source` of a snapshot.
    ///
    /// Unlike a write, sharing keeps the modification time, so the copy can get its times at its creation.
    pub async fn share(
        &mut self,
        path: Vec<u8>,
        source: Attributes,
        node: NewNode,
        metadata: SavedAttributes,
    ) -> Result<(), Failed> {
        if node == NewNode::Directory {
            let directory = self.ensure_directory(&path, IfFile::Replace).await?;
            self.describe_directory(directory, metadata);
            return Ok(());
        }
        let expiry = steps::expiry(&metadata.xattrs).map_err(invalid(&path))?;
        let ino = Created::default();
        let file = self.push_file(ino.clone(), source.allocated, expiry);
        let new_name = self.name_file(&path, file).await?;

        let task_bytes = metadata.xattr_bytes();
        let steps = self.steps.clone();
        let task = async move {
            let at = new_name.make_free(&steps).await?;
            let made = steps.make(at, node, metadata.changes, Bytes::new()).await?.ino;
            steps.prepare_expiry(made, expiry).await?;
            let _ = ino.set(made);
            steps.share(&source, made).await?;
            steps.set_xattrs(made, &metadata.xattrs).await
        };
        self.files[file].last_task = self.tasks.start(path, task_bytes, task).await?;
        Ok(())
    }

    /// Add `path` as another name of the earlier file `to`.
    pub async fn link(&mut self, path: &[u8], to: &[u8]) -> Result<(), Failed> {
        let Some(Child::File(file)) = self.find(to) else { return Err(Failed::link(path, to)) };
        // If tar is given the same path twice, it writes the second one as a link to itself.
        if self.find(path) == Some(Child::File(file)) {
            return Ok(());
        }
        // The link would replace a directory that contains the file, and so delete the file before it is linked.
        let is_file_below_link = to.strip_prefix(path).is_some_and(|rest| rest.starts_with(b"/"));
        if is_file_below_link {
            return Err(Failed::because(path, "it is a link to a file in the directory that it replaces"));
        }
        self.add_name(path, file).await
    }

    /// Add `path` as a hard link to the file `ino` of the live tree. `bytes` is the size of that file's data.
    pub async fn link_to_live(&mut self, path: &[u8], ino: Ino, bytes: u64) -> Result<(), Failed> {
        let file = self.push_file(Arc::new(SetOnce::from(ino)), bytes, None);
        self.add_name(path, file).await
    }

    async fn add_name(&mut self, path: &[u8], file: usize) -> Result<(), Failed> {
        let new_name = self.name_file(path, file).await?;
        let ino = self.files[file].ino.clone();
        let steps = self.steps.clone();
        let task = async move {
            let ino = *ino.wait().await;
            let at = new_name.make_free(&steps).await?;
            steps.link(ino, at).await
        };
        self.files[file].last_task = self.tasks.start_without_data(path.into(), task).await?;
        Ok(())
    }
}
