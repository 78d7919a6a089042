//! Checks whether a name may be cached, and whether a cached name is still right.

use crate::files::alias::{SNAPSHOTS, is_alias};
use crate::kernel_cache::names::{CachedName, CachedNames, GrantId};
use crate::operations::call::Call;
use crate::operations::xattrs::lists_acl;
use fuser::Errno;
use keelfs_fs::{Attributes, Ino, Location, Query};
use keelfs_proxy::ask;
use std::time::Instant;

impl Call {
    /// Whether the kernel may cache the name of a grant that was just recorded.
    pub(super) async fn may_cache(&self, names: &CachedNames, id: GrantId) -> bool {
        let Some(name) = names.grants().get(id).cloned() else { return false };
        let parent = name.at.parent;
        if is_of_snapshots(&name.at) {
            return false;
        }
        if names.policy().is_contended(parent, Instant::now()) {
            return false;
        }
        let are_node_ids_unique =
            self.has_one_node_id(parent) && name.found.is_none_or(|ino| self.has_one_node_id(ino));
        if !are_node_ids_unique {
            return false;
        }
        let has_known_permissions = self.inodes().with(parent, |inode| inode.has_known_permissions()).unwrap_or(false);
        if !has_known_permissions {
            return false;
        }

        // The name must not have changed since the lookup. Under a lease, a change would have dropped the answer from
        // the proxy's cache.
        let is_unchanged = self.proxy().has_lease() && self.cached(&lookup_query(&name.at)).is_some();
        is_unchanged && self.is_right(&name).await
    }

    /// Whether a new lookup confirms what the kernel caches.
    pub(super) async fn is_right(&self, name: &CachedName) -> bool {
        let CachedName { at, found: cached_ino } = name;
        match self.ask(ask::lookup(at.parent, at.name.clone())).await {
            Ok(current) => *cached_ino == Some(current.ino) && self.kernel_has_permissions_of(&current).await,
            Err(Errno::ENOENT) => cached_ino.is_none(),
            Err(_) => false,
        }
    }

    /// Calls such as `chmod` use the kernel's mode, owner and link count, which only a new lookup would update. An
    /// inode with an ACL never passes, because nothing shows whether a cached ACL is current.
    async fn kernel_has_permissions_of(&self, current: &Attributes) -> bool {
        let are_current = self.inodes().with(current.ino, |inode| {
            inode.note_attributes(current);
            inode.has_known_permissions() && !inode.may_have_acl()
        });
        if are_current != Some(true) {
            return false;
        }
        self.ask(ask::list_xattrs(current.ino)).await.is_ok_and(|names| !lists_acl(&names))
    }

    /// This is false for the root of a mount of a subdirectory too: another directory can take over its node id without
    /// any change of this inode.
    pub(super) fn has_one_node_id(&self, ino: Ino) -> bool {
        self.mounted.kernel.directory_nodes().has_one_stable_node(ino) && !self.mounted.root.is_followed(ino)
    }
}

fn is_of_snapshots(at: &Location) -> bool {
    at.name.as_bytes() == SNAPSHOTS || is_alias(at.parent) || at.parent.snapshot().is_some()
}

pub fn lookup_query(at: &Location) -> Query {
    Query::Lookup { parent: at.parent, name: at.name.clone() }
}
