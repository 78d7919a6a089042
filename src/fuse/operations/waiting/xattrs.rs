//! `getxattr` and `listxattr`, which must answer for the mount's root even during an outage.
//!
//! A last known ACL may grant a permission that another mount has revoked since, so a caller that gets a last known
//! answer is marked as [unchecked](super::unchecked).

use super::substitute::KeepWaiting;
use crate::callers::rights::READ;
use crate::operations::call::Call;
use crate::operations::permissions::ACCESS_LIST;
use crate::outage::{Outage, RootXattr};
use bytes::Bytes;
use fuser::{Errno, INodeNo};
use keelfs_fs::Ino;
use keelfs_proxy::ask;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// `ls -l` reads these attributes. The kernel also reads the ACL before it lets a user other than the owner open the
/// mount point.
pub(super) const REMEMBERED_XATTRS: [&str; 3] = [ACCESS_LIST, "system.posix_acl_default", "security.selinux"];

impl Call {
    pub async fn get_xattr(&self, inode: INodeNo, name: &OsStr) -> Result<Bytes, Errno> {
        let ino = self.ino(inode);
        // Reading `user.*` needs the permission to read the inode.
        if name.as_bytes().starts_with(b"user.") {
            let is_unchecked = self.take_unchecked(ino);
            if is_unchecked {
                Box::pin(self.check_current_access(ino, READ)).await?;
            }
        }
        match REMEMBERED_XATTRS.into_iter().find(|remembered| name == *remembered) {
            Some(name) => self.remembered_xattr(inode, RootXattr::Value(name)).await,
            None => self.xattr(ino, name).await,
        }
    }

    pub async fn list_xattrs(&self, inode: INodeNo) -> Result<Bytes, Errno> {
        Ok(self.visible_xattr_names(&self.remembered_xattr(inode, RootXattr::Names).await?))
    }

    async fn remembered_xattr(&self, inode: INodeNo, asked: RootXattr) -> Result<Bytes, Errno> {
        let ino = self.ino(inode);
        let Some(outage) = self.mounted.outage.as_ref().filter(|_| inode == INodeNo::ROOT) else {
            return self.current_xattr(ino, asked).await;
        };
        // An error such as "no such attribute" is an answer too, so both futures yield the whole `Result`.
        let current = async {
            let answer = self.current_xattr(ino, asked).await;
            outage.note_root_xattr(asked, &answer);
            Ok(answer)
        };
        let last_known = async |outage: &Outage| {
            let answer = outage.last_root_xattr(asked).ok_or(KeepWaiting)?;
            self.mark_unchecked(outage, ino)?;
            Ok(answer)
        };
        Box::pin(self.current_or_substitute(current, last_known)).await?
    }

    async fn current_xattr(&self, ino: Ino, asked: RootXattr) -> Result<Bytes, Errno> {
        match asked {
            RootXattr::Names => self.ask(ask::list_xattrs(ino)).await,
            RootXattr::Value(name) => self.xattr(ino, name.as_ref()).await,
        }
    }
}

pub(super) fn question(asked: RootXattr, ino: Ino) -> ask::Ask<Bytes> {
    match asked {
        RootXattr::Names => ask::list_xattrs(ino),
        RootXattr::Value(name) => ask::xattr(ino, name.into()),
    }
}
