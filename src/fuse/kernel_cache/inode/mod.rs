//! What the kernel has of one inode, as far as the mount can tell. Nothing here reads a clock or talks to the kernel:
//! [`coherence`](crate::operations::coherence) acts on the results, and so does a model in the tests.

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
