//! `unlink` and `rmdir`, under the invariants of the [parent module](super).

use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate;
use crate::operations::call::{Call, typed};
use crate::operations::paths::ChangedName;
use fuser::Errno;
use keelfs_fs::{Attributes, Command, Ino, Location, Query, Refusal};
use keelfs_proxy::ask;
use keelfs_proxy::{Failure, Freshness};
use std::ffi::OsStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    File,
    Directory,
}

impl Call {
    pub async fn remove(&self, parent: Ino, name: &OsStr, removal: Removal) -> Result<(), Errno> {
        let location = translate::location(parent, name)?;
        // For a file, the lookup has made this check. The name of a directory may be cached.
        if removal == Removal::Directory && self.mounted.siblings.is_some() {
            Box::pin(self.check_moved_directory(parent)).await?;
        }
        self.check_removal_keeps_target(&location).await?;
        let mut freshness = Freshness::Nearest;
        loop {
            let seen = self.find(&location, freshness).await?;
            self.check_remove(parent, &seen).await?;
            let removed = self.run_unlink(&seen, self.try_submit(remove_command(&location, seen.ino, removal))).await;
            match removed {
                Err(Failure::Refused(Refusal::Raced)) if !self.is_past_deadline() => {
                    freshness = Freshness::Linearizable;
                }
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
                Ok(_) => {
                    self.record_removal(&seen, &location);
                    self.update_name_grants(&[ChangedName::Dropped(&location)]).await;
                    return Ok(());
                }
            }
        }
    }

    /// `removed`: the inode as it was before it lost the name.
    pub(super) fn record_removal(&self, removed: &Attributes, at: &Location) {
        self.inodes().and_then(removed.ino, |inode| inode.shared_names().map(|names| names.note_removal(at)));
        if removed.nlink == 1 {
            self.mounted.files.failed_renames().remove(removed.ino);
        }
    }

    /// If the nearest state lacks the name, another mount may just have created it.
    pub(super) async fn find(&self, location: &Location, freshness: Freshness) -> Result<Attributes, Errno> {
        if freshness == Freshness::Nearest
            && let Some(found) = self.find_nearest(location).await
        {
            return Ok(found);
        }
        self.ask_for_change(ask::lookup(location.parent, location.name.clone())).await
    }

    /// `None`: the nearest state lacks the name, or the query has failed.
    pub(super) async fn find_nearest(&self, location: &Location) -> Option<Attributes> {
        let query = Query::Lookup { parent: location.parent, name: location.name.clone() };
        let answer = self.proxy().peek(query, self.deadline).await.ok()?;
        typed(answer).ok()
    }
}

fn remove_command(location: &Location, seen: Ino, removal: Removal) -> Command {
    let Location { parent, name } = location.clone();
    let expected = Some(seen);
    match removal {
        Removal::File => Command::Unlink { parent, name, expected },
        Removal::Directory => Command::RemoveDirectory { parent, name, expected },
    }
}
