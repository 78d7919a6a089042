//! Decides whether the kernel may cache the result of a lookup, and if so, records the grant. A name gets a grant only
//! if the mount will hear of each change of the name, and will get a proof that its cache time has begun.

use crate::kernel_cache::names::{CachedName, CachedNames};
use crate::operations::call::Call;
use keelfs_base::proc;
use keelfs_fs::{Attributes, FileKind, Ino, Location};
use std::sync::Arc;
use std::time::Instant;

impl Call {
    /// Returns whether the name has got a grant, so that the kernel may cache it.
    pub async fn try_grant_name(&self, at: Location, found: &Attributes) -> bool {
        let Some(names) = self.mounted.kernel.names() else { return false };
        // This must precede `note_lookup`, because the answer depends on whether this is the inode's first lookup.
        let may_sleep = self.may_sleep_on_reply(found);
        let is_directory = found.kind == FileKind::Directory;

        let has_stable_name = self.inodes().with(found.ino, |inode| inode.note_lookup(&at)).unwrap_or(false);
        if !has_stable_name {
            if is_directory {
                wait_for_former_names(names, found.ino, &at).await;
            }
            return false;
        }

        let name = CachedName { at, found: Some(found.ino) };
        // Only a lookup notices that the directory of a file was moved into a sibling.
        let needs_lookups =
            !is_directory && self.mounted.siblings.as_ref().is_some_and(|siblings| siblings.may_exist());
        if !is_worth_caching(names, &name) || may_sleep || needs_lookups {
            return false;
        }
        // Without a lease, the mount would not hear of a change.
        if !self.proxy().has_lease() {
            return false;
        }
        let can_prove_processing = is_directory || !self.has_several_threads();
        can_prove_processing && self.grant_and_check(names, name).await
    }

    pub async fn try_grant_absence(&self, at: Location) -> bool {
        let Some(names) = self.mounted.kernel.names() else { return false };
        let name = CachedName { at, found: None };
        if !is_worth_caching(names, &name) || !self.proxy().has_lease() {
            return false;
        }
        let can_prove_processing = !self.has_several_threads();
        can_prove_processing && self.grant_and_check(names, name).await
    }

    /// Returns whether the grant stays.
    async fn grant_and_check(&self, names: &Arc<CachedNames>, name: CachedName) -> bool {
        // Record the grant first, and then check the name. In the other order, a change between the two steps would
        // find no grant, and the kernel would cache the old name.
        let Some(id) = names.grant(name, self.caller()) else { return false };
        let may_cache = Box::pin(self.may_cache(names, id)).await;
        if !may_cache {
            names.grants().remove(id);
        }
        may_cache
    }

    fn may_sleep_on_reply(&self, found: &Attributes) -> bool {
        let is_open = self.is_open(found);
        self.inodes().with(found.ino, |inode| inode.may_delay_lookup(is_open)).unwrap_or(true)
    }

    /// Such a caller may never sleep, and its time in user mode is unknown. So the only proof is its next request,
    /// which the mount can force only if the lookup has found a directory.
    pub fn has_several_threads(&self) -> bool {
        !proc::is_only_thread(self.tid)
    }
}

fn is_worth_caching(names: &CachedNames, name: &CachedName) -> bool {
    names.policy().note_lookup(name, Instant::now())
}

/// Say that another mount has renamed `a/d` to `b/d`, which a lookup has found. The kernel moves its cached `a/d` to
/// `b/d`. If a reply for `a/d` were processed after that move, the kernel would cache `b/d` without a grant.
async fn wait_for_former_names(names: &CachedNames, directory: Ino, at: &Location) {
    let old = names.grants().elsewhere(directory, at);
    Box::pin(names.wait_until_ended(old)).await;
}
