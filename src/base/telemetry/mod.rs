//! What all modules use to report on themselves.

pub mod lines;
pub mod repeated;
pub mod stalls;
pub mod timings;
