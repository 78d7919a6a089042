//! What the requests of the kernel do. Most operations are methods of [`call::Call`], the context of one request.
//!
//! An operation makes the checks that the kernel cannot make, sends queries and commands to the proxy, and prepares the
//! kernel's caches for the reply. For example, a `write` first checks that the caller has lost no lock (`fencing`). It
//! then submits the command (`contents`), and drops cached pages that the new size would make wrong (`coherence`).

pub mod call;
pub mod coherence;
pub mod contents;
pub mod directory;
pub mod fenced;
pub mod fencing;
pub mod forget;
pub mod locks;
pub mod names;
pub mod paths;
pub mod permissions;
pub mod privileges;
mod siblings;
pub mod snapshots;
pub mod waiting;
pub mod xattrs;
