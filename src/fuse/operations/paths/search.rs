//! Delays the reply with a directory's attributes while a cached name in that directory may be wrong.
//!
//! The kernel may cache a name for 40 ms. The mount records that permission as a [*grant*](super), and cannot revoke
//! it. A name is *in doubt* once the mount has heard of a change that touches it. Before the kernel uses a cached name,
//! it checks the permission to search the directory, and while a name is in doubt it must ask the mount for that.
//!
//! For example, another mount has just replaced `etc/app.conf`. To resolve that path, the kernel first asks for the
//! attributes of `etc`. The mount replies only when the old name has expired, so the kernel looks the name up again.

use crate::kernel_cache::names::{CachedNames, GrantId};
use crate::operations::call::Call;
use keelfs_fs::{Attributes, FileKind};

impl Call {
    /// Before a reply with the attributes of a directory, wait until the kernel has no outdated name in it. The kernel
    /// continues to resolve a path only after this reply.
    pub async fn wait_until_names_are_current(&self, parent: &Attributes) {
        // On some mounts, the kernel caches no names at all.
        let Some(names) = self.mounted.kernel.names() else { return };
        if parent.kind != FileKind::Directory {
            return;
        }

        // Record the directory's new attributes, and then ask whether the kernel already has their permissions.
        let kernel_has_permissions = self.inodes().note_attributes_then(parent, |inode| inode.has_known_permissions());
        let has_lease = self.proxy().has_lease();

        // If the directory has new permissions, all its cached names must expire first. The kernel may still permit a
        // search by the old permissions, because it discards this reply if anything else updates the attributes first.
        // So the mount repeats the permission check at each lookup. But a cached name causes no lookup, and would
        // escape that check.
        if !kernel_has_permissions {
            let all = names.grants().in_directory(parent.ino);
            // The waits are boxed to keep the future of each request small, because most requests do not wait.
            return Box::pin(names.wait_until_ended(all)).await;
        }

        // Without a lease, the mount hears of no changes, so all names are in doubt.
        let doubted =
            if has_lease { names.grants().doubted_in(parent.ino) } else { names.grants().in_directory(parent.ino) };
        if !doubted.is_empty() {
            Box::pin(self.wait_until_right_or_ended(names, doubted)).await;
        }
    }

    /// Wait until each name in doubt has expired, or a new lookup has shown that what the kernel caches is still right.
    async fn wait_until_right_or_ended(&self, names: &CachedNames, doubted: Vec<GrantId>) {
        let check_each = async {
            for id in &doubted {
                let Some(name) = names.grants().get(*id).cloned() else { continue };
                if !self.is_right(&name).await {
                    names.wait_until_ended(vec![*id]).await;
                }
            }
        };
        // A check can take long, for example if the inode is delegated to a mount that has died. So also stop when all
        // the names have expired.
        tokio::select! {
            biased;
            () = check_each => {}
            () = names.wait_until_ended(doubted.clone()) => {}
        }
    }
}
