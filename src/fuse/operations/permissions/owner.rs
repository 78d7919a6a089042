//! Checks the changes that only the owner of an inode, or an administrator, may make.
//!
//! The kernel makes [most such checks](super) itself. The mount adds those for which the kernel may use an outdated
//! owner, those that some kernels skip, and those for attributes whose meaning only keelfs knows.

use crate::callers::rights;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{AttributeChanges, Attributes, Command, FileKind, Ino, TimeChange};

/// The id that the kernel assigns to no user. It stands in for a caller that has no id, and for root in a write that
/// must clear the set-ID bits.
pub const NOBODY: u32 = u32::MAX;

impl Call {
    /// For a call such as `fchmod`, the kernel compares the caller with the owner that it last saw. Without this check,
    /// a former owner could still give others access to the file.
    pub async fn check_set_attributes(&self, ino: Ino, changes: &AttributeChanges) -> Result<(), Errno> {
        let AttributeChanges { mode, uid, gid, size: _, atime, mtime } = changes;
        let sets_owner = uid.is_some() || gid.is_some();
        // Whoever may write to a file may set its times to "now".
        let sets_times = [atime, mtime].into_iter().any(|time| matches!(time, Some(TimeChange::To(_))));
        let is_reserved_for_owner = sets_owner || mode.is_some() || sets_times;
        if self.credentials.uid == 0 || !is_reserved_for_owner {
            return Ok(());
        }
        let file = self.attributes(ino).await?;
        if sets_owner && rights::may_change_owner(self.tid, self.credentials, &file) {
            Ok(())
        } else {
            self.check_owner(&file)
        }
    }

    /// `EPERM` unless the caller owns the file, or has the owner's rights. `file` must be the current attributes.
    pub fn check_owner(&self, file: &Attributes) -> Result<(), Errno> {
        let uid = self.credentials.uid;
        let is_owner = uid == 0 || uid == file.uid || rights::may_act_as_owner(self.tid, self.credentials, file);
        if is_owner { Ok(()) } else { Err(Errno::EPERM) }
    }

    /// [`Call::check_owner`] lets root pass in any case, because the kernel has already checked root's capability. This
    /// function is for changes that only keelfs reserves for the owner, so that the kernel has not made that check.
    pub fn check_owner_strictly(&self, file: &Attributes) -> Result<(), Errno> {
        let is_owner = self.credentials.uid == file.uid
            || rights::may_act_as_owner(self.tid, self.credentials, file)
            || rights::is_unknown_root(self.tid, self.credentials);
        if is_owner { Ok(()) } else { Err(Errno::EPERM) }
    }

    /// Check a change of an attribute `user.keelfs.*` that is made under its short name `keelfs.*`.
    ///
    /// Everybody may write to a symbolic link, and to a directory such as `/tmp`. The kernel therefore restricts
    /// `user.*` on links and on sticky directories, but it does not know the short name. Without this check, every user
    /// could let the links of others expire, or set a time to live for new files in `/tmp`.
    pub async fn check_change_by_short_name(&self, ino: Ino) -> Result<(), Errno> {
        let attributes = self.attributes(ino).await?;
        let is_open_to_all = match attributes.kind {
            FileKind::Symlink => true,
            FileKind::Directory => attributes.mode & libc::S_ISVTX != 0,
            _ => false,
        };
        if is_open_to_all { self.check_owner_strictly(&attributes) } else { Ok(()) }
    }

    /// Linux 6.1 skips its own check of `security.*` if the security module `bpf` is active, as on Debian
    /// (`security_inode_setxattr`). Any user could then change the access lists that Samba stores there. Root needs no
    /// capability here, because overlayfs copies attributes for root in a container.
    pub fn check_security_change(&self) -> Result<(), Errno> {
        let is_allowed = self.credentials.uid == 0 || rights::is_administrator(self.tid, self.credentials);
        if is_allowed { Ok(()) } else { Err(Errno::EPERM) }
    }

    /// The state machine lets only root change a quota. As on other file systems, root in a container needs
    /// `CAP_SYS_ADMIN` too.
    pub fn check_quota_change(&self, command: &Command) -> Result<(), Errno> {
        match command {
            Command::SetQuota { .. } if !rights::is_administrator(self.tid, self.credentials) => Err(Errno::EPERM),
            _ => Ok(()),
        }
    }
}
