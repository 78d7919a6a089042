//! Decides whether the kernel may cache the result of a lookup, and if so, records the grant.
//!
//! The kernel may cache a name for 40 ms, and the mount cannot make it drop the name earlier. So the mount records each
//! cached name as a [*grant*](super). If the name changes, the mount keeps the kernel from using it until the grant has
//! expired. A name therefore gets a grant only if two conditions hold:
//!
//! * The mount will hear of each change of the name.
//! * The mount can tell when the 40 ms are over.
//!
//! The second condition is the hard one. The 40 ms begin only when the *caller*, the thread that has made the lookup,
//! runs again and *processes* the reply. Until then the reply is *late*. The kernel does not report the processing, so
//! the mount waits for one of three *proofs*: the caller has sent another request, has gone to sleep, or has run in
//! user mode.

use crate::kernel_cache::names::{CachedName, CachedNames};
use crate::operations::call::Call;
use keelfs_base::proc;
use keelfs_fs::{Attributes, FileKind, Ino, Location};
use std::sync::Arc;
use std::time::Instant;

impl Call {
    /// Prepare the reply to a lookup that has `found` an inode, and try to record a grant for its name. Returns whether
    /// the name has got the grant, so that the kernel may cache it.
    pub async fn try_grant_name(&self, at: Location, found: &Attributes) -> bool {
        let Some(names) = self.mounted.kernel.names() else { return false };
        // This must precede `note_lookup`, because the answer depends on whether this is the inode's first lookup.
        let may_sleep = self.may_sleep_on_reply(found);
        let is_directory = found.kind == FileKind::Directory;

        // Only a *stable* name is cached:
        // * The inode has no other name. The mount would not know that a change through that name concerns this one.
        // * The inode has not moved lately. A late reply for a directory's former name moves the directory back there.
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

    /// As [`Call::try_grant_name`], for a lookup that has found nothing. The kernel can cache that too.
    pub async fn try_grant_absence(&self, at: Location) -> bool {
        let Some(names) = self.mounted.kernel.names() else { return false };
        let name = CachedName { at, found: None };
        if !is_worth_caching(names, &name) || !self.proxy().has_lease() {
            return false;
        }
        let can_prove_processing = !self.has_several_threads();
        can_prove_processing && self.grant_and_check(names, name).await
    }

    /// Record a grant, and remove it again unless the kernel may cache the name. Returns whether the grant stays.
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

    /// Whether the caller may go to sleep while it is still processing a reply with this inode. For example, at the
    /// first lookup of an inode, the kernel may wait for memory for that inode. The mount would mistake that sleep for
    /// proof that the 40 ms have begun. Also true if the mount has no record of the inode.
    fn may_sleep_on_reply(&self, found: &Attributes) -> bool {
        let is_open = self.is_open(found);
        self.inodes().with(found.ino, |inode| inode.may_delay_lookup(is_open)).unwrap_or(true)
    }

    /// Whether the caller's process may have several threads.
    ///
    /// Two of the three proofs may never come for such a caller. Its time in user mode is unknown, because the kernel
    /// shows only the sum for all threads. And the caller may never sleep. That leaves its next request.
    ///
    /// The mount can force that request only if the lookup has found a directory. The mount then lets the kernel cache
    /// the name but not the attributes, so the caller must ask for them to continue its path.
    pub fn has_several_threads(&self) -> bool {
        !proc::is_only_thread(self.tid)
    }
}

/// Record this lookup, and say whether the name is in repeated use, and unlikely to be changed by other clients.
fn is_worth_caching(names: &CachedNames, name: &CachedName) -> bool {
    names.policy().note_lookup(name, Instant::now())
}

/// Wait until the grants have ended that this directory has under other names than `at`.
///
/// Say that another mount has renamed `a/d` to `b/d`, which a lookup has found. The kernel allows a directory only one
/// name, so it moves its cached `a/d` to `b/d`. Without this wait, a late reply for `a/d` could be processed after that
/// move. The kernel would then cache `b/d` for 40 ms, although `b/d` has no grant.
async fn wait_for_former_names(names: &CachedNames, directory: Ino, at: &Location) {
    let old = names.grants().elsewhere(directory, at);
    Box::pin(names.wait_until_ended(old)).await;
}
