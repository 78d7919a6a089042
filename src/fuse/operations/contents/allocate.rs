//! `fallocate(2)`: extends a file, punches a hole into it, or zeroes a range.
//!
//! The call becomes the command `Allocate`, which reserves no space: a later write may still fail with `ENOSPC`. The
//! kernel applies the call to its own copy of the file's size and to its cached pages, so the mount must also update
//! its records of both.

use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate;
use crate::operations::call::{Call, typed};
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{AllocateMode, Attributes, Command, Ino};

/// Allocations of at least this size are checked against the free space.
const CHECKED_ALLOCATION_BYTES: u64 = 64 << 20;

impl Call {
    /// `fallocate(2)`.
    pub async fn allocate(&self, ino: Ino, handle: u64, mode: i32, offset: u64, length: u64) -> Result<(), Errno> {
        // The size that the file has at least afterwards. With `FALLOC_FL_KEEP_SIZE`, the call guarantees none.
        let min_size = if mode & libc::FALLOC_FL_KEEP_SIZE == 0 { offset.saturating_add(length) } else { 0 };
        let may_extend = min_size > 0;
        // While the guard `_resize` lives, the mount tells the kernel a larger size by a notification instead of a
        // reply. That is needed because the kernel discards all other replies about the inode during an allocation that
        // may extend the file, even a reply which says that another mount has extended it.
        let _resize = if may_extend { Some(self.begin_resize(ino)) } else { None };
        let mode = translate::allocate_mode(mode)?;
        self.check_free_space(ino, mode, length).await?;
        let command = Command::Allocate { ino, mode, offset, length };
        let allocated: Attributes = typed(self.submit_through_handle(ino, handle, command, Bytes::new()).await?)?;
        if matches!(mode, AllocateMode::PunchHole | AllocateMode::ZeroRange { .. }) {
            // The mount remembers recent writes, to copy them into pages that the kernel writes back. Forget the writes
            // in this range, or their bytes could return.
            self.mounted.files.overlay().cleared(ino, offset..offset.saturating_add(length), allocated.version);
            // After the reply, the kernel zeroes this range of its cached pages, even if it has read newer data into
            // them meanwhile. So the pages must count as outdated.
            self.inodes().with(ino, |inode| inode.note_hole(self.tid));
        }
        // With the reply, the kernel raises its size of the file to `min_size`. Bring its cache up to date for that.
        self.prepare_change_reply(ino, Some(&allocated), min_size).await;
        self.sync_if_synchronous(ino, handle).await
    }

    /// An allocation reserves nothing. But a large allocation fails at once if it exceeds the free space.
    async fn check_free_space(&self, ino: Ino, mode: AllocateMode, length: u64) -> Result<(), Errno> {
        let needs_space = matches!(mode, AllocateMode::Extend | AllocateMode::KeepSize);
        if !needs_space || length < CHECKED_ALLOCATION_BYTES {
            return Ok(());
        }
        let capacity = self.proxy().capacity(self.deadline).await;
        let free = capacity.map_err(|failure| of_failure(&failure, CallKind::Change))?.free_bytes;
        if free >= length {
            return Ok(());
        }
        // The range may cover bytes that the file already has, and those need no free space. Assume that all bytes of
        // the file lie within the range.
        let allocated = self.attributes(ino).await?.allocated;
        if free.saturating_add(allocated) >= length { Ok(()) } else { Err(Errno::ENOSPC) }
    }
}
