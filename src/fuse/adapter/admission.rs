//! Decides whether and when a request may run: the limits on requests in flight, and the refusal of changes on a
//! read-only mount.
//!
//! Two limits bound the mount's memory. One is on the requests in flight. The *event loop*, the thread that has read a
//! request from the kernel, blocks until the request fits. The other is on the bytes that reads are fetching. A read
//! waits for that one in its own task, and so does not block the event loop.
//!
//! The kernel usually enforces a read-only mount, but with the mount option `notify` the adapter must help. A child of
//! the mount, the *replay process*, then raises inotify events by repeating the changes of other mounts as system
//! calls. These calls change nothing, but the kernel would refuse them on a read-only file system. So the file system
//! stays writable for the kernel, and the adapter refuses the changes of other programs.

use super::shared::Adapter;
use crate::abi::waiting;
use crate::mount::table::{self, MountEntry};
use crate::operations::call::Call;
use fuser::{Errno, Request};
use keelfs_base::limits::{BODY_BYTES_MAX, FUSE_REQUEST_DATA_BYTES};
use tokio::sync::OwnedSemaphorePermit;

/// The size of a request without data, for the limit of requests in flight.
pub const NO_DATA: usize = 0;
/// The size of a listing in bytes, as it counts for the limit of requests in flight.
pub(super) const LISTING_BYTES: usize = 32 << 10;

impl Adapter {
    /// A future that waits until a read of this many bytes fits into the limit on all bytes that reads are fetching.
    /// The task of the read awaits it, and holds the permit until the read is done.
    pub fn turn_to_read(&self, bytes: u32) -> impl Future<Output = Result<OwnedSemaphorePermit, Errno>> + use<> {
        // A small read counts as larger than it is: each read costs some memory, and may fetch more than its range.
        let counted = bytes.clamp(FUSE_REQUEST_DATA_BYTES as u32, BODY_BYTES_MAX as u32);
        let acquired = self.read_bytes.clone().acquire_many_owned(counted);
        async { acquired.await.map_err(|_| Errno::EIO) }
    }

    /// Block the event loop until a request with this amount of data fits into the limit of requests in flight. Fails
    /// at the deadline of the request, or if its caller is killed.
    pub(super) fn admit(&self, call: &Call, data_bytes: usize) -> Result<OwnedSemaphorePermit, Errno> {
        // A request counts once, and once more for each `FUSE_REQUEST_DATA_BYTES` of the data that it holds.
        let permits = 1 + (data_bytes.min(BODY_BYTES_MAX) / FUSE_REQUEST_DATA_BYTES) as u32;
        if let Ok(permit) = self.in_flight.clone().try_acquire_many_owned(permits) {
            return Ok(permit);
        }
        let acquired = async { self.in_flight.clone().acquire_many_owned(permits).await.map_err(|_| Errno::EIO) };
        self.mounted.runtime.block_on(waiting::bounded(call.tid, call.deadline, acquired))
    }

    /// Whether the request comes from the [replay process](crate::replay).
    pub fn is_replay(&self, request: &Request) -> bool {
        self.mounted.replay.is_replay(request.pid())
    }

    /// Whether the adapter must refuse changes itself.
    ///
    /// On a mount with `ro`, the kernel usually refuses them. But with `notify`, the file system behind the mount stays
    /// writable for the replay process, so a program could make changes through a writable bind mount. The adapter
    /// refuses those, unless the original mount has been remounted as `rw`.
    pub fn is_read_only(&self) -> bool {
        // `read_only_at` is the mount point, and is set only if the mount has both `ro` and `notify`.
        let Some(point) = &self.read_only_at else { return false };
        let is_own = |entry: &MountEntry| entry.path == *point && entry.device_numbers() == self.mounted.device;
        let is_remounted = table::mounts().into_iter().find(is_own).is_some_and(|entry| entry.has("rw"));
        !is_remounted
    }
}
