//! Updates the grants when this mount changes names.
//!
//! The kernel applies most of these changes to its cached names itself. For example, after `mv a b` it caches `b` for
//! the time that `a` had left. So the grant of `a` must end, and `b` needs one.

use super::checks::lookup_query;
use crate::kernel_cache::names::{CachedNames, GrantId};
use crate::operations::call::Call;
use keelfs_fs::{Ino, Location};

/// What the kernel does with its cached name at a change of this mount.
#[derive(Clone, Copy)]
pub enum ChangedName<'a> {
    /// It drops or replaces the name.
    Dropped(&'a Location),
    /// It moves the name, with its remaining cache time.
    Moved { from: &'a Location, to: &'a Location },
}

impl Call {
    /// Call this before the reply. The request must not fail afterwards, because the kernel would then keep names whose
    /// grants have ended.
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

    async fn move_and_end_grants(&self, names: &CachedNames, grants: Vec<(GrantId, ChangedName<'_>)>) {
        let mut ids: Vec<GrantId> = grants.iter().map(|(id, _)| *id).collect();
        // If the reply to an earlier lookup were processed only after this change, the kernel would cache the outdated
        // name.
        names.wait_until_processed(ids.clone()).await;

        for (id, change) in grants {
            if let ChangedName::Moved { to, .. } = change {
                self.copy_grant(names, id, to).await;
            }
        }

        // The kernel may cache a name under each node id of a directory, and this change updates only one of them. So
        // the grants in a directory with several ids must stay until they expire.
        ids.retain(|id| self.has_one_node_id(id.parent));
        names.end_with_reply(ids, self.caller());
    }

    /// The new name must pass the checks of a lookup too. But the kernel caches it in any case, so if the checks fail,
    /// this delays the reply until the cache time has run out.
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

    /// This prepares a change of names that the kernel does not learn of, such as a transaction.
    pub async fn wait_until_no_name_is_cached(&self, directory: Ino) {
        if let Some(names) = self.mounted.kernel.names() {
            Box::pin(names.vacate(directory)).await;
        }
    }
}
