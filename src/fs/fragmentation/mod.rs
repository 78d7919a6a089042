//! Which data the leader should rewrite.
//!
//! Each write stays an extent in memory, and its body stays on the disks while one byte of it is used. So a file that is
//! appended to or overwritten *wears*. Nothing here is replicated: a wrong choice costs work or space, and never data.
//!
//! | file | question |
//! |---|---|
//! | `policy` | is this part of a file worth a rewrite? |
//! | `tracker` | which parts must be with_policy again? |
//! | `full_disks` | which bodies free most on disks that are nearly full? |

mod policy;
mod full_disks;
mod tracker;

pub use policy::{RewritePolicy, SpareCapacity, Window, FragmentedWindow};
pub use tracker::FragmentationTracker;

// Released names.
#[doc(hidden)]
pub use {FragmentationTracker as Survey, FragmentedWindow as Worn, RewritePolicy as Judge, SpareCapacity as Room};
