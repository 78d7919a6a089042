//! Counts an open or a lookup before the kernel gets the reply.
//!
//! The request may still fail after the count, and the kernel would never end a reference that it has not got. So each
//! count returns a guard, which takes the count back if it is dropped before the reply.

use super::counts::Change;
use super::records::Handles;
use crate::files::alias::{Alias, is_alias};
use fuser::FileHandle;
use keelfs_fs::Ino;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Handles {
    /// `None`: the inode is an orphan that this mount has reported as unused, and may be deleted already.
    pub fn open(self: &Arc<Self>, ino: Ino) -> Option<OpenGuard> {
        match self.change(ino, |refs| refs.opens += 1) {
            Change::Applied => Some(OpenGuard { handles: Some(self.clone()), ino }),
            Change::OrphanGivenUp => None,
        }
    }

    pub fn open_nameless(self: &Arc<Self>, ino: Ino) -> Option<OpenGuard> {
        let open = self.open(ino)?;
        self.change(ino, |refs| refs.is_nameless = true);
        Some(open)
    }

    /// `None` as in [`Handles::open`].
    pub fn count_lookup(self: &Arc<Self>, ino: Ino) -> Option<LookupGuard> {
        match self.change(ino, |refs| refs.lookups += 1) {
            Change::Applied => Some(LookupGuard { handles: Some(self.clone()), ino }),
            Change::OrphanGivenUp => None,
        }
    }

    /// An alias is a hash, and so can collide. `None`: the kernel already knows another inode by the same number.
    pub fn count_alias(self: &Arc<Self>, alias: Alias) -> Option<LookupGuard> {
        let lookup = self.count_lookup(alias.number())?;
        let known = *self.references.lock().get_mut(&alias.number())?.alias.get_or_insert(alias);
        (known == alias).then_some(lookup)
    }

    /// `None`: this is an inode of the live tree.
    pub fn alias(&self, number: Ino) -> Option<Alias> {
        if !is_alias(number) {
            return None;
        }
        self.references.lock().get(&number)?.alias
    }
}

pub struct OpenGuard {
    /// `None` once the open has become a handle.
    handles: Option<Arc<Handles>>,
    ino: Ino,
}

impl OpenGuard {
    /// From here on the kernel is responsible for the release.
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

pub struct LookupGuard {
    /// `None` once the reply is sent.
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
