//! How the state is read. [`answers`] calls the file for each query.

pub mod activity;
pub mod answers;
pub mod delegated;
pub mod differences;
pub mod cost;
pub mod listings;
pub mod paths;
pub mod snapshot_sizes;
pub mod snapshots;
pub mod space;
pub mod subtree;
pub mod virtuals;
