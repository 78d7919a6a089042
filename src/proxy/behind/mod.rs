//! Write-behind: a busy client borrows the inodes that it changes, changes them in a [`keelfs_fs::Shadow`], and sends the
//! commands later, in order. Whoever else needs one of them waits until the client has returned them all.
//!
//! | a call | waits for |
//! |---|---|
//! | a change or a query that the shadow can answer | nothing, unless the delegation is being returned |
//! | a read of bytes within the file, which no queued change alters | nothing |
//! | any other read of contents, or another listing | the queued changes of that inode |
//! | `sync`, a synchronous command, a query for what only the cluster computes | all queued changes |
//!
//! So the cluster has a prefix of the completed changes. [`loss`] says what happens if the rest cannot be sent.

mod bursts;
mod calls;
mod changes;
mod clock;
mod holder;
mod loss;
mod policy;
mod programs;
mod queue;
mod reads;
mod sender;
mod walk;

pub(crate) use calls::WriteBehindClient;
pub use calls::{WriteBehind, WriteBehindStatus};
pub use programs::Programs;

use crate::session::shared::ProxyParts;
use std::sync::Arc;

pub(crate) fn start(shared: Arc<ProxyParts>, options: WriteBehind) -> Arc<WriteBehindClient> {
    let behind = Arc::new(WriteBehindClient::new(shared, options));
    tokio::spawn(sender::run(Arc::downgrade(&behind)));
    behind
}
