//! Updates the mount's record of the kernel's cached names when this mount changes names.
//!
//! The reply to a lookup may let the kernel cache the name for 40 ms. The mount cannot make the kernel drop a name
//! early. So it records each such permission as a [*grant*](super), to know which names the kernel may be using.
//!
//! The kernel applies most changes of this mount to its cached names itself. For example, after `mv a b` it caches `b`
//! for the time that `a` had left. So the grant of `a` must end, and `b` needs one.
//!
//! A reply takes effect in the kernel only when the thread that has asked runs again, and *processes* the reply. That
//! is when the 40 ms of a lookup begin, and when the kernel applies a change to its cached names.

use super::checks::lookup_query;
use crate::kernel_cache::names::{CachedNames, GrantId};
use crate::operations::call::Call;
use keelfs_fs::{Ino, Location};

/// What the kernel does with its cached name when a change of this mount creates, removes or renames that name.
#[derive(Clone, Copy)]
pub enum ChangedName<'a> {
    /// The kernel drops what it has cached of the name, or replaces it.
    Dropped(&'a Location),
    /// The kernel moves the cached name, with its remaining cache time.
    Moved { from: &'a Location, to: &'a Location },
}

impl Call {
    /// Update the grants of the names that this request has changed. Call this before the reply.
    ///
    /// The request must not fail afterwards, because the kernel would then keep names whose grants have ended.
    pub async fn update_name_grants(&self, changed: &[ChangedName<'_>]) {
        let Some(names) = self.mounted.kernel.names() else { return };
        let mut grants = Vec::new();
        for &change in changed {
            let (ChangedName::Dropped(at) | ChangedName::Moved { from: at, .. }) = change;
            let ids = names.grants().of_name(at.parent, &at.name);
            grants.extend(ids.into_iter().map(|id| (id, change)));
        }
        if !grants.is_empty() {
            Box::pin(self.move_and_end_grants(names, grants)).await;
        }
    }

    /// End these grants when the caller has processed its reply. The grant of a moved name is copied first.
    async fn move_and_end_grants(&self, names: &CachedNames, grants: Vec<(GrantId, ChangedName<'_>)>) {
        let mut ids: Vec<GrantId> = grants.iter().map(|(id, _)| *id).collect();
        // The reply to an earlier lookup of the name may still be unprocessed. If its thread ran only after this
        // change, the kernel would cache the outdated name for another 40 ms.
        names.wait_until_processed(ids.clone()).await;

        for (id, change) in grants {
            if let ChangedName::Moved { to, .. } = change {
                self.copy_grant(names, id, to).await;
            }
        }

        // The kernel normally knows a directory under one *node id*, its number in FUSE requests. A directory that
        // another mount has moved can have several, and the kernel may cache a name under each. This change updates
        // only one of those copies. So the grants in such a directory must stay until they expire.
        ids.retain(|id| self.has_one_node_id(id.parent));
        names.end_with_reply(ids, self.caller());
    }

    /// Copy a grant to the name `to`, which gets the remaining cache time of the renamed name.
    ///
    /// A lookup lets the kernel cache a name only after some checks (`may_cache`), and the new name must pass them too.
    /// But after a rename, the kernel caches the new name in any case. So if the checks fail, this delays the reply
    /// until the cache time has run out.
    async fn copy_grant(&self, names: &CachedNames, id: GrantId, to: &Location) {
        let Some(copy) = names.grants().copy(id, to) else { return };
        // The query brings the new name into the proxy's cache, where `may_cache` looks for it.
        let passes_checks = async { self.query(lookup_query(to)).await.is_ok() && self.may_cache(names, copy).await };
        tokio::select! {
            biased;
            true = passes_checks => {}
            () = names.wait_until_ended(vec![copy]) => {}
        }
    }

    /// Wait until the kernel caches no name in this directory. That prepares a change of names that the kernel does not
    /// learn of, such as a transaction.
    pub async fn wait_until_no_name_is_cached(&self, directory: Ino) {
        if let Some(names) = self.mounted.kernel.names() {
            Box::pin(names.vacate(directory)).await;
        }
    }
}
