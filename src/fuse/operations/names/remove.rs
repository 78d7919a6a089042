//! `unlink` and `rmdir`: find the inode at the name, check the caller's right to remove it, and send a command that
//! expects this inode. If the cluster refuses the command as `Raced`, begin again.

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
                    self.update_name_grants(&[ChangedName { at: &location, moves_to: None }]).await;
                    return Ok(());
                }
            }
        }
    }

    /// The inode at a name that a change is about to use. If the nearest state does not have the name, it is looked up
    /// linearizably.
    pub(super) async fn find(&self, location: &Location, freshness: Freshness) -> Result<Attributes, Errno> {
        if freshness == Freshness::Nearest
            && let Some(found) = self.find_nearest(location).await
        {
            return Ok(found);
        }
        self.ask_for_change(ask::lookup(location.parent, location.name.clone())).await
    }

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
