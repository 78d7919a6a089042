//! Decides whether and when a request may run.
//!
//! Two limits bound the mount's memory. The event loop blocks until a request fits into the limit of requests in
//! flight. A read also waits, in its own task, until it fits into the limit on the bytes that reads are fetching.

use super::shared::Adapter;
use crate::abi::waiting;
use crate::mount::table::{self, MountEntry};
use crate::operations::call::Call;
use fuser::{Errno, Request};
use keelfs_base::limits::{BODY_BYTES_MAX, FUSE_REQUEST_DATA_BYTES};
use tokio::sync::OwnedSemaphorePermit;

pub const NO_DATA: usize = 0;
/// What a listing counts for the limit of requests in flight.
pub(super) const LISTING_BYTES: usize = 32 << 10;

impl Adapter {
    /// The task of the read awaits this, and holds the permit until the read is done.
    pub fn turn_to_read(&self, bytes: u32) -> impl Future<Output = Result<OwnedSemaphorePermit, Errno>> + use<> {
        // A small read counts as larger than it is: each read costs some memory, and may fetch more than its range.
        let counted = bytes.clamp(FUSE_REQUEST_DATA_BYTES as u32, BODY_BYTES_MAX as u32);
        let acquired = self.read_bytes.clone().acquire_many_owned(counted);
        async { acquired.await.map_err(|_| Errno::EIO) }
    }

    /// Block the event loop until the request fits into the limit of requests in flight.
    pub(super) fn admit(&self, call: &Call, data_bytes: usize) -> Result<OwnedSemaphorePermit, Errno> {
        let permits = 1 + (data_bytes.min(BODY_BYTES_MAX) / FUSE_REQUEST_DATA_BYTES) as u32;
        if let Ok(permit) = self.in_flight.clone().try_acquire_many_owned(permits) {
            return Ok(permit);
        }
        let acquired = async { self.in_flight.clone().acquire_many_owned(permits).await.map_err(|_| Errno::EIO) };
        self.mounted.runtime.block_on(waiting::bounded(call.tid, call.deadline, acquired))
    }

    pub fn is_replay(&self, request: &Request) -> bool {
        self.mounted.replay.is_replay(request.pid())
    }

    /// Whether the adapter must refuse changes itself.
    ///
    /// On a mount with `ro`, the kernel usually refuses them. But with `notify`, the file system behind the mount stays
    /// writable for the [replay process](crate::replay), so a program could make changes through a writable bind mount.
    /// The adapter refuses those, unless the original mount has been remounted as `rw`.
    pub fn is_read_only(&self) -> bool {
        let Some(point) = &self.read_only_at else { return false };
        let is_own = |entry: &MountEntry| entry.path == *point && entry.device_numbers() == self.mounted.device;
        let is_remounted = table::mounts().into_iter().find(is_own).is_some_and(|entry| entry.has("rw"));
        !is_remounted
    }
}
