//! Finds out from `/proc` whether a process relies on a lost lock.
//!
//! A lock is *lost* when the mount's session ends. The lock's *holder*, the processes that rely on it, keeps running,
//! and the mount must [refuse its changes](super). But a FUSE request names only the calling thread. So the mount reads
//! from `/proc` which process that thread belongs to, the ancestors of the process (its [`Lineage`]), and its open
//! files. Reading `/proc` can block, so it runs on another thread, and has a deadline.

use crate::callers::lineage::Lineage;
use crate::fencing::holders::LocalHolder;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use keelfs_fs::{Ino, SessionId};
use std::time::Instant;

/// A reading of `/proc` has brought no result by its deadline.
pub(super) struct Unfinished;

impl Call {
    /// Run something that reads `/proc` on a thread that may block.
    pub(super) async fn read_proc<T: Send + 'static>(
        &self,
        deadline: Instant,
        read: impl FnOnce(&Mounted) -> T + Send + 'static,
    ) -> Result<T, Unfinished> {
        let mounted = self.mounted.clone();
        let reading = self.mounted.runtime.spawn_blocking(move || read(&mounted));
        match tokio::time::timeout_at(deadline.into(), reading).await {
            Ok(Ok(result)) => Ok(result),
            _ => Err(Unfinished),
        }
    }
}

impl Mounted {
    /// If this process relies on a lost lock, returns the locked file. The process relies on the lock if it belongs to
    /// one of the `lost` holders, or has inherited the lock from one through `fork`. Blocks while it reads `/proc`.
    ///
    /// `live` is the mount's current session. A process that has locked the file anew in that session does not count as
    /// having inherited the lost lock.
    pub(super) fn lost_lock_of(&self, process: &Lineage, lost: &[LocalHolder], live: SessionId) -> Option<Ino> {
        // `refresher` is passed only for its method `find`, which searches the process's descriptors for the locked
        // file.
        let has_inherited = |holder| self.fencing.has_inherited_lock(process, holder, live, self.kernel.refresher());
        let found = lost.iter().find(|holder| holder.includes(process) || has_inherited(holder));
        found.map(|holder| holder.ino)
    }
}
