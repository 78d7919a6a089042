//! What the mount records about the inodes and handles that the kernel refers to.
//!
//! The kernel refers to an inode in two ways. It has a *handle*, a number, for each open file or directory. And it
//! *knows* an inode from the first reply that returns the inode, until it sends `forget`.
//!
//! The mount counts both, because an inode that has lost its last name must not be deleted while a program uses it. The
//! cluster sees no such use. So the mount tells the proxy, its client of the cluster, which inodes are *in use*. The
//! [parent module](super) has the rules.

use crate::files::alias::Alias;
use crate::files::overlay::Overlay;
use crate::kernel_cache::inodes::KernelInodes;
use keelfs_fs::Ino;
use keelfs_proxy::Proxy;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::Notify;

/// Counts the kernel's references to each inode.
pub struct Handles {
    pub(super) proxy: Proxy,
    /// Remembers recent writes to mapped files. It is told of the last close of an inode.
    pub(super) overlay: Arc<Overlay>,
    /// Records what the kernel caches of each inode. It is told when the kernel has forgotten an inode.
    pub(super) inodes: Arc<KernelInodes>,
    /// The number of the next handle.
    pub(super) next: AtomicU64,
    pub(super) references: Mutex<HashMap<Ino, References>>,
    /// Whether the mount can ask the kernel to forget the inodes that no program uses. That needs Linux 6.18.
    pub(super) forgets_on_request: AtomicBool,
    /// Each known inode takes memory of the mount, so the kernel should not know more than this. The same number limits
    /// the entries of `names`.
    pub(super) known_max: usize,
    /// Notified when the kernel knows more than `known_max` inodes, so that the mount asks it to forget some.
    pub(super) crowded: Notify,
    pub(super) names: Mutex<LookedUpNames>,
    /// The listing of each open directory, by its handle.
    pub(super) cursors: Mutex<HashMap<u64, Cursor>>,
}

/// How far an open directory has been listed. The mount fetches a listing in pages. A *cookie* is the number that marks
/// the position of an entry in its directory.
#[derive(Clone)]
pub struct Cursor {
    /// The cookie after which the first page of the last reply begins. The kernel may pass only a part of a reply to
    /// the program, so the next request may need that page again.
    pub page: u64,
    /// The cookie at which the listing ends. It is fixed when the listing begins, so later entries are left out.
    pub end: u64,
    /// Locked while the next page is read ahead, so that the next request waits for that page.
    pub ahead: Arc<tokio::sync::Mutex<()>>,
}

/// The mount option `memory`, divided by this, is the number of inodes that the kernel should know at most.
const BYTES_PER_INODE: u64 = 2048;

/// The names that the kernel has looked up, whether they exist or not. The kernel does not forget a directory while it
/// caches a name in it. So to get rid of a removed directory, the mount must first tell the kernel to drop these names.
#[derive(Default)]
pub(super) struct LookedUpNames {
    pub(super) by_directory: HashMap<Ino, HashSet<Box<[u8]>>>,
    /// The number of names in all directories.
    pub(super) count: usize,
}

/// The kernel's references to one inode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct References {
    /// The number of replies that returned the inode and that the kernel has not forgotten.
    pub(super) lookups: u64,
    pub(super) opens: u32,
    /// How many of the opens run the file as a program.
    pub(super) runs: u32,
    /// Its last name was removed through this mount, or is about to be.
    pub(super) is_removed_here: bool,
    /// It was created without a name and has not got one yet.
    pub(super) is_nameless: bool,
    /// It was changed through a handle, and no writable handle was closed since. The next such close is reported to the
    /// cluster, so that programs which watch the tree get an event.
    pub(super) is_written: bool,
    /// The mount has told the proxy that the inode is in use, and must tell it when the use ends.
    pub(super) is_in_use: bool,
    /// An inode in `.snapshots` is known to the kernel by another number, its alias. This is what that number stands
    /// for.
    pub(super) alias: Option<Alias>,
    pub(super) privilege_setter: Option<PrivilegeSetter>,
}

/// The thread that has just set the mode or the capabilities of an inode, which make up its *privileges*. If that
/// thread changes the inode's attributes next, it is overlayfs [copying a file](crate::operations::privileges) to its
/// upper layer, and the change must not drop the privileges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrivilegeSetter {
    pub tid: u32,
    pub uid: u32,
}

impl Handles {
    pub fn new(proxy: Proxy, overlay: Arc<Overlay>, inodes: Arc<KernelInodes>, memory_bytes: u64) -> Arc<Handles> {
        Arc::new(Handles {
            proxy,
            overlay,
            inodes,
            next: AtomicU64::new(1),
            references: Mutex::default(),
            forgets_on_request: AtomicBool::new(false),
            known_max: (memory_bytes / BYTES_PER_INODE) as usize,
            crowded: Notify::new(),
            names: Mutex::default(),
            cursors: Mutex::default(),
        })
    }
}
