//! Which data the leader should defragment.
//!
//! A whole body stays on the disks while one byte of it is used, and each extent takes memory. For example, a database
//! overwrites all but one page of a body of 1 MiB. The body still takes 1 MiB on each disk, of which all but 4 KiB is
//! *dead*: no file uses it. A rewrite copies the last page into a new body, so that the old body can be freed.
//!
//! Files are examined in *windows*, which are ranges of one mebibyte. Only the leader chooses what to rewrite, so
//! nothing here is replicated. A wrong choice costs work or space, but never data.
//!
//! | file | question |
//! |---|---|
//! | `policy` | is this window worth a rewrite? |
//! | `tracker` | which windows must be examined again? |
//! | `full_disks` | which bodies free most on disks that are nearly full? |

mod full_disks;
mod policy;
mod tracker;

pub use policy::{FragmentedWindow, RewritePolicy, SpareCapacity, Window};
pub use tracker::FragmentationTracker;
