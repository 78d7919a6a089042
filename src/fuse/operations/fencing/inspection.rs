//! Finds out from `/proc` whether a process relies on a lost lock. Reading `/proc` can block, so it runs on another
//! thread, and has a deadline.

use crate::callers::lineage::Lineage;
use crate::fencing::holders::LocalHolder;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use keelfs_fs::{Ino, SessionId};
use std::time::Instant;

pub(super) struct Unfinished;

impl Call {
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
    /// The file of a lost lock on which this process relies. Blocks while it reads `/proc`.
    pub(super) fn lost_lock_of(&self, process: &Lineage, lost: &[LocalHolder], live: SessionId) -> Option<Ino> {
        let has_inherited = |holder| self.fencing.has_inherited_lock(process, holder, live, self.kernel.refresher());
        let found = lost.iter().find(|holder| holder.includes(process) || has_inherited(holder));
        found.map(|holder| holder.ino)
    }
}
