//! What all modules use to report on themselves: repeated warnings, and the times of operations.

pub mod lines;
pub mod repeated;
pub mod stalls;
pub mod timings;
