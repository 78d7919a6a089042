//! `unlink` and `rmdir`: find the inode at the name, check the caller's right to remove it, and send the command.
//!
//! In a sticky directory, that right depends on the inode at the name, and another mount may replace the inode after
//! the check. So the command contains the inode that the mount has seen, and the cluster refuses it as `Raced` if the
//! name has another by then. That makes it [safe](super) for the first try to use the *nearest* state, that of the
//! connected node, which may be stale. After `Raced`, the removal begins again with a linearizable lookup.

use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate;
use crate::operations::call::{Call, typed};
use crate::operations::paths::ChangedName;
use fuser::Errno;
use keelfs_fs::{Attributes, Command, Ino, Location, Query, Refusal};
use keelfs_proxy::ask;
use keelfs_proxy::{Failure, Freshness};
use std::ffi::OsStr;

/// What a removal expects at the name.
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
        let mut freshness = Freshness::Nearest;
        loop {
            let seen = self.find(&location, freshness).await?;
            self.check_remove(parent, &seen).await?;
            // `run_unlink` awaits the command, and keeps the kernel's link count right if the inode has other names.
            let removed = self.run_unlink(&seen, self.try_submit(remove_command(&location, seen.ino, removal))).await;
            match removed {
                Err(Failure::Refused(Refusal::Raced)) if !self.is_past_deadline() => {
                    freshness = Freshness::Linearizable;
                }
                Err(failure) => return Err(of_failure(&failure, CallKind::Change)),
                Ok(_) => {
                    // The kernel drops its cached name itself. So the mount only ends its *grants*, its records that
                    // the kernel may cache the name.
                    self.update_name_grants(&[ChangedName::Dropped(&location)]).await;
                    return Ok(());
                }
            }
        }
    }

    /// The inode at a name that a change is about to use. If the nearest state lacks the name, another mount may just
    /// have created it, so it is then looked up linearizably.
    pub(super) async fn find(&self, location: &Location, freshness: Freshness) -> Result<Attributes, Errno> {
        if freshness == Freshness::Nearest
            && let Some(found) = self.find_nearest(location).await
        {
            return Ok(found);
        }
        self.ask_for_change(ask::lookup(location.parent, location.name.clone())).await
    }

    /// The inode at a name in the nearest state. `None`: that state lacks the name, or the query has failed.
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
