//! Agrees with the kernel on capabilities and limits, when the mount starts.

use super::shared::Adapter;
use crate::kernel_cache::notifier::PRUNES_SINCE;
use crate::operations::xattrs;
use fuser::{InitFlags, KernelConfig};
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::AclKind;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// Each capability is requested alone, because the kernel rejects a whole set if it lacks one of them.
///
/// Absent on purpose:
///
/// * WRITEBACK_CACHE: every mount must see a write when it returns.
/// * DO_READDIRPLUS: the mount lets the kernel cache a name only after repeated lookups, so the kernel would look up
///   each listed name again anyway.
/// * CACHE_SYMLINKS: links could be stale.
/// * ATOMIC_O_TRUNC: the kernel could write mapped pages back during the `open`, so truncated bytes could return.
///   During a separate truncation, it holds the pages back.
/// * ASYNC_DIO: the parts of one write could arrive out of order.
/// * SETXATTR_EXT: the mount decides itself whether an ACL clears the setgid bit, by the file's current group.
/// * ALLOW_IDMAP: requests would not contain the caller's ids, which permission checks need.
/// * ABORT_ERROR: fuser would report the normal end of the mount as an error.
const CAPABILITIES: [InitFlags; 10] = [
    InitFlags::FUSE_POSIX_LOCKS,
    InitFlags::FUSE_FLOCK_LOCKS,
    // For file handles, as in NFS exports and `open_by_handle_at(2)`.
    InitFlags::FUSE_EXPORT_SUPPORT,
    InitFlags::FUSE_PARALLEL_DIROPS,
    // The mount's command for a write also clears the setuid and setgid bits.
    InitFlags::FUSE_HANDLE_KILLPRIV,
    // The kernel sends with each write and truncation whether the caller may keep these bits.
    InitFlags::FUSE_HANDLE_KILLPRIV_V2,
    // Allows shared mappings of files that are open for direct IO.
    InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP,
    // The kernel drops a file's cached pages when it sees a new modification time.
    InitFlags::FUSE_AUTO_INVAL_DATA,
    ACCESS_LISTS,
    // A directory's default ACL replaces the umask, so only the command that creates an inode can tell whether the
    // umask applies.
    InitFlags::FUSE_DONT_MASK,
];
const ACCESS_LISTS: InitFlags = InitFlags::FUSE_POSIX_ACL;
/// Without these, the kernels of two machines could grant the same lock.
const REQUIRED: InitFlags = InitFlags::FUSE_POSIX_LOCKS.union(InitFlags::FUSE_FLOCK_LOCKS);
/// Limit of background requests (asynchronous IO, write-back) that the kernel sends at a time.
const BACKGROUND_MAX: u16 = 128;

impl Adapter {
    pub fn negotiate(&mut self, config: &mut KernelConfig) -> std::io::Result<()> {
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO | InitFlags::FUSE_SETXATTR_EXT);
        for capability in CAPABILITIES {
            if config.add_capabilities(capability).is_err() {
                tracing::info!("the kernel does not support {capability:?}");
            }
        }
        if !config.capabilities().contains(REQUIRED) {
            tracing::error!("this kernel does not pass locks to FUSE file systems: upgrade to Linux 3.1 or later");
            return Err(std::io::Error::from_raw_os_error(libc::EPROTONOSUPPORT));
        }

        if config.kernel_abi() >= PRUNES_SINCE {
            self.mounted.files.handles().set_forgets_on_request();
        }
        // Before Linux 6.6, a file that is open for direct IO cannot have a shared mapping, which SQLite needs for its
        // `-shm` file.
        if !config.capabilities().contains(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP) {
            self.mounted.locks.indexes().set_maps_only_cached_files();
        }
        self.supports_acls = config.capabilities().contains(ACCESS_LISTS);
        if !self.supports_acls {
            tracing::warn!(
                "this kernel does not enforce ACLs, so this mount ignores those that other mounts set: upgrade to \
                 Linux 4.9 or later"
            );
        }

        // If a value is too large, the error contains the largest possible one.
        if let Err(largest) = config.set_max_write(self.write_bytes_max) {
            let _ = config.set_max_write(largest);
        }
        if let Err(largest) = config.set_max_readahead(BODY_BYTES_MAX as u32) {
            let _ = config.set_max_readahead(largest);
        }
        let _ = config.set_max_background(BACKGROUND_MAX);
        Ok(())
    }

    pub fn supports(&self, name: &OsStr) -> bool {
        match AclKind::named(name.as_bytes()) {
            Some(_) => self.supports_acls,
            None => xattrs::is_supported(name),
        }
    }
}
