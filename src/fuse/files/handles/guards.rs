//! Counts an open or a lookup before the kernel gets the reply.
//!
//! The cluster must keep an unlinked inode while a program [may use it](super). So the mount counts the kernel's
//! references to each inode: the *opens*, which the kernel ends by `release`, and the *lookups*, which it ends by
//! `forget`. Every reply that returns the inode to the kernel is a lookup.
//!
//! The request may still fail after the count, and the kernel would never end a reference that it has not got. So each
//! count returns a guard. If the guard is dropped before the reply, it takes the count back.

use super::counts::Change;
use super::records::Handles;
use crate::files::alias::{Alias, is_alias};
use fuser::FileHandle;
use keelfs_fs::Ino;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Handles {
    /// Count an open. Dropping the guard takes the count back, unless the guard has become a handle.
    ///
    /// `None`: the cluster may already have deleted the inode, because the inode has lost its names, and this mount has
    /// reported that it does not use the inode.
    pub fn open(self: &Arc<Self>, ino: Ino) -> Option<OpenGuard> {
        match self.change(ino, |refs| refs.opens += 1) {
            Change::Applied => Some(OpenGuard { handles: Some(self.clone()), ino }),
            Change::OrphanGivenUp => None,
        }
    }

    /// As [`Handles::open`], for a file that was created without a name.
    pub fn open_nameless(self: &Arc<Self>, ino: Ino) -> Option<OpenGuard> {
        let open = self.open(ino)?;
        self.change(ino, |refs| refs.is_nameless = true);
        Some(open)
    }

    /// Count a reply that returns this inode to the kernel. Dropping the guard takes the count back, unless the reply
    /// was sent. `None` as in [`Handles::open`].
    pub fn count_lookup(self: &Arc<Self>, ino: Ino) -> Option<LookupGuard> {
        match self.change(ino, |refs| refs.lookups += 1) {
            Change::Applied => Some(LookupGuard { handles: Some(self.clone()), ino }),
            Change::OrphanGivenUp => None,
        }
    }

    /// As [`Handles::count_lookup`], for an inode in `.snapshots`. The kernel knows such an inode by an *alias*, whose
    /// number is a hash, and so can collide. `None`: the kernel already knows another inode by the same number.
    pub fn count_alias(self: &Arc<Self>, alias: Alias) -> Option<LookupGuard> {
        let lookup = self.count_lookup(alias.number())?;
        // The first lookup records what the number stands for. Later ones must mean the same.
        let known = *self.references.lock().get_mut(&alias.number())?.alias.get_or_insert(alias);
        (known == alias).then_some(lookup)
    }

    /// What a number in `.snapshots` stands for. `None`: this is an inode of the live tree.
    pub fn alias(&self, number: Ino) -> Option<Alias> {
        if !is_alias(number) {
            return None;
        }
        self.references.lock().get(&number)?.alias
    }
}

/// A counted open that has not been returned to the kernel yet.
pub struct OpenGuard {
    /// `None` once the open has become a handle, so that the drop does nothing.
    handles: Option<Arc<Handles>>,
    ino: Ino,
}

impl OpenGuard {
    /// The handle for the reply. From here on the kernel is responsible for the release.
    pub fn into_handle(mut self) -> FileHandle {
        match self.handles.take() {
            Some(handles) => FileHandle(handles.next.fetch_add(1, Ordering::Relaxed)),
            // Not reached: only this method and the drop take `handles`.
            None => FileHandle(0),
        }
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        if let Some(handles) = self.handles.take() {
            handles.close(self.ino);
        }
    }
}

/// A counted lookup whose reply has not been sent yet.
pub struct LookupGuard {
    /// `None` once the reply is sent, so that the drop does nothing.
    handles: Option<Arc<Handles>>,
    ino: Ino,
}

impl LookupGuard {
    /// The reply is about to be sent. From here on the kernel is responsible for the `forget`.
    pub fn sent(mut self) {
        self.handles = None;
    }
}

impl Drop for LookupGuard {
    fn drop(&mut self) {
        if let Some(handles) = self.handles.take() {
            handles.forget(self.ino, 1);
        }
    }
}
