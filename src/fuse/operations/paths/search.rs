//! Delays the reply with a directory's attributes while a cached name in that directory is in doubt.

use crate::kernel_cache::names::{CachedNames, GrantId};
use crate::operations::call::Call;
use keelfs_fs::{Attributes, FileKind};

impl Call {
    /// The kernel continues to resolve a path only after the reply with the directory's attributes.
    pub async fn wait_until_names_are_current(&self, parent: &Attributes) {
        let Some(names) = self.mounted.kernel.names() else { return };
        if parent.kind != FileKind::Directory {
            return;
        }

        let kernel_has_permissions = self.inodes().note_attributes_then(parent, |inode| inode.has_known_permissions());
        let has_lease = self.proxy().has_lease();

        // The kernel may discard this reply, and permit a search by the old permissions. The mount repeats that check
        // at each lookup, but a cached name causes no lookup. So all cached names must expire first.
        if !kernel_has_permissions {
            let all = names.grants().in_directory(parent.ino);
            // Boxed: most requests do not wait.
            return Box::pin(names.wait_until_ended(all)).await;
        }

        // Without a lease, the mount hears of no changes, so all names are in doubt.
        let doubted =
            if has_lease { names.grants().doubted_in(parent.ino) } else { names.grants().in_directory(parent.ino) };
        if !doubted.is_empty() {
            Box::pin(self.wait_until_right_or_ended(names, doubted)).await;
        }
    }

    async fn wait_until_right_or_ended(&self, names: &CachedNames, doubted: Vec<GrantId>) {
        let check_each = async {
            for id in &doubted {
                let Some(name) = names.grants().get(*id).cloned() else { continue };
                if !self.is_right(&name).await {
                    names.wait_until_ended(vec![*id]).await;
                }
            }
        };
        // A check can take long, for example if the inode is delegated to a mount that has died.
        tokio::select! {
            biased;
            () = check_each => {}
            () = names.wait_until_ended(doubted.clone()) => {}
        }
    }
}
