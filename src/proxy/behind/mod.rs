//! Write-behind: a client that makes many changes completes them in memory, and sends them to the cluster later.
//!
//! That is safe only for inodes that nobody else can see or change meanwhile, so the client first borrows them. For
//! example, `tar` unpacks many files into a directory:
//!
//! 1. The first few commands are *synchronous*: each waits for the cluster. Then [`policy`] decides that borrowing
//!    pays, and the client asks for a grant of the directory.
//! 2. The response brings a copy of the directory's inode into the [`Shadow`](keelfs_fs::Shadow). Each further command
//!    runs on the shadow, is appended to the [`queue`], and returns at once ([`changes`]). Queries about borrowed
//!    inodes go to the shadow too ([`reads`]).
//! 3. A task, the [`sender`], sends the queue in order, and the cluster *confirms* its entries.
//! 4. Another client lists the directory. Its node recalls the delegation, and waits. The sender sends the rest of the
//!    queue, and then the return ([`borrower`]).
//!
//! | a call | waits for |
//! |---|---|
//! | a change or a query that the shadow can answer | nothing, unless the delegation is being returned |
//! | a read of existing bytes that no queued change alters | no queued change |
//! | any other read of a file, or a listing that the shadow cannot answer | the queued changes of that inode |
//! | `sync`, a synchronous command, or a query whose answer may depend on any change | all queued changes |
//!
//! Invariant: the cluster always has a prefix of the changes that have completed in this client. [`loss`] says what
//! happens if the rest cannot be sent.

mod borrower;
mod bursts;
mod calls;
mod changes;
mod clock;
mod loss;
mod policy;
mod programs;
mod queue;
mod reads;
mod sender;
mod walk;

pub(crate) use calls::WriteBehindClient;
pub use calls::{WriteBehind, WriteBehindStatus};
pub(crate) use changes::{CommandCall, Queueing};
pub use programs::Programs;

use crate::session::shared::ProxyParts;
use std::sync::Arc;

pub(crate) fn start(shared: Arc<ProxyParts>, options: WriteBehind) -> Arc<WriteBehindClient> {
    let behind = Arc::new(WriteBehindClient::new(shared, options));
    tokio::spawn(sender::run(Arc::downgrade(&behind)));
    behind
}
