//! Protects the files that a mount and one of its [siblings](crate::Siblings) both show.
//!
//! Programs take such a file for two, so `cp` of the file onto itself empties it, and `mv` deletes it. Siblings do not
//! overlap when they are made. But `/web` and `/mail` share files after `mv /web /mail/web`, and through hard links.

use super::call::Call;
use crate::kernel_cache::refresher::devices_of_descriptors;
use bytes::Bytes;
use fuser::{Errno, INodeNo};
use keelfs_fs::Ino;
use keelfs_proxy::ask;
use std::fmt::Display;

impl Call {
    /// `ESTALE` if the mounted directory has left its path for a place where it overlaps a sibling.
    pub(super) async fn check_moved_root(&self) -> Result<(), Errno> {
        let Some(siblings) = &self.mounted.siblings else { return Ok(()) };
        let Some(path) = self.path_of(self.mounted.root.ino()).await? else { return Ok(()) };
        siblings.moved_to(&path).map_or(Ok(()), |other| Err(self.refuse_overlap(&path, other.display())))
    }

    /// `ESTALE` if this directory was moved out of a mount that has siblings. A working directory or a bind mount still
    /// leads to it, and so may one of a sibling, wherever the directory is now.
    pub(super) async fn check_moved_directory(&self, directory: Ino) -> Result<(), Errno> {
        if !self.mounted.siblings.as_ref().is_some_and(|siblings| siblings.may_exist()) {
            return Ok(());
        }
        // Unlike the path, the parents are usually cached.
        let mut ancestor = directory;
        while ancestor != self.mounted.root.ino() {
            if ancestor == Ino::ROOT {
                let Some(path) = self.path_of(directory).await? else { return Ok(()) };
                return Err(self.refuse_overlap(&path, "another mount of this machine"));
            }
            ancestor = match self.ask(ask::parent(ancestor)).await {
                Err(Errno::ENOENT | Errno::ESTALE) => return Ok(()),
                parent => parent?.ino,
            };
        }
        self.current_ino(INodeNo::ROOT).await.map(drop)
    }

    /// `None`: the directory was deleted, and so is empty.
    async fn path_of(&self, directory: Ino) -> Result<Option<Bytes>, Errno> {
        match self.ask(ask::path(directory)).await {
            Err(Errno::ENOENT | Errno::ESTALE) => Ok(None),
            path => path.map(Some),
        }
    }

    fn refuse_overlap(&self, path: &[u8], other: impl Display) -> Errno {
        let message = format!(
            "a directory of this mount was moved to {}, so {other} may show the same files, and `mv` or `cp` between the \
             two mounts could destroy them: use the new path, or move the directory back",
            path.escape_ascii()
        );
        self.mounted.warnings.warn("overlap", message);
        Errno::ESTALE
    }

    /// `EBUSY` if the caller, which empties this file, has it open through a sibling, as `cp` has its source.
    pub(super) fn check_not_emptying_source(&self, ino: Ino) -> Result<(), Errno> {
        let Some(siblings) = self.mounted.siblings.as_ref().filter(|siblings| siblings.may_exist()) else {
            return Ok(());
        };
        let mut others = devices_of_descriptors(self.tid, ino).filter(|device| Some(*device) != self.mounted.device);
        if !others.any(|device| siblings.devices().contains(&device)) {
            return Ok(());
        }
        let message = "cannot empty a file that the same program has open through another mount, because a copy of the \
                       file onto itself would destroy it";
        self.mounted.warnings.warn("same-file", message);
        Err(Errno::EBUSY)
    }
}
