//! Checks that the caller may remove or rename the entries of a directory.

use crate::abi::errno::{CallKind, of_failure};
use crate::callers::mounts::{self, MountPoint};
use crate::callers::rights::{self, EXECUTE, WRITE};
use crate::operations::call::{Call, typed};
use fuser::Errno;
use keelfs_fs::{Attributes, FileKind, Ino, Query, Step};
use keelfs_proxy::ask;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

impl Call {
    /// For a sticky directory, the kernel has checked the file that it saw at the name, but another mount may have
    /// replaced that file since.
    ///
    /// The error is `ESTALE`, which makes the kernel look up the name and check again. The kernel retries only once, so
    /// the error must rest on current attributes.
    pub async fn check_remove(&self, directory: Ino, file: &Attributes) -> Result<(), Errno> {
        let uid = self.credentials.uid;
        if uid == 0 || uid == file.uid {
            return Ok(());
        }

        // A stale state is enough to permit the removal, because the kernel has already checked the directory. It is
        // not enough to refuse it.
        let peeked = self.proxy().peek(Query::Attributes { ino: directory }, self.deadline).await;
        let peeked = peeked.map_err(|failure| of_failure(&failure, CallKind::Change)).and_then(typed)?;
        if !is_restricted(&peeked, file, uid) || rights::may_override_sticky(self.tid, self.credentials, file) {
            return Ok(());
        }

        let directory = self.ask_for_change(ask::attributes(directory)).await?;
        let file = self.ask_for_change(ask::attributes(file.ino)).await?;
        if is_restricted(&directory, &file, uid) { Err(Errno::ESTALE) } else { Ok(()) }
    }

    /// The caller must have the rights to take the steps of the transaction with `rename(2)` and `unlink(2)`. A
    /// transaction arrives as an extended attribute, so the kernel has checked only that the caller may write.
    pub async fn check_entries_change(&self, ino: Ino, steps: &[Step]) -> Result<(), Errno> {
        let directory = self.ask_for_change(ask::attributes(ino)).await?;
        if directory.kind != FileKind::Directory {
            return Err(Errno::ENOTDIR);
        }
        if directory.mode & libc::S_ISVTX != 0 {
            self.check_owner_strictly(&directory)?;
        }
        self.check_access(&directory, WRITE | EXECUTE).await?;

        let mount_points = mounts::mount_points_in(self.tid, self.mounted.device);
        for at in steps.iter().flat_map(Step::locations) {
            let file = match self.ask_for_change(ask::lookup(ino, at.name.clone())).await {
                Err(Errno::ENOENT) => continue,
                found => found?,
            };
            self.check_sticky_file(&directory, &file)?;
            self.check_no_mount_point(ino, OsStr::from_bytes(at.name.as_bytes()), &mount_points).await?;
        }
        Ok(())
    }

    /// Each file of a transaction needs this check, although the directory has passed: in a user namespace, the
    /// caller's capability covers only the inodes whose ids are mapped there.
    pub(super) fn check_sticky_file(&self, directory: &Attributes, file: &Attributes) -> Result<(), Errno> {
        if !is_restricted(directory, file, self.credentials.uid) {
            return Ok(());
        }
        let has_capability = rights::may_override_sticky(self.tid, self.credentials, file)
            || rights::is_unknown_root(self.tid, self.credentials);
        if has_capability { Ok(()) } else { Err(Errno::EPERM) }
    }

    /// A mount point cannot be removed or renamed.
    async fn check_no_mount_point(
        &self,
        directory: Ino,
        name: &OsStr,
        mount_points: &[MountPoint],
    ) -> Result<(), Errno> {
        for point in mount_points {
            let may_be_here = match point {
                MountPoint::Path(path) => path.ends_with(name) && self.may_be_parent_of(directory, path).await,
                MountPoint::NameOnly(last_name) => last_name.as_os_str() == name,
            };
            if may_be_here {
                return Err(Errno::EBUSY);
            }
        }
        Ok(())
    }

    /// `path` begins at the top directory of this mount. If its parent cannot be looked up, the answer is yes, to be
    /// safe.
    async fn may_be_parent_of(&self, directory: Ino, path: &Path) -> bool {
        let Some(parent) = path.parent() else { return true };
        let mut parts: Vec<&[u8]> = self.mounted.root.path.iter().map(|name| name.as_bytes()).collect();
        parts.push(parent.as_os_str().as_bytes());
        let parent_in_tree = parts.join(&b'/');
        match self.ask_for_change(ask::resolve(&parent_in_tree)).await {
            Ok(found) => found.ino == directory,
            Err(_) => true,
        }
    }
}

/// Whether the sticky bit of the directory prevents an unprivileged user from removing this file.
fn is_restricted(directory: &Attributes, file: &Attributes, uid: u32) -> bool {
    directory.mode & libc::S_ISVTX != 0 && ![directory.uid, file.uid].contains(&uid)
}
