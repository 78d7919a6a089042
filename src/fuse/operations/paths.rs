//! Keeps the [names that the kernel caches](crate::kernel_cache::names) current.

use super::call::{Call, typed};
use crate::kernel_cache::names::UnsentNameGrant;
use keelfs_fs::{Attributes, FileKind, Ino, Name, Query};

impl Call {
    /// Wait until the kernel has no outdated name in this directory. A path goes on only after this reply.
    ///
    /// The reply to a lookup need not wait: the kernel may cache new attributes only after it has asked for them alone.
    pub async fn before_search(&self, parent: &Attributes) {
        if parent.kind == FileKind::Directory
            && let Some(names) = self.mounted.kernel.names()
        {
            names.outdated_expired(parent, self.proxy().has_lease()).await;
        }
    }

    /// Prepare the reply to a lookup. `Some`: the kernel may cache the name.
    pub async fn after_lookup(&self, parent: Ino, name: &Name, found: &Attributes) -> Option<UnsentNameGrant> {
        let names = self.mounted.kernel.names().filter(|_| found.kind == FileKind::Directory)?;
        let has_moved = self.inodes().with(found.ino, |inode| {
            inode.note_lookup(parent, name);
            inode.has_moved_lately()
        })?;
        if has_moved {
            // The kernel is about to move the directory. A late reply would give its time to the new name.
            names.directory_expired(found.ino).await;
            return None;
        }
        let before = self.parent_of_cacheable(parent, name, found.ino)?;
        let grant = names.grant(before, name, found.ino, self.tid)?;
        // Only a change after the record is certain to find the grant.
        if self.parent_of_cacheable(parent, name, found.ino) != Some(before) {
            grant.withdraw();
            return None;
        }
        Some(grant)
    }

    /// Prepare the reply to a rename or a removal. The kernel keeps the time of the old name for a new one.
    pub async fn after_name_change(&self, moved: &Attributes) {
        if moved.kind == FileKind::Directory
            && let Some(names) = self.mounted.kernel.names()
        {
            self.inodes().with(moved.ino, |inode| inode.note_rename());
            names.directory_expired(moved.ino).await;
        }
    }

    /// The current attributes of the parent, if the kernel may cache this name of a directory.
    fn parent_of_cacheable(&self, parent: Ino, name: &Name, directory: Ino) -> Option<Attributes> {
        let mounted = &self.mounted;
        let is_suitable = mounted.kernel.inodes().with(directory, |inode| inode.has_busy_stable_name())?
            && mounted.proxy.has_lease()
            && mounted.kernel.places().is_at_rest(directory)
            // Another directory can become the root without any change of this one.
            && !mounted.root.is_followed(parent);
        if !is_suitable {
            return None;
        }
        let current = self.cached_attributes(&Query::Attributes { ino: parent })?;
        let is_known =
            mounted.kernel.inodes().with(parent, |inode| inode.newest == current && inode.has_known_permissions())?;
        (is_known && self.cached_ino(parent, name) == Some(directory)).then_some(current)
    }

    fn cached_ino(&self, parent: Ino, name: &Name) -> Option<Ino> {
        Some(self.cached_attributes(&Query::Lookup { parent, name: name.clone() })?.ino)
    }

    fn cached_attributes(&self, query: &Query) -> Option<Attributes> {
        self.cached(query)?.and_then(typed).ok()
    }
}
