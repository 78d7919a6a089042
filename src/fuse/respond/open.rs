//! Decides whether an open file uses the kernel's page cache, or bypasses it with *direct IO*.
//!
//! Direct IO is the rule: each `read` and `write` then reaches the mount. A read from cached pages is not atomic, as it
//! may return some pages from before a write and others from after it. There are two exceptions: SQLite's `-shm` file
//! on old kernels, and read-only opens with the mount option `pages`.
//!
//! The reply to an open gives the kernel a *handle*, the number by which later requests name the open file. The mount
//! keeps a few flags in the highest bits of that number.

use crate::files::handles::OpenGuard;
use crate::mounted::Mounted;
use crate::operations::contents::{READS_PAGES, SYNCS};
use fuser::{FileHandle, FopenFlags};
use keelfs_fs::Ino;

/// How files are opened, unless they [use the page cache](Mounted::uses_page_cache). The kernel may send their writes
/// in parallel, because the cluster orders them.
const DIRECT_IO: FopenFlags = FopenFlags::FOPEN_DIRECT_IO.union(FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES);

impl Mounted {
    /// The handle and the flags for the reply to a program that opens a file with these `open(2)` flags. `open` counts
    /// the file as open, and supplies the handle.
    pub(super) fn make_handle(&self, ino: Ino, flags: i32, open: OpenGuard) -> (FileHandle, FopenFlags) {
        // If the flags say that `execve` opens the file, count it as a running program.
        self.files.handles().begin_run(ino, flags);
        let mut handle = open.into_handle().0;
        if flags & libc::O_DSYNC != 0 {
            handle |= SYNCS;
        }

        if self.may_be_sqlite_index_open(ino, flags) {
            return (FileHandle(handle | READS_PAGES), FopenFlags::empty());
        }
        if !self.options.pages {
            return (FileHandle(handle), DIRECT_IO);
        }

        // With the option `pages`, read-only handles read from the page cache.
        let keep_cache = self.keep_current_pages(ino);
        match flags & (libc::O_ACCMODE | libc::O_DIRECT) {
            libc::O_RDONLY => (FileHandle(handle | READS_PAGES), keep_cache),
            _ => (FileHandle(handle), keep_cache | DIRECT_IO),
        }
    }

    /// Whether SQLite may be opening its `-shm` file on a kernel before Linux 6.6, where SQLite can map the file only
    /// if it is open without direct IO.
    fn may_be_sqlite_index_open(&self, ino: Ino, flags: i32) -> bool {
        // An open with one of these flags is not SQLite's, and keeps direct IO: through the page cache, the kernel
        // would split an append.
        let has_flags_of_sqlite = flags & (libc::O_WRONLY | libc::O_APPEND | libc::O_DIRECT) == 0;
        has_flags_of_sqlite && self.locks.indexes().needs_page_cache(ino)
    }

    /// The kernel drops a file's cached pages at each open, unless the reply has `FOPEN_KEEP_CACHE`. Returns that flag
    /// if the file has pages that no change has outdated, and otherwise no flag.
    fn keep_current_pages(&self, ino: Ino) -> FopenFlags {
        let has_current_pages =
            self.kernel.inodes().with(ino, |inode| inode.has_pages() && !inode.has_outdated_pages());
        if has_current_pages != Some(true) {
            return FopenFlags::empty();
        }

        // Tell the overlay that the file has cached pages, by reporting a read of pages that ends at once; the offset
        // does not matter. The *overlay* keeps `write(2)` and stores through a mapping from undoing each other, but
        // only in files that it knows to have cached pages. It learns that from reads of pages, and forgets it at the
        // file's last close. The kernel does not read the kept pages again, so no real read would tell it.
        let pretended_read = self.files.overlay().page_read_arrived(ino, 0);
        drop(pretended_read);
        FopenFlags::FOPEN_KEEP_CACHE
    }

    /// Whether some handles of this file are opened without direct IO.
    pub(super) fn uses_page_cache(&self, ino: Ino) -> bool {
        self.options.pages || self.locks.indexes().needs_page_cache(ino)
    }
}
