//! Keeps the [names that the kernel caches](crate::kernel_cache::names) current.

use super::call::Call;
use super::xattrs::lists_acl;
use crate::files::alias::{SNAPSHOTS, is_alias};
use crate::kernel_cache::names::{CachedName, CachedNames, GrantId};
use fuser::Errno;
use keelfs_base::proc;
use keelfs_fs::{Attributes, FileKind, Ino, Location, Query};
use keelfs_proxy::ask;
use std::time::Instant;

impl Call {
    /// Wait until the kernel has no outdated name in this directory. A path goes on only after this reply.
    pub async fn before_search(&self, parent: &Attributes) {
        let Some(names) = self.mounted.kernel.names().filter(|_| parent.kind == FileKind::Directory) else { return };
        // After a change of permissions, lookups must reach the mount, which checks them again.
        let has_new_permissions = !self.inodes().learn(parent, |inode| inode.has_known_permissions());
        let doubted = if self.proxy().has_lease() && !has_new_permissions {
            names.grants().doubted_in(parent.ino)
        } else {
            names.grants().in_directory(parent.ino)
        };
        // Boxed: most requests do not need these futures.
        if has_new_permissions {
            Box::pin(names.wait_until_ended(doubted)).await;
        } else if !doubted.is_empty() {
            Box::pin(self.right_or_ended(names, doubted)).await;
        }
    }

    async fn right_or_ended(&self, names: &CachedNames, doubted: Vec<GrantId>) {
        let check_each = async {
            for id in &doubted {
                let Some(name) = names.grants().get(*id).cloned() else { continue };
                if !self.is_right(&name).await {
                    names.wait_until_ended(vec![*id]).await;
                }
            }
        };
        // A check can take long, for example if a mount has died with the inode's delegation.
        tokio::select! {
            biased;
            () = check_each => {}
            () = names.wait_until_ended(doubted.clone()) => {}
        }
    }

    /// Prepare the reply to a lookup. Returns whether the kernel may cache the result.
    pub async fn after_lookup(&self, at: Location, found: Option<&Attributes>) -> bool {
        let Some(names) = self.mounted.kernel.names() else { return false };
        let may_sleep = found.is_some_and(|found| {
            let is_open = self.is_open(found);
            self.inodes().with(found.ino, |inode| inode.may_delay_lookup(is_open)) != Some(false)
        });
        if let Some(found) = found
            && self.inodes().with(found.ino, |inode| inode.note_lookup(&at)) != Some(true)
        {
            if found.kind == FileKind::Directory {
                // The kernel may be about to move the directory. A late reply would give its time to the new name.
                let old = names.grants().elsewhere(found.ino, &at);
                Box::pin(names.wait_until_ended(old)).await;
            }
            return false;
        }
        let name = CachedName { at, found: found.map(|found| found.ino) };
        let is_wanted = names.policy().note_lookup(&name, Instant::now());
        if !is_wanted || may_sleep || !self.proxy().has_lease() {
            return false;
        }
        let is_directory = found.is_some_and(|found| found.kind == FileKind::Directory);
        if !is_directory && self.has_several_threads() {
            return false;
        }
        let Some(id) = names.grant(name, self.caller()) else { return false };
        let may_cache = Box::pin(self.may_cache(names, id)).await;
        if !may_cache {
            names.grants().remove(id);
        }
        may_cache
    }

    /// Whether the caller may cache a name only if its system call then sends another request. If one of several
    /// [threads](crate::callers::threads) goes on to compute, that request is its only proof of progress. So such a caller
    /// caches only names of directories, whose attributes it needs to continue its path.
    pub fn has_several_threads(&self) -> bool {
        !proc::is_only_thread(self.tid)
    }

    /// Prepare the reply to a change of this mount, after which the kernel updates these names itself. Each name comes
    /// with the name to which it moves. The request must not fail afterwards.
    pub async fn after_name_change(&self, changed: &[(&Location, Option<&Location>)]) {
        let Some(names) = self.mounted.kernel.names() else { return };
        let mut grants = Vec::new();
        for (from, to) in changed {
            grants.extend(names.grants().of_name(from.parent, &from.name).into_iter().map(|id| (id, *to)));
        }
        if !grants.is_empty() {
            Box::pin(self.follow_kernel(names, grants)).await;
        }
    }

    async fn follow_kernel(&self, names: &CachedNames, grants: Vec<(GrantId, Option<&Location>)>) {
        let mut ids: Vec<GrantId> = grants.iter().map(|(id, _)| *id).collect();
        // A late reply would give its time to the changed name.
        names.wait_until_processed(ids.clone()).await;
        for (id, to) in grants {
            let Some(to) = to else { continue };
            let Some(moved) = names.grants().copy(id, to) else { continue };
            let is_kept = async { self.query(lookup(to)).await.is_ok() && self.may_cache(names, moved).await };
            tokio::select! {
                biased;
                true = is_kept => {}
                () = names.wait_until_ended(vec![moved]) => {}
            }
        }
        // The kernel updates only one of several copies of a directory.
        ids.retain(|id| self.has_one_node(id.parent));
        names.end_with_reply(ids, self.caller());
    }

    /// Prepare a change of names in this directory that the kernel does not learn of.
    pub async fn before_hidden_change(&self, directory: Ino) {
        if let Some(names) = self.mounted.kernel.names() {
            Box::pin(names.vacate(directory)).await;
        }
    }

    /// The grant is recorded first, because only a later change is certain to find it.
    async fn may_cache(&self, names: &CachedNames, id: GrantId) -> bool {
        let Some(name) = names.grants().get(id).cloned() else { return false };
        let parent = name.at.parent;
        let is_of_snapshots = name.at.name.as_bytes() == SNAPSHOTS || is_alias(parent) || parent.snapshot().is_some();
        let is_suitable = !is_of_snapshots
            && !names.policy().is_contended(parent, Instant::now())
            && self.has_one_node(parent)
            && name.found.is_none_or(|ino| self.has_one_node(ino))
            && self.inodes().with(parent, |inode| inode.has_known_permissions()) == Some(true);
        // An answer is in memory only if no change of it has been announced.
        is_suitable
            && self.proxy().has_lease()
            && self.cached(&lookup(&name.at)).is_some()
            && self.is_right(&name).await
    }

    /// Whether the name leads where the kernel thinks, and a lookup would bring the kernel no new owner or ACL.
    async fn is_right(&self, CachedName { at, found }: &CachedName) -> bool {
        let current = self.ask(ask::lookup(at.parent, at.name.clone())).await;
        let Some(ino) = *found else { return current == Err(Errno::ENOENT) };
        let Some(current) = current.ok().filter(|current| current.ino == ino) else { return false };
        let is_known = self.inodes().with(ino, |inode| {
            inode.learn(&current);
            inode.has_known_permissions() && !inode.may_have_acl()
        });
        is_known == Some(true) && self.ask(ask::list_xattrs(ino)).await.is_ok_and(|names| !lists_acl(&names))
    }

    /// The root of a mount of a subdirectory can become another directory without any change of this one.
    fn has_one_node(&self, ino: Ino) -> bool {
        self.mounted.kernel.directory_nodes().has_one_stable_node(ino) && !self.mounted.root.is_followed(ino)
    }
}

fn lookup(at: &Location) -> Query {
    Query::Lookup { parent: at.parent, name: at.name.clone() }
}
