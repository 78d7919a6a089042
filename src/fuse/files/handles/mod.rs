//! What the kernel of one mount refers to: the inodes that it knows, and the open files and directories.
//!
//! An orphan must stay while a program uses it. But an `open` writes no log entry, so the cluster asks each session.
//! This module tells the proxy which inodes are *in use*. Once the proxy has reported an orphan as unused, the cluster
//! may delete it, so no new use may begin.
//!
//! Code that opens an inode must therefore keep this order:
//!
//! 1. Have a session, or the cluster would not ask this mount.
//! 2. Count the open.
//! 3. Read the inode, to check that it exists. If the read came first, the inode could be deleted before the count.
//!
//! An inode can be in use without being open: as a working directory, through an `O_PATH` descriptor, or in a bind
//! mount. The mount only sees that the kernel *knows* the inode: from a reply that returns the inode, which counts as a
//! *lookup*, until the kernel sends `forget`. But the kernel also knows inodes that it has merely cached. To count
//! those as in use would keep deleted files for a long time. So:
//!
//! * Since Linux 6.18, the mount [asks the kernel](crate::operations::forget) to forget unused inodes. Every inode that
//!   the kernel knows counts as in use.
//! * Older kernels promptly forget an unused inode only if its last name was removed through this mount. Only such an
//!   inode counts as in use without being open.

mod counts;
mod directories;
mod flags;
mod guards;
mod records;

pub use guards::{LookupGuard, OpenGuard};
pub use records::{Cursor, Handles, PrivilegeSetter};
