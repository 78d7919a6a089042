//! File contents on a mount: read, write, allocate, seek, copy.
//!
//! A read becomes a query, and a change becomes a command. For example, `pwrite(fd, "hello", 5, 100)` becomes
//! `Write { ino, offset: 100, length: 5 }`, with `hello` as its body.
//!
//! Invariants:
//!
//! * Without write-behind, a write returns only after the cluster has committed and applied its command.
//! * A write with `O_APPEND` becomes an `Append` command, whose offset is determined when it is applied. The offset
//!   that the kernel sends is only the size that this mount last saw, and another mount may have appended since.
//! * Pages of a shared mapping are never appended, whatever handle the kernel writes them back with.
//!
//! Most reads and writes bypass the kernel's page cache, but mappings use it. The kernel fills those *pages* with read
//! requests, and later *writes back* the pages that programs have changed. Such a page may lack the bytes of a later
//! `write(2)` to the same range, and would undo that write. So the [*overlay*](crate::files::overlay) puts writes and
//! write-backs into one queue, remembers recent writes, and copies their bytes into such a page.
//!
//! | requests | files |
//! |---|---|
//! | `read`, `lseek` | [`read`], [`seek`] |
//! | `write`, `fsync` | [`mod@write`], and [`write_back`] for the pages of mappings |
//! | `fallocate`, `copy_file_range` | [`allocate`], [`copy`] |
//! | `stat`, `chmod`, `truncate` | [`attributes`], and [`undo`] for a truncation after a failed write |
//! | `statfs` | [`capacity`] |
//!
//! [`handle`] and [`position`] define the arguments that these requests share.

mod allocate;
mod attributes;
mod capacity;
mod copy;
mod handle;
mod position;
mod read;
mod seek;
mod undo;
mod write;
mod write_back;

pub use attributes::Reported;
pub use handle::{READS_PAGES, SYNCS};
pub use position::{Position, WriteAt};
