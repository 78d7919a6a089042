//! Background work on old segments: freeing their space, and repairing damage.

pub mod compact;
pub mod reclaim;
pub mod remove;
pub mod repair;
