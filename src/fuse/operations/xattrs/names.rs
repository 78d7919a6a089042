//! Tells apart the three kinds of names of extended attributes:
//!
//! * *Virtual* names, `user.keelfs.*`, are not stored. Reading one computes its value, and setting one usually becomes
//!   a command. Each has an *alias* without `user.`, such as `keelfs.ttl`. Other file systems refuse the alias, so a
//!   script notices if its path is not on keelfs.
//! * *Stored* names are the other ones in `user.*`, `trusted.*` and `security.*`. The cluster keeps their values.
//! * The two names of ACLs are `system.posix_acl_access` and `system.posix_acl_default`.

use bytes::Bytes;
use keelfs_fs::AclKind;
use keelfs_fs::syntax;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

pub const VIRTUAL_PREFIX: &[u8] = b"user.keelfs.";
/// Nightly backups keep their records in attributes of the root with this prefix. Lists omit them, because `rsync -X`
/// deletes each listed attribute of its destination that its source lacks.
pub const NIGHTLY_PREFIX: &[u8] = syntax::NIGHTLY_RECORD_PREFIX.as_bytes();
const STORED_PREFIXES: [&[u8]; 3] = [b"user.", b"trusted.", b"security."];
/// The names after `security.` that the kernel checks by rules of their own. The kernel may change these attributes on
/// behalf of a caller without privileges, so they are exempt from [`needs_administrator`].
const KERNEL_NAMES: [&[u8]; 4] = [b"capability", b"selinux", b"ima", b"evm"];

/// Whether attributes of this name are supported. Callers must handle the two names of ACLs before they ask.
pub fn is_supported(name: &OsStr) -> bool {
    let name = name.as_bytes();
    let is_stored = STORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    is_stored || syntax::virtual_name(name).is_some()
}

/// Whether this list of extended attributes contains an ACL. Each name in the list is followed by NUL.
pub fn lists_acl(names: &[u8]) -> bool {
    names.split(|&byte| byte == 0).any(|name| AclKind::named(name).is_some())
}

/// Whether only an administrator may set or remove this attribute. That holds for all of `security.*`, except for the
/// names for which the kernel or the security module Smack has its own rules.
pub fn needs_administrator(name: &[u8]) -> bool {
    let Some(name) = name.strip_prefix(b"security.") else { return false };
    !KERNEL_NAMES.contains(&name) && !name.starts_with(b"SMACK64")
}

/// The name that the cluster knows: an alias `keelfs.*` becomes `user.keelfs.*`, and other names stay as they are.
pub fn full_name(name: &OsStr) -> Bytes {
    match syntax::virtual_name(name.as_bytes()) {
        Some(word) => Bytes::from([VIRTUAL_PREFIX, word].concat()),
        None => Bytes::copy_from_slice(name.as_bytes()),
    }
}
