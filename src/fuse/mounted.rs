//! What all requests of one mount share. Each subject keeps its state in its own module.

use crate::activity::Activity;
use crate::callers::replay::ReplayState;
use crate::fencing::Fencing;
use crate::files::Files;
use crate::kernel_cache::KernelCache;
use crate::kernel_cache::directory_nodes::inode_of;
use crate::locks::LockTable;
use crate::mount::options::MountOptions;
use crate::mount::root::Root;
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
    /// As at the start. A remount changes flags such as `ro` only in the kernel.
    pub options: MountOptions,
    /// The major and minor number of the mount.
    pub device: Option<(u32, u32)>,
    pub root: Arc<Root>,

    pub kernel: KernelCache,
    pub files: Files,
    pub locks: Arc<LockTable>,
    pub fencing: Fencing,
    /// `Some`: the mount option `hard`.
    pub outage: Option<Arc<Outage>>,
    pub replay: ReplayState,

    pub activity: Arc<Activity>,
    pub warnings: Repeated,
}

impl Mounted {
    /// The inode of a number that the kernel sent. The kernel gives the root of every mount the same number.
    pub fn ino(&self, number: INodeNo) -> Ino {
        if number == INodeNo::ROOT { self.root.ino() } else { inode_of(number) }
    }

    pub fn writes_behind(&self) -> bool {
        self.options.write_behind.is_some()
    }
}
