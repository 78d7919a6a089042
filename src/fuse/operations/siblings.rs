//! Protects the files that a mount and one of its [siblings](crate::Siblings) both show.
//!
//! Programs take such a file for two, so `cp` of the file onto itself empties it, and `mv` deletes it. Siblings do not
//! overlap when they are made. But `/web` and `/mail` share files after `mv /web /mail/web`, and through hard links.

use super::call::Call;
use crate::kernel_cache::refresher::devices_of_descriptors;
use fuser::Errno;
use keelfs_fs::Ino;
use keelfs_proxy::ask;

impl Call {
    /// `ESTALE` if the mounted directory has left its path for a place where it overlaps a sibling.
    pub(super) async fn check_moved_root(&self) -> Result<(), Errno> {
        let Some(siblings) = &self.mounted.siblings else { return Ok(()) };
        let path = match self.ask(ask::path(self.mounted.root.ino())).await {
            // The directory was deleted, and so is empty.
            Err(Errno::ENOENT | Errno::ESTALE) => return Ok(()),
            path => path?,
        };
        let Some(other) = siblings.moved_to(&path) else { return Ok(()) };
        let message = format!(
            "the mounted directory was moved to {}, so {} shows the same files, and `mv` or `cp` between the two mounts \
             could destroy them: move the directory back, or unmount one of the two",
            path.escape_ascii(),
            other.display()
        );
        self.mounted.warnings.warn("overlap", message);
        Err(Errno::ESTALE)
    }

    /// `EBUSY` if the caller, which empties this file, has it open through a sibling, as `cp` has its source.
    pub(super) fn check_not_emptying_source(&self, ino: Ino) -> Result<(), Errno> {
        let Some(siblings) = &self.mounted.siblings else { return Ok(()) };
        let siblings = siblings.devices();
        if siblings.is_empty() || !devices_of_descriptors(self.tid, ino).any(|device| siblings.contains(&device)) {
            return Ok(());
        }
        let message = "cannot empty a file that the same program has open through another mount, because a copy of the \
                       file onto itself would destroy it";
        self.mounted.warnings.warn("same-file", message);
        Err(Errno::EBUSY)
    }
}
