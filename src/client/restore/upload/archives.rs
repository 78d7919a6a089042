//! Takes the items of the archives one by one, and finishes the uploaded tree after the last archive.

use super::attributes::{SavedAttributes, Top, invalid};
use super::names::IfFile;
use super::tree::{Child, TOP, Upload};
use crate::restore::steps::{self, EPHEMERAL};
use crate::restore::tasks::Failed;
use keelfs_archive::{Item, MemberKind};
use keelfs_fs::syntax::Virtual;
use keelfs_fs::*;
use std::collections::HashMap;

impl Upload {
    pub async fn add(&mut self, item: Item) -> Result<(), Failed> {
        let (member, data) = match item {
            Item::Data { offset, bytes } => return self.write(offset, bytes).await,
            Item::Member(member, data) => (member, data),
        };
        self.close_file().await?;
        let node = match &member.kind {
            MemberKind::Directory { names } => {
                let directory = self.ensure_directory(&member.path, IfFile::Replace).await?;
                self.describe_directory(directory, SavedAttributes::of(&member));
                if let Some(names) = names {
                    self.remove_unlisted(directory, names).await?;
                }
                return Ok(());
            }
            MemberKind::Link { to } => return self.link(&member.path, to).await,
            MemberKind::File(_) => NewNode::File,
            MemberKind::Symlink { target } => NewNode::Symlink { target: target.clone().into() },
            MemberKind::Fifo => NewNode::Fifo,
            MemberKind::CharDevice { rdev } => NewNode::CharDevice { rdev: *rdev },
            MemberKind::BlockDevice { rdev } => NewNode::BlockDevice { rdev: *rdev },
        };
        self.make_file(member, node, data).await
    }

    /// Wait until all members of the current archive are created, so that the next archive can change the tree.
    pub async fn end_archive(&mut self) -> Result<(), Failed> {
        self.close_file().await?;
        self.tasks.wait_for_all().await
    }

    /// After the last archive: give the directories their attributes, and then set all deadlines.
    pub async fn finish(mut self) -> Result<Top, Failed> {
        let top = self.split_off_target_attributes()?;
        let inheriting = self.inheriting_directories();
        let deadlines = self.finish_directories().await?;
        self.tasks.wait_for_all().await?;

        for (ino, expiry) in deadlines {
            let steps = self.steps.clone();
            let task = async move { steps.submit(Command::SetExpiry { ino, expiry }).await };
            let no_path_for_errors = Vec::new();
            self.tasks.start_without_data(no_path_for_errors, task).await?;
        }
        self.tasks.wait_for_all().await?;

        for ino in inheriting {
            self.steps.inherit_expiry(ino).await.map_err(|failure| Failed { path: Vec::new(), why: failure.into() })?;
        }
        Ok(top)
    }

    /// Take the quota and the expiry out of the attributes that the hidden directory gets.
    fn split_off_target_attributes(&mut self) -> Result<Top, Failed> {
        let SavedAttributes { changes, xattrs } = &mut self.directories[TOP].metadata;
        let quota = steps::quota(xattrs).map_err(invalid(b""))?;
        let expiry = steps::expiry(xattrs).map_err(invalid(b""))?;
        xattrs
            .retain(|(name, _)| !steps::is_virtual(name, Virtual::Quota) && !steps::is_virtual(name, Virtual::Expires));
        Ok(Top { quota, expiry, mtime: changes.mtime })
    }

    /// Start a task for each directory, which sets its attributes. Returns the deadlines of all inodes that remain.
    ///
    /// Each task first removes the ephemeral files in its directory. They were uploaded only because later members may
    /// link to them or replace them.
    async fn finish_directories(&mut self) -> Result<HashMap<Ino, ExpiryChange>, Failed> {
        let mut deadlines = HashMap::new();
        let mut unvisited = vec![TOP];
        while let Some(position) = unvisited.pop() {
            let directory = &mut self.directories[position];
            let ino = *directory.ino.wait().await;
            let metadata = std::mem::take(&mut directory.metadata);
            if let Some(expiry) = steps::expiry(&metadata.xattrs).map_err(invalid(&directory.path))? {
                deadlines.insert(ino, expiry);
            }

            let mut ephemeral_names = Vec::new();
            for (name, child) in &directory.entries {
                match *child {
                    Child::Directory(subdirectory) => unvisited.push(subdirectory),
                    Child::File(file) => {
                        // `end_archive` has waited for all tasks on files, so `file.ino` is set.
                        let file = &self.files[file];
                        if file.expiry == EPHEMERAL {
                            ephemeral_names.extend(Name::new(name).ok());
                        } else if let (Some(file_ino), Some(expiry)) = (file.ino.get(), file.expiry) {
                            deadlines.insert(*file_ino, expiry);
                        }
                    }
                }
            }

            let steps = self.steps.clone();
            let task = async move {
                for name in ephemeral_names {
                    steps.unlink(Location { parent: ino, name }).await?;
                }
                metadata.apply(&steps, ino).await
            };
            self.tasks.start_without_data(directory.path.clone(), task).await?;
        }
        Ok(deadlines)
    }
}
