//! Keeps the [names that the kernel caches](crate::kernel_cache::names) current.
//!
//! The kernel may cache a name for 40 ms, and the mount records each such permission as a *grant*. The mount cannot
//! make the kernel drop a name early. So once the mount has heard of a change of the name or its inode, the grant is
//! *in doubt*, and the mount keeps the kernel from using the name. The rules apply at three moments:
//!
//! * [`Call::after_lookup`] decides whether the kernel may cache the result of a lookup.
//! * [`Call::before_search`] delays the reply with a directory's attributes while a name in it may be wrong. For
//!   example, another mount has just replaced `etc/app.conf`. To resolve that path, the kernel first asks for the
//!   attributes of `etc`. It gets them when the old name has expired, and so looks the name up again.
//! * [`Call::after_name_change`] updates the grants after a change of this mount, such as a rename, which the kernel
//!   applies to its cached names itself.
//!
//! The 40 ms begin only when the caller, the thread that has made the lookup, runs again and *processes* the reply. A
//! *late reply* is one that is still unprocessed, and so can make a name valid even after the name has been changed.
//! The kernel does not report the processing. So the mount waits for [proof](crate::callers::threads): the caller has
//! sent another request, has gone to sleep, or has run in user mode.

use super::call::Call;
use super::xattrs::lists_acl;
use crate::files::alias::{SNAPSHOTS, is_alias};
use crate::kernel_cache::names::{CachedName, CachedNames, GrantId};
use fuser::Errno;
use keelfs_base::proc;
use keelfs_fs::{Attributes, FileKind, Ino, Location, Query};
use keelfs_proxy::ask;
use std::time::Instant;

/// A name that a change of this mount has created, removed or renamed.
pub struct ChangedName<'a> {
    pub at: &'a Location,
    /// The name to which the kernel moves it.
    pub moves_to: Option<&'a Location>,
}

impl Call {
    /// Before a reply with the attributes of a directory, wait until the kernel has no outdated name in it. The kernel
    /// continues to resolve a path only after this reply.
    pub async fn before_search(&self, parent: &Attributes) {
        let Some(names) = self.mounted.kernel.names() else { return };
        if parent.kind != FileKind::Directory {
            return;
        }

        // Record the directory's new attributes, and then ask whether the kernel already has their permissions.
        let kernel_has_permissions = self.inodes().note_attributes_then(parent, |inode| inode.has_known_permissions());
        let has_lease = self.proxy().has_lease();

        // If the directory has new permissions, the kernel may discard this reply, and permit a search by the old ones.
        // So the mount checks each lookup again. But a cached name causes no lookup, so all names must expire first.
        if !kernel_has_permissions {
            let all = names.grants().in_directory(parent.ino);
            // Such futures are boxed in this file, because most requests do not need them.
            return Box::pin(names.wait_until_ended(all)).await;
        }

        // Without a lease, the mount hears of no changes, so all names are in doubt.
        let doubted =
            if has_lease { names.grants().doubted_in(parent.ino) } else { names.grants().in_directory(parent.ino) };
        if !doubted.is_empty() {
            Box::pin(self.wait_until_right_or_ended(names, doubted)).await;
        }
    }

    /// Wait until each of these names has proved right, or its grant has ended.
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

    /// Prepare the reply to a lookup. Returns whether the kernel may cache the result.
    pub async fn after_lookup(&self, at: Location, found: Option<&Attributes>) -> bool {
        let Some(names) = self.mounted.kernel.names() else { return false };
        // Some replies can put the caller to sleep while it is still processing them. For example, at the first lookup
        // of an inode, the kernel may wait for memory for that inode. The mount would mistake that sleep for proof that
        // the 40 ms have begun, so such a reply may not cache the name. Nor may it if the mount has no record of the
        // inode. Ask before `note_lookup` below, after which the lookup no longer seems to be the first.
        let may_sleep = found.is_some_and(|found| {
            let is_open = self.is_open(found);
            self.inodes().with(found.ino, |inode| inode.may_delay_lookup(is_open)).unwrap_or(true)
        });

        // A name is cached only if it is stable. The inode must have no other name, through which it could change
        // without putting this name in doubt. And it must not have moved lately, or a late reply could move it back.
        if let Some(found) = found {
            let has_stable_name = self.inodes().with(found.ino, |inode| inode.note_lookup(&at)).unwrap_or(false);
            if !has_stable_name {
                if found.kind == FileKind::Directory {
                    // Say that another mount has renamed `a/d` to `b/d`, which this lookup has found. The kernel allows
                    // a directory only one name, so it moves its cached `a/d` to `b/d`. A late reply for `a/d` would
                    // then give its 40 ms to `b/d`, which has no grant. So wait until the grants of `a/d` have ended.
                    let old = names.grants().elsewhere(found.ino, &at);
                    Box::pin(names.wait_until_ended(old)).await;
                }
                return false;
            }
        }

        let name = CachedName { at, found: found.map(|found| found.ino) };
        let is_wanted = names.policy().note_lookup(&name, Instant::now());
        if !is_wanted || may_sleep || !self.proxy().has_lease() {
            return false;
        }
        // If the caller's process has several threads, only names of directories are cached (`has_several_threads`).
        let is_directory = found.is_some_and(|found| found.kind == FileKind::Directory);
        if !is_directory && self.has_several_threads() {
            return false;
        }

        // Record the grant first, and then check the name. In the other order, a change between the two steps would
        // find no grant, and the kernel would cache the old name.
        let Some(id) = names.grant(name, self.caller()) else { return false };
        let may_cache = Box::pin(self.may_cache(names, id)).await;
        if !may_cache {
            names.grants().remove(id);
        }
        may_cache
    }

    /// Whether the caller's process may have several threads.
    ///
    /// The kernel shows only the sum of the times that such threads have spent in user mode. So if the caller goes on
    /// computing without a sleep, only its next request proves that it has processed a reply. The mount can force that
    /// request only for a directory: it lets the kernel cache the name but not the attributes, which the caller needs
    /// to continue its path.
    pub fn has_several_threads(&self) -> bool {
        !proc::is_only_thread(self.tid)
    }

    /// Prepare the reply to a change of this mount, after which the kernel updates these names itself. The request must
    /// not fail afterwards, because the kernel would then keep names whose grants have ended.
    pub async fn after_name_change(&self, changed: &[ChangedName<'_>]) {
        let Some(names) = self.mounted.kernel.names() else { return };
        let mut grants = Vec::new();
        for ChangedName { at, moves_to } in changed {
            let ids = names.grants().of_name(at.parent, &at.name);
            grants.extend(ids.into_iter().map(|id| (id, *moves_to)));
        }
        if !grants.is_empty() {
            Box::pin(self.follow_kernel(names, grants)).await;
        }
    }

    /// End these grants when the caller has processed its reply. Each grant comes with the name to which the kernel
    /// moves its cached name, if the change is a rename.
    async fn follow_kernel(&self, names: &CachedNames, grants: Vec<(GrantId, Option<&Location>)>) {
        let mut ids: Vec<GrantId> = grants.iter().map(|(id, _)| *id).collect();
        // A late reply to an earlier lookup would let the kernel cache the name for another 40 ms after this change. So
        // wait until those replies are processed.
        names.wait_until_processed(ids.clone()).await;

        // The kernel gives the remaining cache time of a renamed name to the new name, which therefore needs a grant.
        // The mount cannot prevent that caching, but can delay the reply to the rename. So unless the new name passes
        // `may_cache`, wait until its cache time has run out.
        for (id, to) in grants {
            let Some(to) = to else { continue };
            let Some(moved) = names.grants().copy(id, to) else { continue };
            // The query brings the new name into the proxy's cache, where `may_cache` looks for it.
            let is_kept = async { self.query(lookup(to)).await.is_ok() && self.may_cache(names, moved).await };
            tokio::select! {
                biased;
                true = is_kept => {}
                () = names.wait_until_ended(vec![moved]) => {}
            }
        }

        // If another mount has moved a name's parent, the kernel may know that parent under several FUSE node ids, and
        // cache the name under each. It updates the name under only one id, so such a grant stays until it expires.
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

    /// Whether the kernel may cache the name of a grant that was just recorded.
    async fn may_cache(&self, names: &CachedNames, id: GrantId) -> bool {
        let Some(name) = names.grants().get(id).cloned() else { return false };
        let parent = name.at.parent;
        // No name is cached that leads to `.snapshots`, or lies below it. (An *alias* is the kernel's number for an
        // inode there.) Nor is a name in a *contended* directory, where a change has lately had to wait for a name.
        let is_of_snapshots = name.at.name.as_bytes() == SNAPSHOTS || is_alias(parent) || parent.snapshot().is_some();
        if is_of_snapshots || names.policy().is_contended(parent, Instant::now()) {
            return false;
        }
        // The kernel must know both inodes under one node id each, and must have the parent's current permissions.
        if !self.has_one_node(parent) || name.found.is_some_and(|ino| !self.has_one_node(ino)) {
            return false;
        }
        let has_known_permissions = self.inodes().with(parent, |inode| inode.has_known_permissions()).unwrap_or(false);
        if !has_known_permissions {
            return false;
        }

        // Under a lease, the proxy drops a cached answer as soon as it hears of a change that touches the answer. So if
        // the proxy still has the answer to this lookup, the mount has heard of no change of the name.
        let is_unchanged = self.proxy().has_lease() && self.cached(&lookup(&name.at)).is_some();
        is_unchanged && self.is_right(&name).await
    }

    /// Whether the cached name is right: it leads where the kernel thinks, and the kernel has the inode's current mode,
    /// owner and link count. Those matter because calls such as `chmod` use the kernel's values, which only a new
    /// lookup would update. An inode with an ACL never passes, because nothing shows whether a cached ACL is current.
    async fn is_right(&self, name: &CachedName) -> bool {
        let CachedName { at, found } = name;
        let current = self.ask(ask::lookup(at.parent, at.name.clone())).await;
        let Some(ino) = *found else { return current == Err(Errno::ENOENT) };
        let Some(current) = current.ok().filter(|current| current.ino == ino) else { return false };
        let is_known = self.inodes().with(ino, |inode| {
            inode.note_attributes(&current);
            inode.has_known_permissions() && !inode.may_have_acl()
        });
        is_known == Some(true) && self.ask(ask::list_xattrs(ino)).await.is_ok_and(|names| !lists_acl(&names))
    }

    /// Whether the kernel knows this inode under exactly one FUSE node id, and is not moving it to another parent. This
    /// is false for the root of a mount of a subdirectory, which another directory can replace without any change of
    /// this inode.
    fn has_one_node(&self, ino: Ino) -> bool {
        self.mounted.kernel.directory_nodes().has_one_stable_node(ino) && !self.mounted.root.is_followed(ino)
    }
}

fn lookup(at: &Location) -> Query {
    Query::Lookup { parent: at.parent, name: at.name.clone() }
}
