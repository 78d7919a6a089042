//! Copies a range of a file within the cluster, so that the bytes usually need not pass through the mount.
//!
//! The command `CopyRange` lets the target share the source's extents, so no data is stored twice. But the caller must
//! wait for the cluster. A mount with write-behind can queue a write and return at once, so it copies a small file by a
//! read and a write instead.

use super::position::Position;
use crate::abi::errno::{CallKind, of_failure};
use crate::operations::call::{Call, typed};
use bytes::Bytes;
use fuser::Errno;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{Attributes, Command};
use keelfs_proxy::ask::Copied;

/// The most bytes that the reply to `copy_file_range` can report: its count has 32 bits. Rounded down to whole pages.
const COPY_BYTES_MAX: u64 = !4095u32 as u64;

enum CopyMethod {
    InCluster,
    /// A queued write of these bytes of the source.
    Write(Bytes),
}

impl Call {
    /// Returns the number of copied bytes. If it is less than `length`, the caller continues with another call.
    pub async fn copy(&self, from: Position, to: Position, to_handle: u64, length: u64) -> Result<u64, Errno> {
        let from = Position { ino: self.cluster_ino(from.ino), ..from };
        let Copied(bytes) = match self.choose_copy_method(from, to, length).await? {
            CopyMethod::Write(data) if data.is_empty() => return Ok(0),
            CopyMethod::Write(data) => {
                let write = Command::Write { ino: to.ino, offset: to.offset, length: data.len() as u32 };
                self.submit_through_handle(to.ino, to_handle, write, data.clone()).await?;
                Copied(data.len() as u64)
            }
            CopyMethod::InCluster => {
                let copy = Command::CopyRange {
                    from: from.ino,
                    from_offset: from.offset,
                    to: to.ino,
                    to_offset: to.offset,
                    length: length.min(COPY_BYTES_MAX),
                };
                typed(self.submit_through_handle(to.ino, to_handle, copy, Bytes::new()).await?)?
            }
        };
        // With the reply, the kernel raises its size of the target to the end of the copied bytes, if there are any.
        let min_size = if bytes == 0 { 0 } else { to.offset.saturating_add(bytes) };
        self.prepare_change_reply(to.ino, None, min_size).await;
        self.sync_if_synchronous(to.ino, to_handle).await?;
        Ok(bytes)
    }

    async fn choose_copy_method(&self, from: Position, to: Position, length: u64) -> Result<CopyMethod, Errno> {
        let is_same_file = from.ino == to.ino;
        if !self.mounted.writes_behind() || is_same_file {
            return Ok(CopyMethod::InCluster);
        }
        let Attributes { size, allocated, .. } = self.attributes(from.ino).await?;
        let exceeds_one_command = size > BODY_BYTES_MAX as u64;
        // A write would fill the holes with zeros.
        let has_holes = allocated != size;
        if exceeds_one_command || has_holes {
            return Ok(CopyMethod::InCluster);
        }
        let length = length.min(BODY_BYTES_MAX as u64) as u32;
        let read = self.proxy().read(from.ino, from.offset, length, self.deadline).await;
        read.map(CopyMethod::Write).map_err(|failure| of_failure(&failure, CallKind::Change))
    }
}
