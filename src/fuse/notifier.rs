//! Notifications to the kernel that take no lock of a page or a directory, and so never wait for a reply of this process.
//!
//! fuser 0.19 lacks one of them, and hides the result of the other.

use crate::fs::Ino;
use fuser::{INodeNo, Version};
use rustix::io::Errno;
use std::os::fd::OwnedFd;

/// The first version of the kernel's protocol that has `FUSE_NOTIFY_PRUNE` (Linux 6.18).
pub const PRUNES_SINCE: Version = Version(7, 45);
/// From linux/fuse.h.
const NOTIFY_INVAL_INODE: u32 = 2;
const NOTIFY_PRUNE: u32 = 9;
/// `struct fuse_out_header`, in bytes.
const HEADER_BYTES: usize = 16;
/// Limit of inodes in one message.
const INODES_MAX: usize = 4096;

pub struct Notifier {
    pub device: OwnedFd,
    /// The directory of the tree that is mounted.
    pub root: Ino,
}

impl Notifier {
    /// Drop the attributes and access lists of an inode. `false`: the kernel does not know the inode.
    pub fn drop_attributes(&self, ino: Ino) -> bool {
        let number = if ino == self.root { INodeNo::ROOT.0 } else { ino.0 };
        // With the offset -1, the kernel leaves the pages alone.
        let body = [number, u64::MAX, 0].map(u64::to_ne_bytes).concat();
        self.send(NOTIFY_INVAL_INODE, &body) != Err(Errno::NOENT)
    }

    /// Drop those names of these inodes that no process uses. The kernel sends `forget` for an inode that has no names left.
    pub fn prune(&self, inodes: &[Ino]) {
        for inodes in inodes.chunks(INODES_MAX) {
            let mut body = [inodes.len() as u32, 0, 0, 0].map(u32::to_ne_bytes).concat();
            body.extend(inodes.iter().flat_map(|ino| ino.0.to_ne_bytes()));
            if let Err(errno) = self.send(NOTIFY_PRUNE, &body) {
                tracing::debug!("cannot ask the kernel to forget {} inodes: {errno}", inodes.len());
            }
        }
    }

    /// A notification has the request number 0, and its code in the field that holds the error of a reply.
    fn send(&self, code: u32, body: &[u8]) -> Result<usize, Errno> {
        let header = [(HEADER_BYTES + body.len()) as u32, code, 0, 0].map(u32::to_ne_bytes);
        rustix::io::write(&self.device, &[header.as_flattened(), body].concat())
    }
}
