//! Encodes notifications, and writes them to the FUSE device.
//!
//! fuser's notifier does not fit: it hides the result of `FUSE_NOTIFY_INVAL_INODE`, and cannot send `FUSE_NOTIFY_STORE`
//! without data.

use super::directory_nodes::DirectoryNodes;
use crate::mount::root::Root;
use fuser::{INodeNo, Version};
use keelfs_fs::Ino;
use rustix::io::Errno;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;

/// The first version of the kernel's protocol that has `FUSE_NOTIFY_PRUNE` (Linux 6.18).
pub const PRUNES_SINCE: Version = Version(7, 45);
/// From linux/fuse.h.
const NOTIFY_INVAL_INODE: u32 = 2;
const NOTIFY_STORE: u32 = 4;
const NOTIFY_PRUNE: u32 = 9;
/// `struct fuse_out_header`.
const HEADER_BYTES: usize = 16;
/// Limit of the node ids in one `FUSE_NOTIFY_PRUNE`.
const PRUNED_IDS_MAX: usize = 4096;
/// The length in a `FUSE_NOTIFY_STORE` counts as part of the message, and one system call writes less than 2 GiB.
const STORE_BYTES_MAX: u64 = 1 << 30;
/// The offset -1 in `FUSE_NOTIFY_INVAL_INODE`, with which the kernel drops no pages.
const KEEP_PAGES: u64 = u64::MAX;

pub struct Notifier {
    pub(super) device: OwnedFd,
    pub(super) root: Arc<Root>,
    pub(super) directory_nodes: Arc<DirectoryNodes>,
}

impl Notifier {
    /// Drop the cached attributes and ACLs of an inode. Returns `false` if the kernel does not know the inode.
    pub fn drop_attributes(&self, ino: Ino) -> bool {
        let mut is_known = false;
        for node in self.nodes(ino) {
            is_known |= self.invalidate(node, KEEP_PAGES) != Err(Errno::NOENT);
        }
        is_known
    }

    /// Drop the attributes of a file, and its pages from this offset on. Blocks until the pages that are being read
    /// have arrived, and the dirty ones are written back.
    pub fn drop_pages(&self, ino: Ino, offset: u64) {
        for node in self.nodes(ino) {
            // An error means that the kernel has forgotten the node, or that the mount has ended.
            let _ = self.invalidate(node, offset);
        }
    }

    fn nodes(&self, ino: Ino) -> Vec<INodeNo> {
        if ino == self.root.ino() { vec![INodeNo::ROOT] } else { self.directory_nodes.ids(ino) }
    }

    fn invalidate(&self, node: INodeNo, offset: u64) -> Result<usize, Errno> {
        // `struct fuse_notify_inval_inode_out`: the node, the offset, and the length. The length 0 means up to the end.
        self.send(NOTIFY_INVAL_INODE, &[node.0, offset, 0].map(u64::to_ne_bytes).concat())
    }

    /// Tell the kernel that a file has at least this size. May block until a page that is being read has arrived.
    ///
    /// FUSE has no message that only raises a size. So this sends `FUSE_NOTIFY_STORE` for a range that ends at `size`,
    /// with a null pointer as the data. The kernel raises the size first. It then locks the first page of the range,
    /// fails to read the data, and leaves the page unchanged.
    pub fn extend(&self, ino: Ino, size: u64) {
        for node in self.nodes(ino) {
            self.extend_node(node, size);
        }
    }

    fn extend_node(&self, node: INodeNo, size: u64) {
        let length = size.min(STORE_BYTES_MAX) as usize;
        // `struct fuse_notify_store_out`: the node, the offset, the length, and padding.
        let mut body = [node.0, size - length as u64].map(u64::to_ne_bytes).concat();
        body.extend([length as u32, 0].into_iter().flat_map(u32::to_ne_bytes));
        let mut message = [header(NOTIFY_STORE, body.len() + length), body].concat();
        let parts = [
            libc::iovec { iov_base: message.as_mut_ptr().cast(), iov_len: message.len() },
            libc::iovec { iov_base: std::ptr::null_mut(), iov_len: length },
        ];
        // SAFETY: the kernel only reads these addresses, and reports an error for the second one.
        unsafe { libc::writev(self.device.as_raw_fd(), parts.as_ptr(), 2) };
    }

    /// Ask the kernel to forget these inodes. It drops their cached names, except those that a process uses, and then
    /// sends `forget` for each inode that has no cached name left.
    pub fn prune(&self, inodes: &[Ino]) {
        let nodes: Vec<INodeNo> = inodes.iter().flat_map(|ino| self.directory_nodes.ids(*ino)).collect();
        for chunk in nodes.chunks(PRUNED_IDS_MAX) {
            // `struct fuse_notify_prune_out`: the count and padding. The node ids follow.
            let mut body = [chunk.len() as u32, 0, 0, 0].map(u32::to_ne_bytes).concat();
            body.extend(chunk.iter().flat_map(|node| node.0.to_ne_bytes()));
            if let Err(errno) = self.send(NOTIFY_PRUNE, &body) {
                tracing::debug!("cannot ask the kernel to forget {} inodes: {errno}", chunk.len());
            }
        }
    }

    fn send(&self, code: u32, body: &[u8]) -> Result<usize, Errno> {
        rustix::io::write(&self.device, &[&header(code, body.len()), body].concat())
    }
}

/// `struct fuse_out_header`: the length, the error, and the request number of 64 bits. A notification has its code in
/// place of the error, and the request number 0.
fn header(code: u32, body_bytes: usize) -> Vec<u8> {
    [(HEADER_BYTES + body_bytes) as u32, code, 0, 0].map(u32::to_ne_bytes).concat()
}
