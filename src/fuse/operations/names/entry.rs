//! The part of a reply that returns an inode to the kernel, after a lookup or after the creation of a name.

use crate::files::handles::LookupGuard;
use crate::kernel_cache::inode::{Caller, Purpose};
use crate::operations::call::Call;
use crate::operations::paths::ChangedName;
use fuser::{Errno, INodeNo};
use keelfs_fs::{Attributes, Ino, Location, Query};

pub struct Entry {
    pub attributes: Attributes,
    /// The query that these attributes answer. The kernel may cache them only while that answer stays valid. `None`: it
    /// may not cache them.
    pub query: Option<Query>,
    pub lookup: LookupGuard,
    /// See [`Call::try_grant_name`].
    pub may_cache_name: bool,
    /// `None`: the reply is not that to a lookup by name.
    pub found_at: Option<FoundAt>,
    pub caller: Caller,
}

pub struct FoundAt {
    pub at: Location,
    /// The kernel may hold these nodes of the inode as the [source of a rename](super::same_inode).
    pub avoided_nodes: Vec<INodeNo>,
}

impl Call {
    /// The cluster respects the kernel's new reference only if the mount has a session. The proxy opens the session in
    /// the background, so a lookup does not wait for it.
    pub async fn entry(&self, attributes: Attributes) -> Result<Entry, Errno> {
        // The inode may have been deleted since it was found. ESTALE makes the kernel look up the name again.
        let lookup = self.handles().count_lookup(attributes.ino).ok_or(Errno::ESTALE)?;
        Ok(Entry {
            attributes: self.prepare_reply(attributes, Purpose::Unknown).await,
            query: None,
            lookup,
            may_cache_name: false,
            found_at: None,
            caller: self.caller(),
        })
    }

    /// The reply to a change that has created this name.
    pub(super) async fn new_entry(&self, location: &Location, attributes: Attributes) -> Result<Entry, Errno> {
        let entry = self.entry(attributes).await?;
        // The kernel may have cached that the name does not exist, and this reply replaces that.
        self.update_name_grants(&[ChangedName::Dropped(location)]).await;
        Ok(entry)
    }

    /// An index is [recognized by its name](crate::locks::indexes), which a lock request lacks.
    pub(super) fn record_name_for_locks(&self, ino: Ino, at: &Location) {
        self.mounted.locks.indexes().record(ino, at.name.as_bytes());
    }
}
