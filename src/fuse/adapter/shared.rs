//! The state that the event loops share.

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

/// The mount as fuser sees it.
pub struct Adapter {
    pub mounted: Arc<Mounted>,
    /// The mount point, if the adapter must [refuse changes itself](Adapter::is_read_only).
    pub(super) read_only_at: Option<PathBuf>,
    pub polling: Polling,
    /// `None`: the process does more than serve this mount.
    pub memory_limit: Option<MemoryLimit>,
    pub(super) write_bytes_max: u32,
    /// ACLs are supported only if the kernel enforces them. False until [`Adapter::negotiate`].
    pub(super) supports_acls: bool,
    /// A request with much data takes several permits.
    pub(super) in_flight: Arc<Semaphore>,
    /// One permit for each byte that reads may be fetching.
    pub(super) read_bytes: Arc<Semaphore>,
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
