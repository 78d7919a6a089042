//! Whether the mode and the access control list of an inode grant a user some permissions.
//!
//! The kernel normally checks that itself. But it may use attributes that another mount has changed since, so a mount
//! sometimes repeats the check with the current ones.

use super::list::{Acl, Named};
use crate::Attributes;

impl Attributes {
    /// Whether a user has the permissions `wanted` (4 read, 2 write, 1 execute), by the access check algorithm of
    /// acl(5). `list` is the inode's encoded access list.
    pub fn grants(&self, list: Option<&[u8]>, uid: u32, is_in_group: impl Fn(u32) -> bool, wanted: u32) -> bool {
        // `wanted` has only the lowest three bits, so `has` ignores all higher ones.
        let has = |bits: u32| bits & wanted == wanted;
        if uid == self.uid {
            return has(self.mode >> 6);
        }
        // With a list, the group bits of the mode are the mask.
        let group_bits_allow = has(self.mode >> 3);
        let others_allow = has(self.mode);

        // Linux ignores a list whose mask is empty. Parsing does not fail, because the state stores only valid lists.
        let has_group_bits = self.mode & 0o070 != 0;
        let Some(acl) = list.filter(|_| has_group_bits).and_then(|list| Acl::parse(list).ok()) else {
            return if is_in_group(self.gid) { group_bits_allow } else { others_allow };
        };
        if let Some(user) = acl.users.iter().find(|user| user.id == uid) {
            return group_bits_allow && has(user.permissions.into());
        }

        // One of the user's groups must grant all wanted bits. Only a user in none of the groups counts among the
        // others.
        let groups = [Named { id: self.gid, permissions: acl.group }].into_iter().chain(acl.groups);
        let mut is_in_any_group = false;
        let mut any_group_allows = false;
        for group in groups.filter(|group| is_in_group(group.id)) {
            is_in_any_group = true;
            any_group_allows |= has(group.permissions.into());
        }
        if is_in_any_group { group_bits_allow && any_group_allows } else { others_allow }
    }
}
