//! Keeps the kernel's copy of an inode's attributes current, by preparing the kernel for each reply.
//!
//! `stat` usually returns what the mount replies. But permission checks, `SEEK_END`, `link`, page faults, `sendfile`
//! and `copy_file_range` use the copy, and the kernel may [discard](crate::kernel_cache::inode) a reply. So a right
//! reply is not enough.
//!
//! A [`KernelInode`](crate::kernel_cache::inode::KernelInode) decides which notifications are needed, and [`update`]
//! sends them. The other files each handle one situation, and wait where notifications cannot help:
//!
//! | file | situation |
//! |---|---|
//! | [`reply`] | an ordinary reply with attributes |
//! | [`shrinking`] | the size in the copy is too large, and the caller is about to use it |
//! | [`changes`] | this mount writes to a file, or removes one of its links |
//! | [`unconditional`] | this mount changes attributes, and the kernel will accept the reply however old it is |
//! | [`pages`] | a read of pages reaches the end of the file, or pages must be written back |
//! | [`background`] | another client has changed a file with pages, and the kernel sends no request |
//!
//! The waits assume that a thread processes its reply within
//! [`PROCESS_TIME`](crate::kernel_cache::times::PROCESS_TIME). If a thread is slower, the copy may keep an old mode or
//! owner. So after these have changed, the mount [repeats the kernel's permission checks](super::permissions).
//! docs/kernel.md has the facts with their sources, and `kernel_cache/inode/tests` searches a model of them.

mod background;
mod changes;
mod pages;
mod reply;
mod shrinking;
mod unconditional;
mod update;

pub use pages::SizeAtRead;
