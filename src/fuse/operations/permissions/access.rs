//! Checks the permission to read, write or execute an inode, as the kernel would with current attributes. Root, whom a
//! mode does not normally restrict, is exempt from repeated checks.

use crate::abi::translate::OPENS_TO_EXECUTE;
use crate::callers::rights::{self, EXECUTE, READ, WRITE};
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Attributes, Credentials, Ino};
use std::ffi::OsStr;

pub const ACCESS_LIST: &str = "system.posix_acl_access";

impl Call {
    /// `EACCES` unless the caller has the permission bits `wanted`, by the mode, the access list or a capability.
    pub async fn check_access(&self, inode: &Attributes, wanted: u32) -> Result<(), Errno> {
        let list = match self.xattr(inode.ino, OsStr::new(ACCESS_LIST)).await {
            Err(Errno::NO_XATTR) => None,
            list => Some(list?),
        };
        if rights::may_access(self.tid, self.credentials, inode, list.as_deref(), wanted) {
            Ok(())
        } else {
            Err(Errno::EACCES)
        }
    }

    /// Check the permissions again if somebody else has changed them.
    pub async fn check_new_permissions(&self, ino: Ino, wanted: u32) -> Result<(), Errno> {
        if self.credentials.uid == 0 {
            return Ok(());
        }
        let if_changed = self.inodes().and_then(ino, |inode| inode.has_new_permissions.then_some(inode.newest));
        let Some(inode) = if_changed else { return Ok(()) };
        self.check_access(&inode, wanted).await
    }

    /// For a caller that the kernel has admitted by the [last known](crate::operations::waiting) permissions.
    pub async fn check_current_access(&self, directory: Ino, wanted: u32) -> Result<(), Errno> {
        if self.credentials.uid == 0 {
            return Ok(());
        }
        self.check_access(&self.attributes(directory).await?, wanted).await
    }
}

pub fn wanted_by_open(flags: i32) -> u32 {
    let wanted = match flags & libc::O_ACCMODE {
        _ if flags & OPENS_TO_EXECUTE != 0 => EXECUTE,
        libc::O_RDONLY => READ,
        libc::O_WRONLY => WRITE,
        _ => READ | WRITE,
    };
    if flags & libc::O_TRUNC != 0 { wanted | WRITE } else { wanted }
}

/// Whether the mode permits the open, whatever supplementary groups the caller has.
pub fn mode_permits_open(file: &Attributes, caller: Credentials, flags: i32) -> bool {
    let wanted = wanted_by_open(flags);
    let grants = |bits: u32| bits & wanted == wanted;
    let owner_may = grants(file.mode >> 6);
    let group_may = grants(file.mode >> 3);
    let others_may = grants(file.mode);
    if caller.uid == file.uid {
        owner_may
    } else if caller.gid == file.gid {
        group_may
    } else {
        group_may && others_may
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::attributes;

    /// A race must not open a file that the kernel would have refused.
    #[test]
    fn an_open_needs_a_mode_that_permits_it_for_all_groups() {
        let file = |mode| Attributes { mode, uid: 10, gid: 20, ..attributes() };
        let (owner, member, other) =
            (Credentials { uid: 10, gid: 99 }, Credentials { uid: 11, gid: 20 }, Credentials { uid: 11, gid: 21 });
        assert!(mode_permits_open(&file(0o600), owner, libc::O_RDWR));
        assert!(!mode_permits_open(&file(0o066), owner, libc::O_RDONLY));
        assert!(mode_permits_open(&file(0o640), member, libc::O_RDONLY));
        assert!(!mode_permits_open(&file(0o640), member, libc::O_WRONLY));
        assert!(!mode_permits_open(&file(0o606), other, libc::O_RDONLY), "may be a member of the refused group");
        assert!(mode_permits_open(&file(0o644), other, libc::O_RDONLY));
        let root = Credentials { uid: 0, gid: 0 };
        assert!(!mode_permits_open(&file(0o600), root, libc::O_RDONLY), "root may lack the capability");
    }
}
