//! The tree as a directory of this machine, through FUSE. Only this module uses the crate fuser.
//!
//! Each request of the kernel runs in its own task. The task sends commands and queries to the proxy, and then replies.
//! For example, `rm note` arrives in `requests`, becomes the command `Unlink` in `operations`, and is answered in
//! `respond`.
//!
//! Each layer uses only itself and the layers above it.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `mount` | mounting and unmounting, options, the directory that is the root, and warnings about the machine's kernel |
//! | 2 | `callers` | who has sent a request, and to which program the caller belongs |
//! | 3 | `abi` | the kernel's types and numbers |
//! | 4 | `kernel_cache` | what the kernel may cache, and how it loses what has changed |
//! | 5 | `files` `locks` `outage` `activity` | files in use; their locks; answers while the majority is lost; metrics |
//! | 6 | `fencing` | who has lost a lock or queued changes |
//! | 7 | `mounted` `operations` | the state that all requests share; what the requests do |
//! | 8 | `replay` `memory` | inotify for the changes of other mounts; the limit on the memory of the process |
//! | 9 | `respond` `adapter` `requests` | the replies; the tasks, and limits on them; one handler for each request |
//! | 10 | `running` `start` | a mount from its start to its end |
//!
//! Every operation sees all changes that completed before it, on any mount (rule V1 in SEMANTICS.md). That limits what
//! may be cached:
//!
//! * The proxy keeps answers in memory only under a lease.
//! * The kernel caches attributes, and the names that are in use, for a fraction of a second.
//! * Files are opened for direct IO, which bypasses the kernel's page cache. So a `read` is one request to this
//!   process, and is atomic. With the mount option `pages`, files that are open only for reading use the page cache,
//!   and the kernel makes sure before each `read` that it has current attributes.
//!
//! Mappings, executed programs, and on most kernels `sendfile`, always use the page cache, and are an exception to V1.
//! They show the change of another mount after the next open or request for attributes, or else about a second later.
//! The change itself does not wait for that: to drop pages, the kernel waits for those that are being read, so the
//! other mount's write would wait for the programs here. [`files::overlay`] describes what else mappings cost.
//!
//! Sources: linux/Documentation/filesystems/fuse/, linux/fs/fuse/{dir,file,inode}.c, fuser 0.23.

mod abi;
mod activity;
mod adapter;
mod callers;
mod fencing;
mod files;
mod kernel_cache;
mod locks;
mod memory;
mod mount;
mod mounted;
mod operations;
mod outage;
mod replay;
mod requests;
mod respond;
mod running;
mod start;
#[cfg(test)]
mod tests;

pub use activity::Activity;
#[doc(hidden)]
pub use callers::lineage::{GUARD_NAME, LOST_GUARD_NAME};
#[doc(hidden)]
pub use fencing::queue_marker::ForeignMarker;
pub use mount::namespace::Namespace;
pub use mount::options::{BadOption, MountOptions, Retry, SnapshotAccess, split};
#[doc(hidden)]
pub use mount::origin::Origin;
pub use mount::siblings::Siblings;
pub use mount::{MountError, Unmount, flags_of, remount, try_unmount};
pub use mount::{kernel, table};
pub use operations::fenced::{FencedProcess, Fences};
pub use replay::calls::replay_orders;
pub use respond::log_of_killed_caller;
pub use running::Mount;
pub use start::{Unserved, mount};
