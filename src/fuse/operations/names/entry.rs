//! The part of a reply that returns an inode to the kernel, after a lookup or after the creation of a name.
//!
//! With each such reply, the kernel takes a *reference* to the inode, and keeps it until it sends `forget`. Meanwhile a
//! program may use the inode without opening it, for example as its working directory. So the mount
//! [counts the references](crate::files::handles), to keep the cluster from deleting an inode that has lost its last
//! name but is still in use.

use crate::files::handles::LookupGuard;
use crate::kernel_cache::inode::{Caller, Purpose};
use crate::operations::call::Call;
use crate::operations::paths::ChangedName;
use fuser::Errno;
use keelfs_fs::{Attributes, Ino, Location, Query};

/// An inode that a reply returns to the kernel.
pub struct Entry {
    pub attributes: Attributes,
    /// The query that these attributes answer, from which the reply derives how long the kernel may cache them. `None`:
    /// the kernel may not cache the attributes.
    pub query: Option<Query>,
    /// Counts the kernel's reference to the inode, which keeps the cluster from deleting an orphan.
    pub lookup: LookupGuard,
    /// The kernel may cache the name that leads to the inode. See [`Call::try_grant_name`].
    pub may_cache_name: bool,
    pub caller: Caller,
}

impl Call {
    /// Prepare a reply that returns this inode to the kernel, and count the kernel's new reference to it.
    ///
    /// The cluster respects that reference only if the mount has a session. The proxy opens the session in the
    /// background, so a lookup does not wait for it.
    pub async fn entry(&self, attributes: Attributes) -> Result<Entry, Errno> {
        // The inode may have been deleted since it was found. ESTALE makes the kernel look up the name again.
        let lookup = self.handles().count_lookup(attributes.ino).ok_or(Errno::ESTALE)?;
        Ok(Entry {
            // `prepare_reply` keeps the kernel's own copy of the attributes current, and may return newer ones. The
            // `Purpose` says whether the caller is about to seek or to read, which is known only for an open file.
            attributes: self.prepare_reply(attributes, Purpose::Unknown).await,
            query: None,
            lookup,
            may_cache_name: false,
            caller: self.caller(),
        })
    }

    /// The reply to a change that has created this name.
    pub(super) async fn new_entry(&self, location: &Location, attributes: Attributes) -> Result<Entry, Errno> {
        let entry = self.entry(attributes).await?;
        // The kernel may have cached that the name does not exist, and this reply replaces that. So end the mount's
        // records of the cached name, its *grants*.
        self.update_name_grants(&[ChangedName::Dropped(location)]).await;
        Ok(entry)
    }

    /// Record a name under which a program may open this inode. Some databases share a file that only one mount at a
    /// time may lock. Such a file is [recognized by its name](crate::locks::indexes), which a lock request lacks.
    pub(super) fn record_name_for_locks(&self, ino: Ino, at: &Location) {
        self.mounted.locks.indexes().record(ino, at.name.as_bytes());
    }
}
