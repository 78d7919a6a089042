//! The state that the event loops share.
//!
//! The *event loops* are the threads of the FUSE library fuser. Each reads requests from the kernel, and passes them to
//! the one [`Adapter`], which [runs them in tasks](super), and limits how many are in flight.

use crate::abi::polling::Polling;
use crate::abi::waiting::Signal;
use crate::memory::MemoryLimit;
use crate::mount::options::MountOptions;
use crate::mounted::Mounted;
use fuser::RequestId;
use keelfs_base::limits::{FUSE_READ_BYTES_MAX, FUSE_REQUESTS_MAX};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The mount as fuser sees it. [`requests`](crate::requests) implements fuser's trait `Filesystem` for this type.
pub struct Adapter {
    pub mounted: Arc<Mounted>,
    /// The mount point, if the adapter must [refuse changes itself](Adapter::is_read_only). That is the case with both
    /// options `ro` and `notify`. Usually the kernel refuses the changes on a read-only mount. But `notify` reports the
    /// changes of other machines to inotify, by system calls that need a writable file system.
    pub(super) read_only_at: Option<PathBuf>,
    /// Decides whether an event loop polls for its next request instead of sleeping.
    pub polling: Polling,
    /// The limit on the memory of the whole process. `None`: the process does more than serve this mount.
    pub memory_limit: Option<MemoryLimit>,
    pub(super) write_bytes_max: u32,
    /// ACLs are supported only if the kernel enforces them. False until [`Adapter::negotiate`] has found that out.
    pub(super) supports_acls: bool,
    /// The permits for requests in flight. A request with much data takes several.
    pub(super) in_flight: Arc<Semaphore>,
    /// One permit for each byte that reads may be fetching.
    pub(super) read_bytes: Arc<Semaphore>,
    /// The requests that wait for a lock, each with the signal that interrupts it.
    pub lock_waits: Arc<Mutex<HashMap<RequestId, Arc<Signal>>>>,
}

impl Adapter {
    pub fn new(mounted: Arc<Mounted>, point: &Path, options: &MountOptions, polling: Polling) -> Adapter {
        Adapter {
            mounted,
            read_only_at: (options.read_only && options.notify).then(|| point.into()),
            polling,
            memory_limit: None,
            write_bytes_max: options.write_bytes_max,
            supports_acls: false,
            in_flight: Arc::new(Semaphore::new(FUSE_REQUESTS_MAX)),
            read_bytes: Arc::new(Semaphore::new(FUSE_READ_BYTES_MAX)),
            lock_waits: Arc::default(),
        }
    }
}
