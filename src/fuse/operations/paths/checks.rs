//! Checks whether a name may be cached, and whether a cached name is still right.
//!
//! The reply to a lookup may let the kernel cache the name, or that the name does not exist, for 40 ms. The mount
//! records this permission as a *grant*. A grant cannot be taken back, so another client's change of the name must
//! [wait until the grant has expired](super).
//!
//! The mount records the grant first, and only then checks the name. In the other order, a change could arrive between
//! the two steps, find no grant, and not wait.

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
        // Cache no name in a *contended* directory, where a change has lately had to wait for a cached name to expire.
        if names.policy().is_contended(parent, Instant::now()) {
            return false;
        }
        let are_node_ids_unique =
            self.has_one_node_id(parent) && name.found.is_none_or(|ino| self.has_one_node_id(ino));
        if !are_node_ids_unique {
            return false;
        }
        // The kernel must have the parent's current permissions, because a cached name causes no lookup that the mount
        // could check.
        let has_known_permissions = self.inodes().with(parent, |inode| inode.has_known_permissions()).unwrap_or(false);
        if !has_known_permissions {
            return false;
        }

        // The name must not have changed since the lookup. While the proxy has a *lease*, it hears of every change, and
        // drops the affected answers from its cache. So the answer to the lookup must still be there.
        let is_unchanged = self.proxy().has_lease() && self.cached(&lookup_query(&name.at)).is_some();
        is_unchanged && self.is_right(&name).await
    }

    /// Whether a new lookup confirms what the kernel caches: the inode at the name, or that the name does not exist.
    pub(super) async fn is_right(&self, name: &CachedName) -> bool {
        let CachedName { at, found: cached_ino } = name;
        match self.ask(ask::lookup(at.parent, at.name.clone())).await {
            Ok(current) => *cached_ino == Some(current.ino) && self.kernel_has_permissions_of(&current).await,
            Err(Errno::ENOENT) => cached_ino.is_none(),
            Err(_) => false,
        }
    }

    /// Record the `current` attributes, and say whether the kernel has their mode, owner and link count. Calls such as
    /// `chmod` use the kernel's values, which only a new lookup would update. An inode with an ACL never passes,
    /// because nothing shows whether a cached ACL is current.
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

    /// Whether the kernel knows this inode under exactly one *node id*, its number in FUSE requests, and is not moving
    /// it to another parent. A directory that another mount has moved can get a second node id.
    ///
    /// This is also false for the root of a mount of a subdirectory: another directory can take over that path, and the
    /// root's node id with it, without any change of this inode.
    pub(super) fn has_one_node_id(&self, ino: Ino) -> bool {
        self.mounted.kernel.directory_nodes().has_one_stable_node(ino) && !self.mounted.root.is_followed(ino)
    }
}

/// Whether the name leads to `.snapshots`, or lies below it. An *alias* is the kernel's number for an inode there.
fn is_of_snapshots(at: &Location) -> bool {
    at.name.as_bytes() == SNAPSHOTS || is_alias(at.parent) || at.parent.snapshot().is_some()
}

pub fn lookup_query(at: &Location) -> Query {
    Query::Lookup { parent: at.parent, name: at.name.clone() }
}
