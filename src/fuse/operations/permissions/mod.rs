//! Permission checks that the kernel does not make, or makes with outdated attributes.
//!
//! The kernel checks most permissions itself (mount option `default_permissions`), by its copy of the attributes. But
//! after another machine's `chmod 600`, it may have [discarded](super::coherence) the reply with the new mode. The
//! mount knows that the mode has changed, and so checks each open of the file again.
//!
//! * [`access`]: who may read, write or execute an inode.
//! * [`expiry`]: who may let files expire.
//! * [`lookup`]: when a lookup needs that check.
//! * [`owner`]: who may change an inode's attributes.
//! * [`removal`]: who may remove a name.

mod access;
mod expiry;
mod lookup;
mod owner;
mod removal;

pub use access::{ACCESS_LIST, mode_permits_open, wanted_by_open};
pub use owner::NOBODY;
