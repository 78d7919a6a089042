//! Checks that the caller may remove or rename the entries of a directory, or let a file expire.

use crate::abi::errno::{CallKind, of_failure};
use crate::callers::mounts::{self, MountPoint};
use crate::callers::rights::{self, EXECUTE, WRITE};
use crate::operations::call::{Call, typed};
use fuser::Errno;
use keelfs_fs::{Attributes, ExpiryChange, FileKind, Ino, Query, Step};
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

    pub async fn check_expiry_change(&self, ino: Ino, expiry: ExpiryChange) -> Result<(), Errno> {
        match expiry {
            ExpiryChange::Keep | ExpiryChange::Clear => Ok(()),
            ExpiryChange::After { .. } | ExpiryChange::At { .. } | ExpiryChange::InsideAt { .. } => {
                self.check_may_expire(ino).await
            }
        }
    }

    /// `EPERM` unless the caller owns the file, or may remove it. An expiry removes all names of a file, but it arrives
    /// as an extended attribute, so the kernel has checked only that the caller may write.
    pub async fn check_may_expire(&self, ino: Ino) -> Result<(), Errno> {
        let file = self.ask_for_change(ask::attributes(ino)).await?;
        // The state machine refuses a deleted file, with an error that says so.
        if file.nlink == 0 || self.check_owner_strictly(&file).is_ok() {
            return Ok(());
        }
        match Box::pin(self.check_all_names_removable(&file)).await {
            Err(Errno::EPERM | Errno::EACCES) => {
                let message = format!(
                    "user {} cannot set an expiry: that needs the file's owner, or the right to remove its only name",
                    self.credentials.uid
                );
                self.mounted.warnings.warn(&message, &message);
                Err(Errno::EPERM)
            }
            // The file has lost its name since the first query.
            Err(Errno::ENOENT) => Err(Errno::ESTALE),
            checked => checked,
        }
    }

    /// No query tells the directories of further names.
    async fn check_all_names_removable(&self, file: &Attributes) -> Result<(), Errno> {
        if file.kind != FileKind::Directory && file.nlink > 1 {
            return Err(Errno::EPERM);
        }
        let directory = self.ask_for_change(ask::parent(file.ino)).await?;
        self.check_access(&directory, WRITE | EXECUTE).await?;
        self.check_sticky_file(&directory, file)
    }

    /// `EPERM` unless the caller may remove files from each directory below `top`. Otherwise the owner of a home could
    /// make it a folder for temporary files, and so delete the backups that root writes to a directory in it.
    pub async fn check_may_expire_below(&self, top: Ino) -> Result<(), Errno> {
        if rights::is_administrator(self.tid, self.credentials) {
            return Ok(());
        }
        // Each item is a directory, and the position after which its listing continues.
        let mut unlisted = vec![(top, 0)];
        while let Some((directory, after)) = unlisted.pop() {
            let entries = match self.ask_for_change(ask::read_directory(directory, after, ask::PAGE_ENTRIES)).await {
                Err(Errno::ENOENT | Errno::ESTALE) => continue,
                page => page?.entries,
            };
            unlisted.extend(entries.last().map(|last| (directory, last.cookie)));
            for entry in entries.iter().filter(|entry| entry.attributes.kind == FileKind::Directory) {
                if !self.may_remove_all_in(&entry.attributes).await? {
                    let message = format!(
                        "user {} cannot set a default-ttl: that needs the right to remove files from each directory \
                         below, or root",
                        self.credentials.uid
                    );
                    self.mounted.warnings.warn(&message, &message);
                    return Err(Errno::EPERM);
                }
                unlisted.push((entry.attributes.ino, 0));
            }
        }
        Ok(())
    }

    async fn may_remove_all_in(&self, directory: &Attributes) -> Result<bool, Errno> {
        if self.check_owner_strictly(directory).is_ok() {
            return Ok(true);
        }
        match self.check_access(directory, WRITE | EXECUTE).await {
            Ok(()) => Ok(directory.mode & libc::S_ISVTX == 0),
            Err(Errno::EACCES) => Ok(false),
            Err(errno) => Err(errno),
        }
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
    fn check_sticky_file(&self, directory: &Attributes, file: &Attributes) -> Result<(), Errno> {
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
