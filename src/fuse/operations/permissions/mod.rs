//! Permission checks that the kernel does not make, or makes with outdated attributes.
//!
//! The kernel checks most permissions itself (mount option `default_permissions`). It uses the attributes that it last
//! accepted, and another mount may have changed them since. For example, another machine runs `chmod 600` on a file.
//! This mount replies with the new mode, but the kernel [discards](super::coherence) that reply, because another thread
//! has updated the inode meanwhile. The mount knows that the mode has changed, and so checks each open of the file
//! again.
//!
//! * [`access`]: who may read, write or execute an inode.
//! * [`lookup`]: when a lookup needs that check.
//! * [`owner`]: who may change an inode's attributes.
//! * [`removal`]: who may remove a name, or let a file expire.

mod access;
mod lookup;
mod owner;
mod removal;

pub use access::{ACCESS_LIST, mode_permits_open, wanted_by_open};
pub use owner::NOBODY;
