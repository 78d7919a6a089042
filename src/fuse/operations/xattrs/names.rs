//! Tells apart the names of extended attributes: virtual names, stored names, and the two names of ACLs.
//!
//! Other file systems refuse a short name such as `keelfs.ttl`, so a script notices if its path is not on keelfs.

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
/// The kernel checks these names after `security.` by rules of their own, and may change them on behalf of a caller
/// without privileges.
const KERNEL_NAMES: [&[u8]; 4] = [b"capability", b"selinux", b"ima", b"evm"];

/// The two names of ACLs must be handled before this is asked.
pub fn is_supported(name: &OsStr) -> bool {
    let name = name.as_bytes();
    let is_stored = STORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    is_stored || syntax::virtual_name(name).is_some()
}

/// Each name in the list is followed by NUL.
pub fn lists_acl(names: &[u8]) -> bool {
    names.split(|&byte| byte == 0).any(|name| AclKind::named(name).is_some())
}

/// The security module Smack has its own rules too.
pub fn needs_administrator(name: &[u8]) -> bool {
    let Some(name) = name.strip_prefix(b"security.") else { return false };
    !KERNEL_NAMES.contains(&name) && !name.starts_with(b"SMACK64")
}

/// The name that the cluster knows: a short name `keelfs.*` becomes `user.keelfs.*`.
pub fn full_name(name: &OsStr) -> Bytes {
    match syntax::virtual_name(name.as_bytes()) {
        Some(word) => Bytes::from([VIRTUAL_PREFIX, word].concat()),
        None => Bytes::copy_from_slice(name.as_bytes()),
    }
}
