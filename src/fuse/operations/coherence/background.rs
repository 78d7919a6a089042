//! Drops the pages that another client's change has outdated, even if the kernel never asks about the file again.
//!
//! Mappings, and on most kernels `sendfile`, use cached pages without a request. So a server that keeps a file open
//! would send its old content for ever. A task therefore checks each open file with pages, in rounds.
//!
//! The invalidations of a lease cannot replace these checks. Such a server sends no requests, so its mount gives the
//! lease back. And to keep the lease for this purpose would slow down the changes of all other clients.

use crate::callers::UNKNOWN_THREAD;
use crate::files::alias::is_alias;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use keelfs_fs::{Attributes, Credentials, Ino};
use keelfs_proxy::{Proxy, ask};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// The pause after each query, which limits the load on the node.
const FILE_PAUSE: Duration = Duration::from_millis(10);
const QUERY_TIME: Duration = Duration::from_secs(10);

impl Mounted {
    pub async fn keep_pages_current(self: Arc<Self>, ended: impl Future) {
        // This proxy has no cache, so its queries neither ask for a lease nor count as a use of one.
        let uncached = self.proxy.sibling();
        let check_in_rounds = async {
            loop {
                sleep(ROUND_PAUSE).await;
                // A file in a snapshot never changes.
                for ino in self.files.overlay().files_with_pages().into_iter().filter(|ino| !is_alias(*ino)) {
                    self.check_pages(ino, &uncached).await;
                }
            }
        };
        tokio::select! {
            _ = ended => {}
            () = check_in_rounds => {}
        }
    }

    async fn check_pages(self: &Arc<Self>, ino: Ino, uncached: &Proxy) {
        let deadline = Instant::now() + QUERY_TIME;
        let answer = uncached.peek(ask::attributes(ino).query, deadline).await;
        // The answer may show a write of this mount that is still in flight. The pause lets that write be recorded, so
        // that it is not taken for another client's.
        sleep(FILE_PAUSE).await;
        let Ok(found) = answer.and_then(ask::typed) else { return };

        let arrived = Instant::now();
        let credentials = Credentials::default();
        let call = Call { mounted: self.clone(), credentials, tid: UNKNOWN_THREAD, arrived, deadline };
        call.update_if_changed_by_other(&found).await;
    }
}

impl Call {
    async fn update_if_changed_by_other(&self, found: &Attributes) {
        let ino = found.ino;
        let is_changed = self.inodes().with(ino, |inode| inode.note_check(found));
        if is_changed != Some(true) {
            return;
        }
        let Some(lock) = self.lock_after_protected(ino).await else { return };
        let update = self.inodes().and_then(ino, |inode| inode.begin_background_update(self.caller()));
        self.send_update(ino, update, lock).await;
    }
}
