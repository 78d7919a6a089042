//! What the mount records about the inodes and handles that the kernel refers to.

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
    pub(super) overlay: Arc<Overlay>,
    pub(super) inodes: Arc<KernelInodes>,
    /// The number of the next handle.
    pub(super) next: AtomicU64,
    pub(super) references: Mutex<HashMap<Ino, References>>,
    /// Since Linux 6.18.
    pub(super) forgets_on_request: AtomicBool,
    /// Each known inode takes memory of the mount, so the kernel should not know more than this. The same number limits
    /// the entries of `names`.
    pub(super) known_max: usize,
    /// Notified when the kernel knows more than `known_max` inodes.
    pub(super) crowded: Notify,
    pub(super) names: Mutex<LookedUpNames>,
    /// By handle.
    pub(super) cursors: Mutex<HashMap<u64, Cursor>>,
}

/// How far an open directory has been listed.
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
    pub(super) count: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct References {
    pub(super) lookups: u64,
    pub(super) opens: u32,
    /// How many of the opens run the file as a program.
    pub(super) runs: u32,
    /// Its last name was removed through this mount, or is about to be.
    pub(super) is_removed_here: bool,
    /// It was created by `O_TMPFILE`, and not linked yet. Its first link needs a special command.
    pub(super) is_nameless: bool,
    /// It was changed through a handle, and no writable handle was closed since. The next such close is reported to the
    /// cluster.
    pub(super) is_written: bool,
    /// The mount has told the proxy that the inode is in use, and must tell it when the use ends.
    pub(super) is_in_use: bool,
    /// What the number stands for, if it is an alias.
    pub(super) alias: Option<Alias>,
    pub(super) privilege_setter: Option<PrivilegeSetter>,
}

/// The thread that has just set the [privileges](crate::operations::privileges) of an inode.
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
