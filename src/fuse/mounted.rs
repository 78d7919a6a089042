//! The state that all requests of one mount share.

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

pub struct Mounted {
    pub proxy: Proxy,
    pub runtime: tokio::runtime::Handle,
    /// The options at the start. A remount changes flags such as `ro` only in the kernel.
    pub options: MountOptions,
    /// The major and minor number. `None`: the table of mounts did not show them.
    pub device: Option<(u32, u32)>,
    pub root: Arc<Root>,
    /// `None`: the mount does not look for siblings.
    pub siblings: Option<Arc<dyn Siblings>>,

    pub kernel: KernelCache,
    pub files: Files,
    pub locks: Arc<LockTable>,
    pub fencing: Fencing,
    /// Exists only with the mount option `hard`.
    pub outage: Option<Arc<Outage>>,
    pub replay: ReplayState,

    pub activity: Arc<Activity>,
    pub warnings: Repeated,
}

impl Mounted {
    /// The inode of the tree for a number that the kernel has sent. The two are equal, except for the root of the
    /// mount, and for a directory that has got a further number (see `kernel_cache::directory_nodes`).
    pub fn ino(&self, number: INodeNo) -> Ino {
        if number == INodeNo::ROOT { self.root.ino() } else { inode_of(number) }
    }

    pub fn writes_behind(&self) -> bool {
        self.options.write_behind.is_some()
    }
}
