//! What the mount records about the files and directories that programs use through it. None of these records outlives
//! the mount's process.
//!
//! | module | contents |
//! |---|---|
//! | `handles` `alias` | which inodes the kernel knows or has open; their numbers in snapshots |
//! | `overlay` | recent writes, which the write-back of a mapped page must not undo |
//! | `closes` | the reports of files that were closed after a change |
//! | `drafts` | the new files of `keelfs update --rename` that wait for their rename |
//! | `failed_renames` `failed_writes` | failures that a program or the kernel may follow up with a harmful call |
//! | `prefetch` | when a directory is read ahead |
//! | `recent_names` | where inodes were just seen |
//! | `staged` | the contents that programs pass in parts, for a compare-and-swap |

pub mod alias;
mod closes;
mod drafts;
pub mod failed_renames;
pub mod failed_writes;
pub mod handles;
pub mod overlay;
pub mod prefetch;
mod recent_names;
pub mod staged;

use crate::kernel_cache::inodes::KernelInodes;
use closes::Closes;
use drafts::Drafts;
use failed_renames::FailedRenames;
use failed_writes::FailedWrites;
use handles::Handles;
use keelfs_proxy::Proxy;
use overlay::Overlay;
use prefetch::Prefetch;
use recent_names::RecentNames;
use staged::Staged;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};

/// The limit on write-backs in flight. It is half of what a proxy may have in flight, so other requests can proceed.
const WRITE_BACK_BYTES_MAX: usize = 32 << 20;

pub struct Files {
    handles: Arc<Handles>,
    overlay: Arc<Overlay>,
    write_back_bytes: Semaphore,
    closes: Closes,
    drafts: Drafts,
    failed_renames: FailedRenames,
    failed_writes: FailedWrites,
    prefetch: Prefetch,
    recent_names: RecentNames,
    staged: Arc<Staged>,
}

impl Files {
    pub fn new(proxy: &Proxy, runtime: &Handle, inodes: Arc<KernelInodes>, memory_bytes: u64) -> Files {
        let overlay = Arc::new(Overlay::new(page_bytes()));
        Files {
            handles: Handles::new(proxy.clone(), overlay.clone(), inodes, memory_bytes),
            overlay,
            write_back_bytes: Semaphore::new(WRITE_BACK_BYTES_MAX),
            closes: Closes::start(proxy.clone(), runtime),
            drafts: Drafts::default(),
            failed_renames: FailedRenames::default(),
            failed_writes: FailedWrites::default(),
            prefetch: Prefetch::default(),
            recent_names: RecentNames::default(),
            staged: Staged::start(runtime),
        }
    }

    pub fn handles(&self) -> &Arc<Handles> {
        &self.handles
    }

    pub fn overlay(&self) -> &Arc<Overlay> {
        &self.overlay
    }

    pub(crate) fn closes(&self) -> &Closes {
        &self.closes
    }

    pub fn drafts(&self) -> &Drafts {
        &self.drafts
    }

    pub(crate) fn failed_renames(&self) -> &FailedRenames {
        &self.failed_renames
    }

    pub fn failed_writes(&self) -> &FailedWrites {
        &self.failed_writes
    }

    pub fn prefetch(&self) -> &Prefetch {
        &self.prefetch
    }

    pub(crate) fn recent_names(&self) -> &RecentNames {
        &self.recent_names
    }

    pub fn staged(&self) -> &Staged {
        &self.staged
    }

    /// Keep the permit until the write-back has ended.
    pub(crate) async fn admit_write_back(&self, bytes: u32) -> Result<SemaphorePermit<'_>, AcquireError> {
        self.write_back_bytes.acquire_many(bytes).await
    }
}

pub fn page_bytes() -> usize {
    // SAFETY: the call takes only a number.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as usize }
}
