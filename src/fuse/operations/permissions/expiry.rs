//! Checks that an expiry deletes only what the caller could remove.
//!
//! An expiry arrives as an extended attribute, so the kernel has checked only that the caller may write. The caller
//! gets only an error number, so each refusal is logged with its reason.

use crate::callers::rights::{self, EXECUTE, WRITE};
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Attributes, ExpiryChange, FileKind, Ino};
use keelfs_proxy::ask;

impl Call {
    pub async fn check_expiry_change(&self, ino: Ino, expiry: ExpiryChange) -> Result<(), Errno> {
        if expiry.sets_deadline() { self.check_may_expire(ino).await } else { Ok(()) }
    }

    /// `EPERM` unless the caller may remove the file.
    pub async fn check_may_expire(&self, ino: Ino) -> Result<(), Errno> {
        if rights::may_remove_anything(self.tid, self.credentials) {
            return Ok(());
        }
        match Box::pin(self.check_removable(ino)).await {
            Err(Errno::EPERM | Errno::EACCES) => {
                let why =
                    format!("user {} cannot set an expiry without the right to remove the file", self.credentials.uid);
                Err(self.refuse(Errno::EPERM, &why))
            }
            // The file has lost its name since the first query.
            Err(Errno::ENOENT) => Err(Errno::ESTALE),
            checked => checked,
        }
    }

    async fn check_removable(&self, ino: Ino) -> Result<(), Errno> {
        let file = self.ask_for_change(ask::attributes(ino)).await?;
        // The state machine refuses a deleted file, with an error that says so.
        if file.nlink == 0 {
            return Ok(());
        }
        // No query tells the directories of further names. They were made for a file that was going to expire.
        if has_several_names(&file) {
            self.check_owner_strictly(&file)?;
        }
        let directory = self.ask_for_change(ask::parent(ino)).await?;
        self.check_access(&directory, WRITE | EXECUTE).await?;
        self.check_sticky_file(&directory, &file)
    }

    /// An expiry removes no entries, so it would never end such a directory. The state machine accepts it, because a
    /// restore must bring back the expiry of a directory that got its entries later.
    pub async fn check_has_no_entries(&self, ino: Ino) -> Result<(), Errno> {
        if self.ask_for_change(ask::attributes(ino)).await?.kind != FileKind::Directory {
            return Ok(());
        }
        let (from_start, one_entry) = (0, 1);
        if self.ask_for_change(ask::read_directory(ino, from_start, one_entry)).await?.entries.is_empty() {
            return Ok(());
        }
        let why = "cannot set an expiry on a directory with entries, which it would not delete; move the directory into \
                   one that has a keelfs.default-ttl";
        Err(self.refuse(Errno::ENOTEMPTY, why))
    }

    /// A `default-ttl` deletes the files that other users create later, whatever their permissions are. Even its end
    /// may do so, because it leaves these files to an outer folder.
    pub fn check_may_set_default_ttl(&self) -> Result<(), Errno> {
        if self.private_owner().is_some() || rights::may_remove_anything(self.tid, self.credentials) {
            return Ok(());
        }
        let why = format!("user {} cannot change a default-ttl; ask root to do so", self.credentials.uid);
        Err(self.refuse(Errno::EPERM, &why))
    }

    /// For the result of a command that sets an expiry.
    pub fn explain_expiry_error(&self, errno: Errno) -> Errno {
        if errno != Errno::EMLINK {
            return errno;
        }
        let why = "cannot set an expiry on a file with several hard links, because all of them would be deleted; remove \
                   the other names, or copy the file";
        self.refuse(errno, why)
    }

    fn refuse(&self, errno: Errno, why: &str) -> Errno {
        self.mounted.warnings.warn(why, why);
        errno
    }
}

fn has_several_names(file: &Attributes) -> bool {
    file.kind != FileKind::Directory && file.nlink > 1
}
