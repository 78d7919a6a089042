//! Background work on old segments: freeing their space, and finding and repairing damage.

pub mod compact;
mod missing;
pub mod reclaim;
pub mod remove;
pub mod repair;
