//! The trait by which a front end tells the proxy which programs have [lost changes](super::loss).
//!
//! The proxy knows only the thread that makes a call. The front end knows to which program each thread belongs.

use futures_util::future::BoxFuture;
use keelfs_fs::Ino;

/// In all methods, `thread` is the thread of the [`Caller`](crate::Caller).
///
/// The queue is locked during each `note_…`, so these methods must be quick, and must not call the proxy.
pub trait Programs: Send + Sync {
    /// A change of this thread was queued, and is about to complete.
    fn note_queued(&self, thread: u32);
    /// All changes so far are durable.
    fn note_durable(&self);
    /// All changes so far are durable, except possibly the last `_latest` ones.
    fn note_durable_except(&self, _latest: usize) {}
    /// The queue was given up. `changed` are the inodes that its changes have modified. `borrowed` are all borrowed
    /// inodes, whose attributes may go back to older values.
    fn note_lost(&self, changed: &[Ino], borrowed: &[Ino]);
    /// The proxy is closed, and its last changes are durable.
    fn note_closed(&self);
    /// Whether this thread belongs to a program that may have lost changes. Then its changes and syncs fail. This is
    /// asked before each change that may be queued.
    fn has_lost(&self, thread: u32) -> BoxFuture<'_, bool>;
}
