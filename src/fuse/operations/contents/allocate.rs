//! `fallocate(2)`: extends a file, punches a hole into it, or zeroes a range. The command `Allocate` reserves no space,
//! so a later write may still fail with `ENOSPC`.

use crate::abi::errno::{CallKind, of_failure};
use crate::abi::translate;
use crate::operations::call::{Call, typed};
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{AllocateMode, Attributes, Command, Ino};

/// Allocations of at least this size are checked against the free space.
const CHECKED_ALLOCATION_BYTES: u64 = 64 << 20;

impl Call {
    pub async fn allocate(&self, ino: Ino, handle: u64, mode: i32, offset: u64, length: u64) -> Result<(), Errno> {
        let min_size = if mode & libc::FALLOC_FL_KEEP_SIZE == 0 { offset.saturating_add(length) } else { 0 };
        let may_extend = min_size > 0;
        let _resize = if may_extend { Some(self.begin_resize(ino)) } else { None };
        let mode = translate::allocate_mode(mode)?;
        self.check_free_space(ino, mode, length).await?;
        let command = Command::Allocate { ino, mode, offset, length };
        let allocated: Attributes = typed(self.submit_through_handle(ino, handle, command, Bytes::new()).await?)?;
        if matches!(mode, AllocateMode::PunchHole | AllocateMode::ZeroRange { .. }) {
            self.mounted.files.overlay().cleared(ino, offset..offset.saturating_add(length), allocated.version);
            self.inodes().with(ino, |inode| inode.note_hole(self.tid));
        }
        self.prepare_change_reply(ino, Some(&allocated), min_size).await;
        self.sync_if_synchronous(ino, handle).await
    }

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
        // Bytes that the file already has need no free space. Assume that they all lie within the range.
        let allocated = self.attributes(ino).await?.allocated;
        if free.saturating_add(allocated) >= length { Ok(()) } else { Err(Errno::ENOSPC) }
    }
}
