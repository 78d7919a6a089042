//! The table of the inodes that the kernel knows. The *record* of each, a [`KernelInode`], lasts from the first reply
//! with the inode until the kernel sends `forget`.

use super::inode::KernelInode;
use crate::mount::root::Root;
use keelfs_fs::{Attributes, Ino};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

pub struct KernelInodes {
    /// The kernel never forgets the root.
    root: Arc<Root>,
    inodes: Mutex<HashMap<Ino, Box<KernelInode>>>,
}

/// Marks a [resize](KernelInode::begin_resize) as running. Dropping the guard ends the resize, even if the request
/// fails or is cancelled.
pub struct ResizeGuard {
    inodes: Arc<KernelInodes>,
    ino: Ino,
    tid: u32,
}

impl Drop for ResizeGuard {
    fn drop(&mut self) {
        self.inodes.with(self.ino, |inode| inode.end_resize(self.tid));
    }
}

impl KernelInodes {
    pub fn new(root: Arc<Root>) -> Arc<KernelInodes> {
        Arc::new(KernelInodes { root, inodes: Mutex::default() })
    }

    /// Store attributes that the cluster has returned in the inode's record, and `then` use the record.
    ///
    /// A missing record is created, and would leak unless the kernel later sends `forget`. So call this only for an
    /// inode that the kernel knows, or whose lookup is already counted.
    pub fn note_attributes_then<T>(&self, found: &Attributes, then: impl FnOnce(&mut KernelInode) -> T) -> T {
        let mut inodes = self.inodes.lock();
        let now = Instant::now();
        let inode = inodes.entry(found.ino).or_insert_with(|| Box::new(KernelInode::new(found, now)));
        inode.at(now);
        inode.note_attributes(found);
        then(inode)
    }

    /// `None`: the kernel does not know the inode.
    pub fn with<T>(&self, ino: Ino, then: impl FnOnce(&mut KernelInode) -> T) -> Option<T> {
        self.inodes.lock().get_mut(&ino).map(|inode| then(inode.at(Instant::now())))
    }

    pub fn and_then<T>(&self, ino: Ino, then: impl FnOnce(&mut KernelInode) -> Option<T>) -> Option<T> {
        self.with(ino, then)?
    }

    pub fn begin_resize(self: &Arc<Self>, ino: Ino, tid: u32) -> ResizeGuard {
        self.with(ino, |inode| inode.begin_resize());
        ResizeGuard { inodes: self.clone(), ino, tid }
    }

    pub fn forget(&self, ino: Ino) {
        if ino != self.root.ino() {
            self.inodes.lock().remove(&ino);
        }
    }
}
