//! Keeps the kernel's copy of an inode's attributes current, by preparing the kernel for each reply.
//!
//! `stat` usually returns what the mount replies. But permission checks, `SEEK_END`, `link`, page faults, `sendfile`
//! and `copy_file_range` use a *copy* of the attributes that the kernel keeps. A reply updates that copy only when its
//! thread, the *caller*, next runs. And the kernel *discards* the reply if anything has updated the copy since the
//! request began: a write, an unlink, a *notification* (a message that the mount sends without a request), or another
//! reply, even an older one. So a right reply is not enough:
//!
//! 1. Thread A gets a reply with the size 100, but does not run yet.
//! 2. Another machine extends the file to 200 bytes.
//! 3. Thread B calls `lseek(SEEK_END)`. The kernel asks for the attributes, and the mount replies with 200.
//! 4. A runs, and its reply updates the copy. So the kernel discards the reply to B, and `lseek` returns 100.
//!
//! To prevent that, the mount sends a notification in step 3, before it replies. The notification raises the size in
//! the copy to 200. That is an update of the copy, so the kernel discards both replies, and `lseek` returns 200.
//!
//! A [`KernelInode`](crate::kernel_cache::inode::KernelInode) records what the kernel may have, and decides which
//! notifications are needed. The notifications for one reply are an *update*. Each inode has an *update lock*, so that
//! only one request at a time sends them. [`update`] sends the notifications. The other files each handle one
//! situation, and wait where notifications cannot help:
//!
//! | file | situation |
//! |---|---|
//! | [`reply`] | an ordinary reply with attributes, as in the example |
//! | [`shrinking`] | the size in the copy is too large, and the caller is about to use it |
//! | [`changes`] | this mount writes to a file, or removes one of its links |
//! | [`unconditional`] | this mount changes attributes, and the kernel will accept the reply however old it is |
//! | [`pages`] | a read of pages reaches the end of the file, or pages must be written back |
//! | [`background`] | another client has changed a file with pages, and the kernel sends no request |
//!
//! The kernel does not say when a thread has processed its reply, so the waits for that assume that it takes at most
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
