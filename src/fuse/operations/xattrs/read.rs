//! Reads and lists extended attributes, and reads the targets of symbolic links.

use super::names::{NIGHTLY_PREFIX, full_name};
use crate::callers::rights;
use crate::operations::call::Call;
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{AclKind, Ino};
use keelfs_proxy::ask;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

impl Call {
    /// Every value for the kernel must come from here, because this method records whether the kernel may have cached
    /// an ACL of the inode.
    pub async fn xattr(&self, ino: Ino, name: &OsStr) -> Result<Bytes, Errno> {
        let is_acl = AclKind::named(name.as_bytes()).is_some();
        if is_acl {
            self.inodes().with(ino, |inode| inode.begin_acl_read());
        }
        let value = self.ask(ask::xattr(ino, full_name(name))).await;
        if is_acl && value.is_err() {
            self.inodes().with(ino, |inode| inode.end_empty_acl_read());
        }
        value
    }

    /// As on other file systems, `trusted.*` is listed only for callers who may read it, because programs that copy
    /// files fail if they cannot read a listed attribute.
    pub fn visible_xattr_names(&self, stored: &[u8]) -> Bytes {
        let names = without(NIGHTLY_PREFIX, stored);
        let public = without(b"trusted.", &names);
        // Reading the caller's capabilities is slow, and `ls -l` lists the names of each file.
        if public == names || rights::is_administrator(self.tid, self.credentials) { names } else { public }
    }

    pub async fn read_link(&self, ino: Ino) -> Result<Bytes, Errno> {
        self.ask(ask::read_link(ino)).await
    }
}

/// Each name is followed by NUL.
fn without(prefix: &[u8], names: &[u8]) -> Bytes {
    let kept = names.split_inclusive(|&byte| byte == 0).filter(|name| !name.starts_with(prefix));
    Bytes::from(kept.collect::<Vec<_>>().concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusted_names_are_hidden_from_users() {
        assert_eq!(without(b"trusted.", b"user.a\0trusted.b\0user.trusted.c\0").as_ref(), b"user.a\0user.trusted.c\0");
        assert_eq!(without(b"trusted.", b"").as_ref(), b"");
    }
}
