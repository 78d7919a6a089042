//! What the kernel has of one inode, as far as the mount can tell.
//!
//! Some system calls use the kernel's copy of the attributes even after they have asked the mount. A reply does not
//! always update the copy, because of two rules of the kernel:
//!
//! * The caller *processes* the reply when it next runs. Until then the reply is *in flight*. The mount cannot see when
//!   that ends, so it assumes [time limits](crate::kernel_cache::times).
//! * The kernel *discards* a reply if anything has updated the copy since the request began: a write, an unlink, a
//!   notification, or another reply, even an older one. Only the replies to `setattr`, `link` and `create` are
//!   *unconditional*: the kernel never discards them.
//!
//! For example, thread A gets a reply with the size 100, but does not run yet. Another machine extends the file to 200
//! bytes. Thread B calls `lseek(SEEK_END)`, and gets a reply with 200. If A now runs first, its reply updates the copy,
//! the kernel discards the reply to B, and `lseek` returns 100.
//!
//! So a [`KernelInode`] records each reply and notification, and decides what must precede the next reply. In the
//! example, notifications discard the reply to A and raise the size to 200, before B gets its reply.
//!
//! Nothing here reads a clock or talks to the kernel. [`coherence`](crate::operations::coherence) acts on the
//! decisions, and so does a model of the kernel in the tests.

mod attributes;
mod known;
mod name;
mod pages;
mod replies;
mod size;
mod steady;
#[cfg(test)]
mod tests;

pub use known::{KernelInode, Purpose, Update};
pub use replies::Caller;
