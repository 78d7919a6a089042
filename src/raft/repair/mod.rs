//! Damaged or missing data is replaced with intact copies of peers.

pub mod bodies;
pub mod compare;
pub mod dead_bodies;
pub mod install;
pub mod lost;
pub mod scrub;
pub mod scrub_progress;
pub mod state;
