//! The state that all requests of one mount share. Each part of it is defined in the module that works with it.

use crate::activity::Activity;
use crate::callers::replay::ReplayState;
use crate::fencing::Fencing;
use crate::files::Files;
use crate::kernel_cache::KernelCache;
use crate::kernel_cache::directory_nodes::inode_of;
use crate::locks::LockTable;
use crate::mount::options::MountOptions;
use crate::mount::root::Root;
use crate::mount::siblings::Siblings;
use crate::outage::Outage;
use fuser::INodeNo;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::Ino;
use keelfs_proxy::Proxy;
use std::sync::Arc;

/// The state of one mount.
pub struct Mounted {
    pub proxy: Proxy,
    pub runtime: tokio::runtime::Handle,
    /// The options with which the mount has started. A remount changes flags such as `ro` only in the kernel.
    pub options: MountOptions,
    /// The major and minor device number of the mount. `None`: the kernel's table of mounts did not show them.
    pub device: Option<(u32, u32)>,
    /// The directory of the tree that is mounted.
    pub root: Arc<Root>,
    /// `None`: the mount does not look for siblings.
    pub siblings: Option<Arc<dyn Siblings>>,

    /// What the kernel has in its caches, and the means to invalidate it.
    pub kernel: KernelCache,
    /// The files that the kernel knows or has open.
    pub files: Files,
    /// The locks that programs hold or request through this mount.
    pub locks: Arc<LockTable>,
    /// The programs that have lost a lock or queued changes.
    pub fencing: Fencing,
    /// Tracks whether the majority is lost. It exists only with the mount option `hard`, which makes calls wait until
    /// the majority is back.
    pub outage: Option<Arc<Outage>>,
    /// The state of the helper process that raises inotify events for the changes of other mounts.
    pub replay: ReplayState,

    /// Counters for monitoring.
    pub activity: Arc<Activity>,
    /// Logs warnings, and limits how often the same warning is repeated.
    pub warnings: Repeated,
}

impl Mounted {
    /// The inode of the tree for a number that the kernel has sent. The two numbers are equal, with two exceptions:
    ///
    /// * The kernel calls the root of every mount `INodeNo::ROOT`, whichever directory of the tree is mounted.
    /// * If another mount has moved a directory, the kernel may fail to move it in its cache. This mount then gives the
    ///   kernel a further number for the same directory (see `kernel_cache::directory_nodes`).
    pub fn ino(&self, number: INodeNo) -> Ino {
        if number == INodeNo::ROOT { self.root.ino() } else { inode_of(number) }
    }

    pub fn writes_behind(&self) -> bool {
        self.options.write_behind.is_some()
    }
}
