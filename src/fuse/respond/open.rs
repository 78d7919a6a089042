//! Decides whether an open file uses the kernel's page cache, or bypasses it with direct IO.
//!
//! Direct IO is the rule, because a read from cached pages is not atomic: it may return some pages from before a write
//! and others from after it. There are two exceptions: SQLite's `-shm` file on old kernels, and read-only opens with
//! the mount option `pages`.

use crate::files::handles::OpenGuard;
use crate::mounted::Mounted;
use crate::operations::contents::{READS_PAGES, SYNCS};
use fuser::{FileHandle, FopenFlags};
use keelfs_fs::Ino;

/// The kernel may send direct writes in parallel, because the cluster orders them.
const DIRECT_IO: FopenFlags = FopenFlags::FOPEN_DIRECT_IO.union(FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES);

impl Mounted {
    /// The handle and the flags for the reply to an open with these `open(2)` flags.
    pub(super) fn make_handle(&self, ino: Ino, flags: i32, open: OpenGuard) -> (FileHandle, FopenFlags) {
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

        let keep_cache = self.keep_current_pages(ino);
        match flags & (libc::O_ACCMODE | libc::O_DIRECT) {
            libc::O_RDONLY => (FileHandle(handle | READS_PAGES), keep_cache),
            _ => (FileHandle(handle), keep_cache | DIRECT_IO),
        }
    }

    fn may_be_sqlite_index_open(&self, ino: Ino, flags: i32) -> bool {
        // An open with one of these flags is not SQLite's, and keeps direct IO: through the page cache, the kernel
        // would split an append.
        let has_flags_of_sqlite = flags & (libc::O_WRONLY | libc::O_APPEND | libc::O_DIRECT) == 0;
        has_flags_of_sqlite && self.locks.indexes().needs_page_cache(ino)
    }

    /// The kernel drops a file's cached pages at each open, unless the reply has `FOPEN_KEEP_CACHE`.
    fn keep_current_pages(&self, ino: Ino) -> FopenFlags {
        let has_current_pages =
            self.kernel.inodes().with(ino, |inode| inode.has_pages() && !inode.has_outdated_pages());
        if has_current_pages != Some(true) {
            return FopenFlags::empty();
        }

        // The overlay learns only from page reads that a file has cached pages, and forgets that at the last close. The
        // kernel does not read the kept pages again, so pretend a read; its offset does not matter.
        let pretended_read = self.files.overlay().page_read_arrived(ino, 0);
        drop(pretended_read);
        FopenFlags::FOPEN_KEEP_CACHE
    }

    /// Whether some handles of this file are opened without direct IO.
    pub(super) fn uses_page_cache(&self, ino: Ino) -> bool {
        self.options.pages || self.locks.indexes().needs_page_cache(ino)
    }
}
