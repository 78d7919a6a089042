//! The table of the inodes that the kernel knows, with a [`KernelInode`] for each.

use super::inode::KernelInode;
use crate::mount::root::Root;
use keelfs_fs::{Attributes, Ino};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

pub struct KernelInodes {
    /// The root of the mount, which the kernel never forgets.
    root: Arc<Root>,
    inodes: Mutex<HashMap<Ino, Box<KernelInode>>>,
}

/// A [resize](KernelInode::begin_resize) lasts while this exists, however its request ends.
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

    /// Record attributes that the kernel is about to get, and `then` use the inode's record. The kernel must already
    /// know the inode, or a lookup of it must be counted. Otherwise nothing would remove the record again.
    pub fn learn<T>(&self, found: &Attributes, then: impl FnOnce(&mut KernelInode) -> T) -> T {
        let mut inodes = self.inodes.lock();
        let now = Instant::now();
        let inode = inodes.entry(found.ino).or_insert_with(|| Box::new(KernelInode::new(found, now))).at(now);
        inode.learn(found);
        then(inode)
    }

    /// Use the record of an inode. `None`: the kernel does not know the inode.
    pub fn with<T>(&self, ino: Ino, then: impl FnOnce(&mut KernelInode) -> T) -> Option<T> {
        self.inodes.lock().get_mut(&ino).map(|inode| then(inode.at(Instant::now())))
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
