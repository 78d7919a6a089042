//! The trait by which a front end, such as a mount, tells the client's proxy which programs have lost changes.
//!
//! With write-behind, a change completes when it is queued, and is *durable* only when the cluster has confirmed it. If
//! the session ends in between, the change is *lost*, and the later changes of its program [must fail](super::loss).
//! The proxy knows only the thread that makes a call. The front end knows to which program each thread belongs.

use futures_util::future::BoxFuture;
use keelfs_fs::Ino;

/// Lets a front end track which of its programs have queued changes, and so would be affected by a loss. In all
/// methods, `thread` is the thread of the [`Caller`](crate::Caller).
///
/// The queue is locked during each `note_…`, so these methods must be quick, and must not call the proxy.
pub trait Programs: Send + Sync {
    /// A change of this thread was queued, and is about to complete.
    fn note_queued(&self, thread: u32);
    /// All changes so far are durable.
    fn note_durable(&self);
    /// All changes so far are durable, except possibly the last `_latest` ones. By default this is ignored, so changes
    /// count as not durable until the next [`Programs::note_durable`].
    fn note_durable_except(&self, _latest: usize) {}
    /// The queue was given up, so the changes that are not durable may be lost. `changed` are the inodes that these
    /// changes have modified. `borrowed` are all inodes that were delegated to this client: their attributes came from
    /// memory until now, and may go back to older values.
    fn note_lost(&self, changed: &[Ino], borrowed: &[Ino]);
    /// The proxy is closed, and its last changes are durable.
    fn note_closed(&self);
    /// Whether this thread belongs to a program that may have lost changes. Then its changes and syncs fail. This is
    /// asked before each change that may be queued.
    fn has_lost(&self, thread: u32) -> BoxFuture<'_, bool>;
}
