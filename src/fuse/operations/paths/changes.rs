//! Updates the mount's record of the kernel's cached names when this mount changes names.
//!
//! The reply to a lookup may let the kernel cache the name for 40 ms. That time begins only when the thread that has
//! asked runs again, and *processes* the reply. The mount cannot make the kernel drop a name early. So it records each
//! such permission as a [*grant*](super), to know which names the kernel may be using.
//!
//! The kernel applies most changes of this mount to its cached names itself. For example, after `mv a b` it caches `b`
//! for the time that `a` had left. So the grant of `a` must end, and `b` needs one.

use super::checks::lookup_query;
use crate::kernel_cache::names::{CachedNames, GrantId};
use crate::operations::call::Call;
use keelfs_fs::{Ino, Location};

/// A name that a change of this mount has created, removed or renamed.
pub struct ChangedName<'a> {
    pub at: &'a Location,
    /// For a rename, the new name, to which the kernel moves its cached name `at`.
    pub moves_to: Option<&'a Location>,
}

impl Call {
    /// Prepare the reply to a change of this mount, after which the kernel updates these names itself. The request must
    /// not fail afterwards, because the kernel would then keep names whose grants have ended.
    pub async fn update_name_grants(&self, changed: &[ChangedName<'_>]) {
        let Some(names) = self.mounted.kernel.names() else { return };
        let mut grants = Vec::new();
        for ChangedName { at, moves_to } in changed {
            let ids = names.grants().of_name(at.parent, &at.name);
            grants.extend(ids.into_iter().map(|id| (id, *moves_to)));
        }
        if !grants.is_empty() {
            Box::pin(self.move_and_end_grants(names, grants)).await;
        }
    }

    /// End these grants when the caller has processed its reply. Each grant comes with the name to which the kernel
    /// moves its cached name, if the change is a rename.
    async fn move_and_end_grants(&self, names: &CachedNames, grants: Vec<(GrantId, Option<&Location>)>) {
        let mut ids: Vec<GrantId> = grants.iter().map(|(id, _)| *id).collect();
        // The reply to an earlier lookup of the name may still be unprocessed. If its thread ran only after this
        // change, the kernel would cache the outdated name for another 40 ms. So wait until those replies are
        // processed.
        names.wait_until_processed(ids.clone()).await;

        // The kernel gives the remaining cache time of a renamed name to the new name, so the grant is copied to the
        // new name. But not every name may be cached: `may_cache` makes the same checks as for a lookup. The mount
        // cannot prevent the caching here. So if the checks fail, it delays the reply to the rename until the time has
        // run out.
        for (id, to) in grants {
            let Some(to) = to else { continue };
            let Some(moved) = names.grants().copy(id, to) else { continue };
            // The query brings the new name into the proxy's cache, where `may_cache` looks for it.
            let is_kept = async { self.query(lookup_query(to)).await.is_ok() && self.may_cache(names, moved).await };
            tokio::select! {
                biased;
                true = is_kept => {}
                () = names.wait_until_ended(vec![moved]) => {}
            }
        }

        // If another mount has moved a name's parent, the kernel may know that parent under several FUSE node ids, and
        // cache the name under each. The kernel applies this change under only one id, and keeps the other copies. So
        // end only the grants whose parent has one id. The others stay until they expire.
        ids.retain(|id| self.has_one_node(id.parent));
        names.end_with_reply(ids, self.caller());
    }

    /// Prepare a change of names in this directory that the kernel does not learn of, such as a transaction. This waits
    /// until the kernel caches no name there.
    pub async fn before_hidden_change(&self, directory: Ino) {
        if let Some(names) = self.mounted.kernel.names() {
            Box::pin(names.vacate(directory)).await;
        }
    }
}
